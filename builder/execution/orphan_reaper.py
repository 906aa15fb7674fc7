"""Kill the daemons that a command leaves behind.

While a command runs, this process acts as a subreaper, so orphaned descendants become its children.
When the command finishes, all new children are killed, repeating until none remain.

This works only on the main thread, because the children of other threads cannot be told apart from
orphans. If the kernel does not list children in /proc, only the command's process group is killed.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import select
import signal
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from steadlib.linux.system_calls import LIBC, pidfd_open

PR_SET_CHILD_SUBREAPER = 36
PR_GET_CHILD_SUBREAPER = 37
SIGNAL_INTERVAL_S = 0.5
KILL_ROUNDS_MAX = 1000  # Bounds the loop if a process forks faster than it can be killed.


@contextmanager
def reap_orphans() -> Iterator[None]:
    """Adopt the processes that are orphaned inside the block and kill them on exit."""
    is_main_thread = threading.current_thread() is threading.main_thread()
    if not is_main_thread or not hasattr(LIBC, "prctl"):  # macOS cannot adopt orphans.
        yield
        return
    was_subreaper = ctypes.c_int(0)
    LIBC.prctl(PR_GET_CHILD_SUBREAPER, ctypes.byref(was_subreaper), 0, 0, 0)
    initial_children = list_children()
    LIBC.prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    try:
        yield
    finally:
        for _ in range(KILL_ROUNDS_MAX):
            orphans = list_children() - initial_children
            if not orphans:
                break
            kill_and_reap(orphans)
        LIBC.prctl(PR_SET_CHILD_SUBREAPER, was_subreaper.value, 0, 0, 0)


def kill_and_reap(pids: set[int]) -> None:
    """Kill and reap the given child processes."""
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            # The PID is still valid because the child has not been reaped.
            os.kill(pid, signal.SIGKILL)
    for pid in pids:
        with contextlib.suppress(ChildProcessError):
            os.waitpid(pid, 0)


def list_children(pid: int | str = "self") -> set[int]:
    """Return the child PIDs of all threads of a process, by default the current one."""
    pids: set[int] = set()
    # The process or one of its threads may exit during the scan.
    with contextlib.suppress(OSError):
        for task in Path(f"/proc/{pid}/task").iterdir():
            with contextlib.suppress(OSError):
                pids.update(map(int, (task / "children").read_text().split()))
    return pids


def iter_descendants(pid: int) -> Iterator[int]:
    """Yield the PIDs of all descendants of a process."""
    for child in list_children(pid):
        yield child
        yield from iter_descendants(child)


def terminate_gracefully(pid: int, wait_s: float) -> None:
    """Send SIGTERM to a process and its descendants, and wait for the process to exit.

    This gives a plan.sh the chance to clean up. The signal is sent repeatedly, because a shell that
    receives it while starting a program waits for that program to finish. The cleanup code ignores
    the repeated signals.
    """
    with contextlib.suppress(ProcessLookupError):
        pidfd = pidfd_open(pid)
        try:
            deadline = time.monotonic() + wait_s
            while time.monotonic() < deadline:
                for target_pid in (pid, *iter_descendants(pid)):
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(target_pid, signal.SIGTERM)
                if select.select([pidfd], [], [], SIGNAL_INTERVAL_S)[0]:
                    return
        finally:
            os.close(pidfd)
