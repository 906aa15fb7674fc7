"""Tests for parsing /proc/PID/stat, and for finding and signalling processes."""

from __future__ import annotations

import os
import signal
import subprocess

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.linux import procfs
from steadlib.linux.procfs import Stat, parse_stat

# The fields that follow the process name in /proc/PID/stat.
TAIL = b" S 2 3 4 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 987654 1000 20"


@pytest.mark.parametrize("name", [b"web", b"we b", b") S 9 9 9", b"((", b"))", b"\xff\n", b""])
def test_process_name_cannot_forge_stat_fields(name: bytes) -> None:
    """The name may contain any bytes, so only the last closing parenthesis ends it."""
    assert parse_stat(b"17 (" + name + b")" + TAIL) == Stat(
        pid=17, state="S", ppid=2, pgrp=3, session=4, start_time=987654
    )


@given(st.binary(max_size=200))
def test_arbitrary_bytes_parse_or_raise_value_error(line: bytes) -> None:
    try:
        parse_stat(line)
    except ValueError:
        return


@pytest.mark.parametrize(
    ("state", "dead"),
    [("Z", True), ("X", True), ("S", False), ("R", False), ("D", False), ("T", False)],
)
def test_a_zombie_is_dead_and_a_stopped_process_is_not(state: str, dead: bool) -> None:
    assert Stat(pid=1, state=state, ppid=1, pgrp=1, session=1, start_time=1).is_dead is dead


def test_stat_of_current_process_matches_os_values() -> None:
    stat = procfs.read_stat(os.getpid())
    assert stat is not None
    assert (stat.pid, stat.ppid, stat.pgrp, stat.session) == (
        os.getpid(),
        os.getppid(),
        os.getpgid(0),
        os.getsid(0),
    )
    assert procfs.read_stat(2**22 + 1) is None  # This exceeds Linux's PID limit.
    assert len(procfs.read_boot_id()) == 36  # The boot ID is a UUID.


def test_live_processes_exclude_the_current_process() -> None:
    """The caller kills the listed processes, and must never kill itself."""
    assert os.getpid() not in procfs.find_live_processes(lambda _: True)


def test_process_that_fails_the_recheck_is_not_signalled() -> None:
    """The PID may have been reused since the process was listed."""
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as child:
        assert not procfs.send_signal(child.pid, signal.SIGKILL, lambda _: False)
        assert procfs.send_signal(child.pid, signal.SIGTERM, lambda stat: stat.pid == child.pid)
    assert child.returncode == -signal.SIGTERM
