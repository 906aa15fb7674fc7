"""The gate: a process begins after its record is on disk, or never."""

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


def request(*argv: str) -> StartRequest:
    return StartRequest(argv=list(argv), env={}, cwd="/", log="/dev/null")


def possessions() -> tuple[list[int], int]:
    """Our children, dead or alive, and how many descriptors we have."""
    return list_own_children(), sum(1 for _ in Path("/proc/self/fd").iterdir())


@pytest.mark.parametrize("step", [("read", "/missing", "/mnt"), ("unknown", "", "")])
def test_a_program_never_runs_without_its_view(step: tuple[str, str, str], tmp_path: Path) -> None:
    before = possessions()
    with pytest.raises(SpawnError):
        spawn(replace(request("/bin/touch", f"{tmp_path}/begun"), view=[step]), lambda *_: None)
    assert not (tmp_path / "begun").exists()
    assert possessions() == before


def test_the_record_is_made_before_the_program_begins(tmp_path: Path) -> None:
    """While `commit` runs the process is there, named by pid and start time, and has run
    nothing.
    """
    begun = tmp_path / "begun"
    seen: list[tuple[int, int, bool, list[int]]] = []
    pid, pidfd = spawn(
        request("/bin/sh", "-c", f"echo x > {begun}"),
        lambda pid, start_time, _: seen.append(
            (pid, start_time, begun.exists(), list_own_children())
        ),
    )
    try:
        assert select.select([pidfd], [], [], 30)[0]
        assert os.waitid(os.P_PID, pid, os.WEXITED).si_status == 0  # type: ignore[union-attr]
        ((recorded, start_time, was_begun, ours),) = seen
        assert (recorded, was_begun, begun.exists()) == (pid, False, True)
        assert start_time > 0
        assert pid in ours
    finally:
        os.close(pidfd)


def test_a_holder_killed_while_it_records_leaves_nothing_that_runs(tmp_path: Path) -> None:
    """The gate closes with its holder, and the child ends without having run the program."""
    begun = tmp_path / "begun"
    script = (
        "import os, sys; from supervisor.holder.spawn import spawn; from "
        "supervisor.holder.protocol import StartRequest;request = StartRequest(argv=['/bin/sh', "
        "'-c', 'echo x > ' + sys.argv[1]], env={}, cwd='/', log='/dev/null');spawn(request, lambda "
        "pid, *_: (print(pid, flush=True), os.kill(os.getpid(), 9)))"
    )
    killed = subprocess.run(
        [sys.executable, "-P", "-c", script, str(begun)],
        capture_output=True,
        text=True,
        timeout=20,
        check=False,
    )
    # The child held our pipe too, so run() returned after its end as well.
    assert killed.returncode == -signal.SIGKILL, killed.stderr
    assert int(killed.stdout) > 0
    assert not begun.exists()


def test_a_record_that_cannot_be_written_keeps_the_program_from_running(tmp_path: Path) -> None:
    """ENOSPC in the registry: the reason is told, and no child, zombie or descriptor stays."""
    begun = tmp_path / "begun"
    before = possessions()

    def full(pid: int, start_time: int, less: list[str]) -> None:
        raise OSError(28, "No space left on device")

    with pytest.raises(SpawnError, match="cannot save the process record: No space left"):
        spawn(request("/bin/sh", "-c", f"echo x > {begun}"), full)
    assert not begun.exists()
    assert possessions() == before


@pytest.mark.parametrize(
    ("argv", "why"),
    [
        (["/no/such"], "exec: No such file or directory: /no/such"),
        (["/etc/passwd"], "exec: Permission denied"),
        (["/tmp"], "exec: Permission"),
    ],
)
def test_a_failed_exec_names_step_and_reason(argv: list[str], why: str) -> None:
    """And leaves no child."""
    before = possessions()
    with pytest.raises(SpawnError, match=why):
        spawn(request(*argv), lambda *_: None)
    assert possessions() == before
