"""Why no supervisor answers (supervisor/base/control/not_running.py)."""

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
from supervisor.cli.monitoring.why import why
from supervisor.cli.services.logs import logs
from supervisor.holder.main import acquire_lock
from tests.support.ports import free_port
from tests.support.supervisor.real_command import STEAD, stead
from tests.support.waiting import DEADLINE_S, until

LOST = {
    "pid": None,
    "attached": False,
    "failures": 3,
    "ended": "exit code 1",
    "ended_at": 1.0,
    "starts_in_s": 4.0,
}


def error(root: Root) -> UnavailableError:
    return UnavailableError(
        f"supervisor of {root.path}",
        "is not running",
        next=f"start it: stead sup run --root {root.path}",
        lost=True,
    )


@contextmanager
def holder(root: Root, supervisor: dict[str, Any] | None) -> Iterator[None]:
    """A lock that is held, and a socket that greets and answers one question as a holder does."""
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
    """Not as one that is just being started: that would be said for ever."""
    root = Root(tmp_path)
    with holder(root, LOST):
        (root.sup / "failed-start").write_text(
            "ring at 127.0.0.1:9638: cannot listen: address already in use\x1b[2J\n"
        )
        found = add_diagnosis(error(root), root, is_root_explicit=True)
    assert (
        "cannot start: ring at 127.0.0.1:9638: cannot listen: address already in use\\x1b[2J (exit "
        "code 1, 3 times in a row)" in found.cause
    )
    assert "restarts in 4 s" in found.next
    assert found.data == {"lost": True}


@pytest.mark.parametrize(
    "known",
    [
        None,
        {**LOST, "failures": 0},
        {**LOST, "attached": True},
        {"failures": "many"},
        {**LOST, "ended": None},
    ],
)
def test_one_that_is_being_started_or_an_older_holder_changes_nothing(
    tmp_path: Path, known: dict[str, Any] | None
) -> None:
    root = Root(tmp_path)
    with holder(root, known):
        before = error(root)
        assert add_diagnosis(before, root, is_root_explicit=True) is before


def test_one_that_starts_for_the_first_time_is_waited_for(tmp_path: Path) -> None:
    root = Root(tmp_path)
    with holder(
        root, {"pid": 7, "attached": False, "failures": 0, "ended": "", "starts_in_s": None}
    ):
        found = add_diagnosis(error(root), root, is_root_explicit=True)
    assert (found.cause.startswith("is starting"), found.next) == (
        True,
        "stead sup status --wait 30",
    )


def test_without_a_reason_on_disk_the_place_to_read_it_is_named() -> None:
    """A supervisor that the kernel killed could write none."""
    cause, following = describe_start_problem(
        {**LOST, "ended": "signal 9", "failures": 1, "starts_in_s": None}, ""
    )
    assert cause.startswith("cannot start: it exited with signal 9;")
    assert "journalctl" in following


@pytest.mark.parametrize("known", [{"pid": 7, "attached": True}, {"pid": 7, "failures": 0}])
def test_a_supervisor_that_fails_late_in_its_start_has_a_reason_too(known: dict[str, Any]) -> None:
    """It had taken over the services, or had lived for a while, each time."""
    cause, _ = describe_start_problem({**LOST, **known}, "control.sock: is a directory")
    assert "control.sock: is a directory" in cause


def test_the_last_words_count_when_the_holder_is_gone_too(tmp_path: Path) -> None:
    root = Root(tmp_path)
    root.sup.mkdir(parents=True)
    (root.sup / "failed-start").write_text("the disk is full\n")
    found = add_diagnosis(error(root), root, is_root_explicit=True)
    assert (found.cause, found.next) == (
        "is not running: last exit: the disk is full",
        error(root).next,
    )


def test_without_a_root_the_way_to_the_running_supervisor_is_shown(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A shell without STEAD_ROOT: a second supervisor would be the last thing that is wanted."""
    root = Root(tmp_path)
    monkeypatch.setattr(not_running, "find_running_roots", lambda: ["/srv/stead"])
    found = add_diagnosis(error(root), root, is_root_explicit=False)
    assert ("STEAD_ROOT is not set" in found.cause, found.next) == (
        True,
        "export STEAD_ROOT=/srv/stead: a supervisor is running there",
    )
    monkeypatch.setattr(not_running, "find_running_roots", list)
    found = add_diagnosis(error(root), root, is_root_explicit=False)
    assert ("STEAD_ROOT is not set" in found.cause, "sup run" in found.next) == (True, False)
    (root.sup / "specs").mkdir(parents=True)  # one ran here, and no other does
    before = error(root)
    assert add_diagnosis(before, root, is_root_explicit=False) is before
    assert add_diagnosis(before, root, is_root_explicit=True) is before


def test_supervisors_are_found_by_their_command_lines(tmp_path: Path) -> None:
    """What is no supervisor, or has gone meanwhile, is passed over."""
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
def test_every_command_says_why_the_supervisor_does_not_come_up(tmp_path: Path) -> None:
    """The address of its ring is taken by another program."""
    root, port = Root(tmp_path / "root"), free_port()
    with (
        socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken,
        socket.socket(socket.AF_INET, socket.SOCK_STREAM) as taken_too,
    ):
        for each in (taken, taken_too):
            each.bind(("127.0.0.1", port))
        command = [
            STEAD,
            "sup",
            "run",
            "-D",
            "--no-mdns",
            f"--listen-gossip=127.0.0.1:{port}",
            f"--root={root.path}",
        ]
        clean = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        process = subprocess.Popen(
            command,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            stdin=subprocess.DEVNULL,
            env=clean,
        )
        try:
            assert process.stderr is not None
            next(line for line in process.stderr if b"restarting it" in line)
            for arguments in (["svc", "status"], ["sup", "status"], ["svc", "stop", "web"]):
                done = stead(root, *arguments)
                assert (done.returncode, "cannot start: " in done.stderr) == (7, True), done.stderr
        finally:
            process.terminate()
            process.communicate(timeout=60)


@pytest.mark.slow
def test_a_disk_that_refuses_late_in_the_start_is_the_reason(tmp_path: Path) -> None:
    """In its own words, without a traceback, also when the services have been taken over."""
    root = Root(tmp_path / "root")
    (root.sup / "control.sock" / "in-the-way").mkdir(parents=True)
    clean = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    command = [STEAD, "sup", "run", "--no-mdns", "--http-disable", f"--root={root.path}"]
    process = subprocess.Popen(
        command,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        stdin=subprocess.DEVNULL,
        env=clean,
    )
    try:
        assert process.stderr is not None
        said = []
        for line in process.stderr:
            said.append(line.decode())
            if "restarting it" in said[-1]:
                break
        assert "Traceback" not in "".join(said)
        done = stead(root, "svc", "status")
        assert (done.returncode, "control.sock: is a directory" in done.stderr) == (7, True), (
            done.stderr
        )
    finally:
        process.terminate()
        process.communicate(timeout=60)


@pytest.mark.parametrize("command", [why, logs], ids=["why", "svc logs"])
def test_what_is_read_from_the_disk_says_that_the_root_was_not_chosen(
    command: click.Command, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No journal and no logs under the default root: most likely it is another one."""
    monkeypatch.delenv("STEAD_ROOT", raising=False)
    monkeypatch.setattr("hart.root.DEFAULT_ROOT", tmp_path)
    monkeypatch.setattr("supervisor.cli.options.find_running_roots", lambda: ["/srv/stead"])
    with pytest.raises(NotFoundError, match=r"STEAD_ROOT is not set, so .* was searched") as caught:
        command.main(["web"], standalone_mode=False)
    assert caught.value.next == "export STEAD_ROOT=/srv/stead: a supervisor is running there"
    with pytest.raises(NotFoundError) as caught:
        command.main(["web", "--root", str(tmp_path)], standalone_mode=False)
    assert "STEAD_ROOT" not in f"{caught.value} {caught.value.next}"


def test_a_running_supervisor_of_habitat_is_named(tmp_path: Path) -> None:
    """It has the same lock file. An old file, whose pid another program has now, changes
    nothing.
    """
    root, program = Root(tmp_path), tmp_path / "hab-launch"
    root.sup.mkdir(parents=True)
    shutil.copy(str(shutil.which("sleep")), program)
    lost = error(root)
    with subprocess.Popen([program, "60"]) as process:
        # the system shows its name a moment after its start
        until("the process has its name", lambda: is_habitat(str(process.pid)), retry_on=())
        (root.sup / "LOCK").write_text(str(process.pid))
        found = add_diagnosis(lost, root, is_root_explicit=True)
        process.kill()
    assert (found.cause, found.next) == (
        f"is not running: a Habitat supervisor is running on this host (pid {process.pid})",
        "hab sup term, then stead sup run",
    )
    (root.sup / "LOCK").write_text(str(os.getpid()))
    assert add_diagnosis(lost, root, is_root_explicit=True) is lost
