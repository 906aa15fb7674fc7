"""End the thrashing of applications that have exhausted their shared memory.

The kernel kills no process while it can still evict a page of code. The applications can therefore
evict each other's code indefinitely, and none of them responds. If that happens, their limit is
lowered for a moment, so that the kernel must swap or kill the largest process.

This needs cgroup v2, because v1 refuses a limit below the current usage.
"""

from __future__ import annotations

import os
import select
import time
from collections.abc import Callable, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from steadlib.limits import MIB
from supervisor.holder.cgroup import APPLICATIONS_CGROUP, parse_counter, read_text, write_setting
from supervisor.holder.cgroup_setup import CgroupParent
from supervisor.holder.loop import Loop

CHECK_INTERVAL_S: Final = 1.0  # A full page cache also reaches the limit, many times a second.
CACHE_MIN: Final = 32 * MIB  # This is about the code that an interpreter uses.
CACHE_SHARE_MAX: Final = 0.05  # It lowers CACHE_MIN on a small host.
FAULTS_PER_S_MIN: Final = 50  # Even a hard disk serves more.
READINGS_MIN: Final = 4  # They span three intervals, so that a program's start is not thrashing.


class Reading(NamedTuple):
    """The applications' memory in bytes.

    `reread` totals the evicted pages that were read again. `faults` counts the major page faults,
    which missing code and memory-mapped files cause, but read() does not.
    """

    at: float
    limit: int
    used: int
    cache: int
    reread: int
    faults: int

    @property
    def cache_min(self) -> int:
        return min(CACHE_MIN, int(self.limit * CACHE_SHARE_MAX))

    @property
    def is_exhausted(self) -> bool:
        return self.limit - self.used + self.cache < self.cache_min


def add_reading(readings: Sequence[Reading], reading: Reading) -> Sequence[Reading]:
    """Return the latest readings that are at least one interval apart."""
    if readings and reading.at - readings[-1].at < CHECK_INTERVAL_S:
        return readings
    return [*readings, reading][-READINGS_MIN:]


def is_thrashing(readings: Sequence[Reading]) -> bool:
    """Return whether almost no cache is left, and programs fault all of it in every second."""
    return (
        len(readings) >= READINGS_MIN
        and all(reading.is_exhausted for reading in readings)
        and all(
            after.reread - before.reread > after.cache * (after.at - before.at)
            and after.faults - before.faults > FAULTS_PER_S_MIN * (after.at - before.at)
            for before, after in pairwise(readings)
        )
    )


def read_memory(cgroup: str) -> Reading | None:
    """Return a reading, or None if the cgroup is gone or has no limit."""
    limit, used, statistics = (
        read_text(f"{cgroup}/memory.{name}").strip() for name in ("max", "current", "stat")
    )
    if not (limit.isdecimal() and used.isdecimal()):
        return None
    return Reading(
        at=time.monotonic(),
        limit=int(limit),
        used=int(used),
        cache=parse_counter(statistics, "active_file") + parse_counter(statistics, "inactive_file"),
        reread=parse_counter(statistics, "workingset_refault_file") * os.sysconf("SC_PAGE_SIZE"),
        faults=parse_counter(statistics, "pgmajfault"),
    )


class ThrashingGuard:
    """A watch on the applications' cgroup, which runs only when they reach their limit."""

    def __init__(
        self, loop: Loop, cgroup_parent: CgroupParent, log_message: Callable[[str], None]
    ) -> None:
        self._loop, self._cgroup_parent, self._log_message = loop, cgroup_parent, log_message
        self._watch: tuple[select.epoll, int] | None = None
        self._readings: Sequence[Reading] = ()

    def watch(self) -> None:
        """Watch the cgroup if it exists. Call this whenever it may have been created."""
        self._unwatch()
        if self._cgroup_parent.version != 2:
            return
        (base,) = self._cgroup_parent.controllers_by_directory
        cgroup = f"{base}/{APPLICATIONS_CGROUP}"
        try:
            # The file signals a change as an error, which the loop could not pause.
            changes = select.epoll()
            fd = os.open(f"{cgroup}/memory.events.local", os.O_RDONLY | os.O_CLOEXEC)
            self._watch = changes, fd
            changes.register(fd, select.EPOLLPRI)
            self._loop.watch(changes.fileno(), lambda: self._check(cgroup, changes, fd))
        except FileNotFoundError:
            return  # No application has started, or there is no memory controller.
        except OSError as error:
            self._log_message(f"cannot watch the memory of {cgroup}: {error.strerror}")

    def _unwatch(self) -> None:
        if self._watch is not None:
            changes, fd = self._watch
            self._loop.unwatch(changes.fileno())
            changes.close()
            os.close(fd)
        self._watch = None

    def _check(self, cgroup: str, changes: select.epoll, fd: int) -> None:
        try:
            os.pread(fd, 1024, 0)  # This acknowledges the change.
        except OSError:
            self._unwatch()  # The cgroup has been removed.
            return
        reading = read_memory(cgroup)
        self._readings = add_reading(self._readings, reading) if reading else ()
        if reading and is_thrashing(self._readings):
            self._log_message(
                "the services are stalled by a lack of memory; forcing a swap or kill"
            )
            # The kernel frees the memory during the first write. If a signal interrupts that, the
            # thrashing is detected again. The next start of a service also restores the limit.
            write_setting(f"{cgroup}/memory.max", str(reading.limit - reading.cache_min))
            write_setting(f"{cgroup}/memory.max", str(reading.limit))
            self._readings = ()
        self._loop.pause(changes.fileno(), CHECK_INTERVAL_S)
