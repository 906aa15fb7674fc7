"""Tests for the diagnosis that commands print when no supervisor responds.

The holder, the supervisor's parent process, restarts the supervisor and counts its failures. A
supervisor is "attached" once it has taken over the services. An error's `next` attribute is the
suggested next step.
"""

from __future__ import annotations

import json
import os
import shutil
import socket
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import click
import pytest

from hart.root import Root
from steadlib.errors import NotFoundError, UnavailableError
from steadlib.linux.procfs import is_habitat
from supervisor.base.control import not_running
from supervisor.base.control.not_running import (
    add_diagnosis,
    describe_start_problem,
    find_running_roots,
)
from supervisor.cli.services.logs import logs
from supervisor.cli.services.why import why
from supervisor.holder.main import acquire_lock
from tests.support.ports import free_port
from tests.support.supervisor.real_command import STEAD, stead
from tests.support.waiting import DEADLINE_S, until

FAILED_SUPERVISOR = {
    "pid": None,
    "attached": False,
    "failures": 3,
    "ended": "exit code 1",
    "ended_at": 1.0,
    "starts_in_s": 4.0,
}


def make_error(root: Root) -> UnavailableError:
    return UnavailableError(
        f"supervisor of {root.path}",
        "is not running",
        next=f"start it: stead sup run --root {root.path}",
        lost=True,  # Extra error data, which the diagnosis must preserve.
    )


@contextmanager
def fake_holder(root: Root, supervisor: dict[str, Any] | None) -> Iterator[None]:
    """Fake a holder: take its lock and respond to one request with the given supervisor status."""
    root.sup.mkdir(parents=True)
    lock = acquire_lock(str(root.sup))
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listening:
        listening.bind(str(root.sup / "holder.sock"))
        listening.listen()

        def serve() -> None:
            peer, _ = listening.accept()
            with peer:
                number = json.loads(peer.recv(4096))["id"]
                reply = {"id": number, "ok": True, "pid": 1} | (
                    {"supervisor": supervisor} if supervisor is not None else {}
                )
                peer.sendall(
                    b'{"event": "stop", "reason": "TERM"}\n' + json.dumps(reply).encode() + b"\n"
                )

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        try:
            yield
        finally:
            thread.join(DEADLINE_S)
            os.close(lock)


def test_a_supervisor_that_cannot_start_is_reported_with_its_reason(tmp_path: Path) -> None:
    """A crash-looping supervisor must not be reported as starting forever."""
    root = Root(tmp_path)
    with fake_holder(root, FAILED_SUPERVISOR):
        (root.sup / "failed-start").write_text(
            "ring at 127.0.0.1:9638: cannot listen: address already in use\x1b[2J\n"
        )
        diagnosis = add_diagnosis(make_error(root), root, is_root_explicit=True)
    assert (
        "cannot start: ring at 127.0.0.1:9638: cannot listen: address already in use\\x1b[2J (exit "
        "code 1, 3 times in a row)" in diagnosis.cause
    )
    assert "restarts in 4 s" in diagnosis.next
    assert diagnosis.data == {"lost": True}


@pytest.mark.parametrize(
    "status",
    [
        None,  # The holder sends no status.
        {**FAILED_SUPERVISOR, "failures": 0},
        {**FAILED_SUPERVISOR, "attached": True},
        # These two statuses are malformed.
        {"failures": "many"},
        {**FAILED_SUPERVISOR, "ended": None},
    ],
)
def test_error_is_unchanged_if_holder_reports_no_usable_failure(
    tmp_path: Path, status: dict[str, Any] | None
) -> None:
    root = Root(tmp_path)
    with fake_holder(root, status):
        before = make_error(root)
        assert add_diagnosis(before, root, is_root_explicit=True) is before


def test_first_start_suggests_waiting(tmp_path: Path) -> None:
    root = Root(tmp_path)
    with fake_holder(
        root, {"pid": 7, "attached": False, "failures": 0, "ended": "", "starts_in_s": None}
    ):
        diagnosis = add_diagnosis(make_error(root), root, is_root_explicit=True)
    assert diagnosis.cause.startswith("is starting")
    assert diagnosis.next == "stead sup status --wait 30"


def test_missing_exit_reason_suggests_journalctl() -> None:
    """A supervisor that the kernel killed cannot record a reason."""
    cause, hint = describe_start_problem(
        {**FAILED_SUPERVISOR, "ended": "signal 9", "failures": 1, "starts_in_s": None}, ""
    )
    assert cause.startswith("cannot start: it exited with signal 9;")
    assert "journalctl" in hint


@pytest.mark.parametrize("status", [{"pid": 7, "attached": True}, {"pid": 7, "failures": 0}])
def test_late_startup_failure_includes_its_reason(status: dict[str, Any]) -> None:
    """The reason is shown even if the supervisor had already attached to the holder or run for a
    while.
    """
    cause, _ = describe_start_problem(
        {**FAILED_SUPERVISOR, **status}, "control.sock: is a directory"
    )
    assert "control.sock: is a directory" in cause


def test_last_exit_reason_is_shown_without_a_holder(tmp_path: Path) -> None:
    root = Root(tmp_path)
    root.sup.mkdir(parents=True)
    (root.sup / "failed-start").write_text("the disk is full\n")
    diagnosis = add_diagnosis(make_error(root), root, is_root_explicit=True)
    assert (diagnosis.cause, diagnosis.next) == (
        "is not running: last exit: the disk is full",
        make_error(root).next,
    )


def test_unset_root_suggests_the_root_of_a_running_supervisor(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A user who forgot to set STEAD_ROOT must not be told to start a second supervisor."""
    root = Root(tmp_path)
    monkeypatch.setattr(not_running, "find_running_roots", lambda: ["/srv/stead"])
    diagnosis = add_diagnosis(make_error(root), root, is_root_explicit=False)
    assert "STEAD_ROOT is not set" in diagnosis.cause
    assert diagnosis.next == "export STEAD_ROOT=/srv/stead: a supervisor is running there"
    # No supervisor is running under any other root.
    monkeypatch.setattr(not_running, "find_running_roots", list)
    diagnosis = add_diagnosis(make_error(root), root, is_root_explicit=False)
    assert "STEAD_ROOT is not set" in diagnosis.cause
    assert "sup run" not in diagnosis.next
    (root.sup / "specs").mkdir(parents=True)  # A supervisor has used this root before.
    before = make_error(root)
    assert add_diagnosis(before, root, is_root_explicit=False) is before
    assert add_diagnosis(before, root, is_root_explicit=True) is before


def test_supervisors_are_found_by_their_command_lines(tmp_path: Path) -> None:
    """Unrelated processes and processes that have exited are skipped."""
    # The temporary directory stands in for /proc. Process 13 has exited and has no cmdline.
    lines = {
        "10": ["/usr/bin/python3", "-P", "-m", "supervisor.run", "--root=/srv/b", "--zone="],
        "11": ["/usr/bin/python3", "-P", "-m", "supervisor.run", "--root=/srv/a"],
        "12": ["vi", "--root=/srv/c"],
        "self": ["python3", "-m", "supervisor.run", "--root=/srv/d"],
    }
    for pid, words in lines.items():
        (tmp_path / pid).mkdir()
        (tmp_path / pid / "cmdline").write_bytes(b"".join(word.encode() + b"\0" for word in words))
    (tmp_path / "13").mkdir()
    assert find_running_roots(tmp_path) == ["/srv/a", "/srv/b"]


@pytest.mark.slow
def test_commands_report_why_the_supervisor_cannot_start(tmp_path: Path) -> None:
    """The supervisor fails because its gossip port is already in use."""
    root, port = Root(tmp_path / "root"), free_port()
    with (
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp_socket,
        socket.socket(socket.AF_INET, socket.SOCK_STREAM) as tcp_socket,
    ):
        for blocker in (udp_socket, tcp_socket):
            blocker.bind(("127.0.0.1", port))
        command = [
            STEAD,
            "sup",
            "run",
            "-D",
            "--no-mdns",
            f"--listen-gossip=127.0.0.1:{port}",
            f"--root={root.path}",
        ]
        clean_env = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        process = subprocess.Popen(
            command,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            stdin=subprocess.DEVNULL,
            env=clean_env,
        )
        try:
            assert process.stderr is not None
            next(line for line in process.stderr if b"restarting it" in line)
            for arguments in (["svc", "status"], ["sup", "status"], ["svc", "stop", "web"]):
                result = stead(root, *arguments)
                # Exit code 7 means "unavailable".
                assert (result.returncode, "cannot start: " in result.stderr) == (7, True), (
                    result.stderr
                )
        finally:
            process.terminate()
            process.communicate(timeout=60)


@pytest.mark.slow
def test_late_disk_error_is_reported_without_a_traceback(tmp_path: Path) -> None:
    """The error occurs after the supervisor has taken over the services."""
    root = Root(tmp_path / "root")
    (root.sup / "control.sock" / "in-the-way").mkdir(parents=True)
    clean_env = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    command = [STEAD, "sup", "run", "--no-mdns", "--http-disable", f"--root={root.path}"]
    process = subprocess.Popen(
        command,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        stdin=subprocess.DEVNULL,
        env=clean_env,
    )
    try:
        assert process.stderr is not None
        stderr_lines = []
        for line in process.stderr:
            stderr_lines.append(line.decode())
            if "restarting it" in stderr_lines[-1]:
                break
        assert "Traceback" not in "".join(stderr_lines)
        result = stead(root, "svc", "status")
        # Exit code 7 means "unavailable".
        assert (result.returncode, "control.sock is a directory" in result.stderr) == (7, True), (
            result.stderr
        )
    finally:
        process.terminate()
        process.communicate(timeout=60)


@pytest.mark.parametrize("command", [why, logs], ids=["why", "svc logs"])
def test_offline_commands_mention_that_stead_root_is_unset(
    command: click.Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the default root has no journal or logs, the user probably meant another root."""
    monkeypatch.delenv("STEAD_ROOT", raising=False)
    monkeypatch.setattr("hart.root.DEFAULT_ROOT", tmp_path)
    monkeypatch.setattr("supervisor.cli.options.find_running_roots", lambda: ["/srv/stead"])
    with pytest.raises(NotFoundError, match=r"STEAD_ROOT is not set, so .* was searched") as caught:
        command.main(["web"], standalone_mode=False)
    assert caught.value.next == "export STEAD_ROOT=/srv/stead: a supervisor is running there"
    with pytest.raises(NotFoundError) as caught:
        command.main(["web", "--root", str(tmp_path)], standalone_mode=False)
    assert "STEAD_ROOT" not in f"{caught.value} {caught.value.next}"


def test_running_habitat_supervisor_is_detected(tmp_path: Path) -> None:
    """Habitat uses the same lock file. A stale lock file whose PID has been reused is ignored."""
    root, program = Root(tmp_path), tmp_path / "hab-launch"
    root.sup.mkdir(parents=True)
    shutil.copy(str(shutil.which("sleep")), program)
    original_error = make_error(root)
    with subprocess.Popen([program, "60"]) as process:
        # The process name appears in /proc shortly after the process starts.
        until("the process has its name", lambda: is_habitat(str(process.pid)), retry_on=())
        (root.sup / "LOCK").write_text(str(process.pid))
        diagnosis = add_diagnosis(original_error, root, is_root_explicit=True)
        process.kill()
    assert (diagnosis.cause, diagnosis.next) == (
        f"is not running: a Habitat supervisor is running on this host (pid {process.pid})",
        "hab sup term, then stead sup run",
    )
    (root.sup / "LOCK").write_text(str(os.getpid()))
    assert add_diagnosis(original_error, root, is_root_explicit=True) is original_error
