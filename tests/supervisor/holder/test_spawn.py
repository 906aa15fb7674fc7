"""Tests for spawn(), which lets a forked child exec only after its process record is saved."""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from steadlib.linux.procfs import list_own_children
from supervisor.holder.protocol import StartRequest
from supervisor.holder.spawn import SpawnError, spawn

# The holder has one thread, but pytest's process may have several.
pytestmark = pytest.mark.filterwarnings("ignore:This process .* is multi-threaded")


def make_request(*argv: str) -> StartRequest:
    return StartRequest(argv=list(argv), env={}, cwd="/", log="/dev/null")


def snapshot_resources() -> tuple[list[int], int]:
    """Return this process's children and its number of open descriptors, to detect leaks."""
    return list_own_children(), sum(1 for _ in Path("/proc/self/fd").iterdir())


@pytest.mark.parametrize("step", [("read", "/missing", "/mnt"), ("unknown", "", "")])
def test_program_does_not_run_if_its_filesystem_view_cannot_be_set_up(
    step: tuple[str, str, str], tmp_path: Path
) -> None:
    """A view is a list of mount steps. These have a missing source or an unknown action."""
    before = snapshot_resources()
    with pytest.raises(SpawnError):
        spawn(
            replace(make_request("/bin/touch", f"{tmp_path}/begun"), view=[step]), lambda *_: None
        )
    assert not (tmp_path / "begun").exists()
    assert snapshot_resources() == before


def test_record_is_saved_before_the_program_runs(tmp_path: Path) -> None:
    """During the commit callback, the child has a PID and a start time but has not called exec."""
    marker = tmp_path / "begun"
    seen: list[tuple[int, int, bool, list[int]]] = []
    pid, pidfd = spawn(
        make_request("/bin/sh", "-c", f"echo x > {marker}"),
        lambda pid, start_time, _: seen.append(
            (pid, start_time, marker.exists(), list_own_children())
        ),
    )
    try:
        assert select.select([pidfd], [], [], 30)[0]
        assert os.waitid(os.P_PID, pid, os.WEXITED).si_status == 0  # type: ignore[union-attr]
        ((recorded, start_time, had_run, children),) = seen
        assert recorded == pid
        assert not had_run
        assert marker.exists()
        assert start_time > 0
        assert pid in children
    finally:
        os.close(pidfd)


def test_program_does_not_run_if_the_parent_is_killed_during_commit(tmp_path: Path) -> None:
    """The child notices its parent's death and exits without calling exec."""
    marker = tmp_path / "begun"
    script = (
        "import os, sys; from supervisor.holder.spawn import spawn; from "
        "supervisor.holder.protocol import StartRequest;request = StartRequest(argv=['/bin/sh', "
        "'-c', 'echo x > ' + sys.argv[1]], env={}, cwd='/', log='/dev/null');spawn(request, lambda "
        "pid, *_: (print(pid, flush=True), os.kill(os.getpid(), 9)))"
    )
    killed = subprocess.run(
        [sys.executable, "-P", "-c", script, str(marker)],
        capture_output=True,
        text=True,
        timeout=20,
        check=False,
    )
    # The child inherited the output pipe, so run() has also waited for the child.
    assert killed.returncode == -signal.SIGKILL, killed.stderr
    assert int(killed.stdout) > 0
    assert not marker.exists()


def test_program_does_not_run_if_the_record_cannot_be_saved(tmp_path: Path) -> None:
    """The error includes the cause, and no child, zombie or descriptor is leaked."""
    marker = tmp_path / "begun"
    before = snapshot_resources()

    def fail_with_enospc(pid: int, start_time: int, missing_limits: list[str]) -> None:
        raise OSError(28, "No space left on device")

    with pytest.raises(SpawnError, match="cannot save the process record: No space left"):
        spawn(make_request("/bin/sh", "-c", f"echo x > {marker}"), fail_with_enospc)
    assert not marker.exists()
    assert snapshot_resources() == before


@pytest.mark.parametrize(
    ("argv", "message"),
    [
        (["/no/such"], "exec: No such file or directory: /no/such"),
        (["/etc/passwd"], "exec: Permission denied"),
        (["/tmp"], "exec: Permission"),
    ],
)
def test_a_failed_exec_names_step_and_reason(argv: list[str], message: str) -> None:
    """A failed exec leaves no child process behind."""
    before = snapshot_resources()
    with pytest.raises(SpawnError, match=message):
        spawn(make_request(*argv), lambda *_: None)
    assert snapshot_resources() == before
