"""Pass a stop signal down a service's processes, so that each can finish its work.

A program such as Celery or Gunicorn ends its own children once they are idle. They would die in the
middle of their work if they got the signal too, so it reaches them in this order:

1. The main process gets the signal. If that is a shell, so does the command that it is waiting for,
   because a shell neither passes a signal on nor runs a trap before that command has exited.
2. Once those have exited, the topmost of the remaining processes get it in the same way, and so on.
   A filter such as `| logger` comes last, because the others still write to it.

No process gets the signal twice, because many programs then abandon their work. The supervisor
decides when the time is up, and sends SIGKILL to all of them.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from steadlib.linux import procfs

SHELLS: Final = frozenset({b"sh", b"ash", b"bash", b"dash", b"ksh", b"mksh", b"zsh"})


class OrderedStop:
    """The progress of one stop. `is_own` tells whether a process belongs to the service."""

    def __init__(self, signum: int, is_own: Callable[[procfs.Stat], bool]) -> None:
        self._signum, self._is_own = signum, is_own
        self._signalled_pids: set[int] = set()

    def signal_next(self, pids: Sequence[int]) -> None:
        """Signal the topmost of these live processes, unless a signalled one is among them."""
        if not self._signalled_pids.isdisjoint(pids):
            return
        statuses = filter(None, map(procfs.read_stat, pids))
        topmost = [status.pid for status in statuses if status.ppid not in pids]
        writers = [pid for pid in topmost if not is_filter(pid)]
        # A shell's commands are listed first, because its trap may start new ones.
        targets = [target for pid in writers or topmost for target in _iter_targets(pid)]
        self._signalled_pids = set(targets)
        for pid in targets:
            # Bash ignores SIGQUIT, and a shell's background jobs also ignore SIGINT.
            signum = signal.SIGTERM if _ignores(pid, self._signum) else self._signum
            procfs.send_signal(pid, signum, self._is_own)


def is_filter(pid: int) -> bool:
    """Return whether a process reads from a pipe, so that it exits when its writer does."""
    with suppress(OSError):
        # Importing pathlib costs memory.
        return os.readlink(f"/proc/{pid}/fd/0").startswith("pipe:")  # noqa: PTH115
    return False


def describe_processes(pids: Sequence[int]) -> Iterator[str]:
    """Yield the name and PID of each process. Its arguments may contain secrets."""
    for pid in pids:
        name = procfs.read_proc_file(f"/proc/{pid}/comm").decode(errors="replace").strip()
        yield f"{name} (pid {pid})"


def _iter_targets(pid: int) -> Iterator[int]:
    """Yield a process and, if it is a shell, the commands that it runs in the foreground."""
    yield pid
    program, _, _ = procfs.read_proc_file(f"/proc/{pid}/cmdline").partition(b"\0")
    if program.rpartition(b"/")[2] not in SHELLS:
        return
    # A foreground command shares the shell's standard input, which spawn.py opens for writing too.
    # POSIX gives a background job a read-only /dev/null instead, and a filter has a pipe.
    for child in procfs.list_children(pid):
        if _read_field(child, "fdinfo/0", b"flags:") == _read_field(pid, "fdinfo/0", b"flags:"):
            yield from _iter_targets(child)


def _ignores(pid: int, signum: int) -> bool:
    ignored_mask = int(_read_field(pid, "status", b"SigIgn:") or b"0", 16)
    return bool(ignored_mask >> (signum - 1) & 1)


def _read_field(pid: int, file: str, name: bytes) -> bytes:
    lines = procfs.read_proc_file(f"/proc/{pid}/{file}").splitlines()
    return next((line.removeprefix(name) for line in lines if line.startswith(name)), b"")
