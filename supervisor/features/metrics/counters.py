"""Read usage counters from the kernel and the reverse proxy.

These functions block, so call them in a thread. Values that cannot be read are omitted.

The processes of a service instance are the members of its cgroup or, without a cgroup, the main
process and its descendants. /proc is never scanned in full.

CPU time includes children that have exited. Memory is the sum of each process's private resident
memory plus the largest shared portion. That portion is counted once, because workers share their
executable and buffers.

See proc(5) for /proc/stat, /proc/meminfo, /proc/PID/stat and /proc/PID/statm.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from steadlib.limits import KIB
from steadlib.linux import procfs
from supervisor.features.metrics.core.rows import Cell
from supervisor.features.metrics.core.samples import Usage
from supervisor.holder.cgroup import ControlGroup
from supervisor.holder.processtree import find_instance_cgroup
from supervisor.service.request_counters import read_counter_files

TICKS_PER_SECOND: Final = os.sysconf("SC_CLK_TCK")
PAGE_BYTES: Final = os.sysconf("SC_PAGE_SIZE")
# Matches the lines `MemTotal:  8000000 kB` and `MemAvailable:  500000 kB` in /proc/meminfo.
MEMINFO_PATTERN: Final = re.compile(
    rb"^MemTotal:\s+(\d+) kB.*?^MemAvailable:\s+(\d+) kB", re.MULTILINE | re.DOTALL
)
# The columns user, nice, system, irq and softirq in the first line of /proc/stat.
BUSY_COLUMNS: Final = (1, 2, 3, 6, 7)
# The fields utime, stime, cutime and cstime, indexed from the field after the command name.
CPU_TIME_FIELDS: Final = slice(11, 15)
START_TIME_FIELD: Final = 19


class UsageReader:
    """A reader for the resource usage of service instances.

    It caches each instance's cgroup, because finding a cgroup costs more than reading it.
    """

    def __init__(self) -> None:
        self._cgroups: dict[str, ControlGroup] = {}

    def read(self, pids: Mapping[str, int]) -> dict[str, Usage]:
        """Return the usage of each instance, omitting those that have exited.

        `pids` maps start IDs, which identify one start of a service, to main PIDs. The result is
        also keyed by start ID.
        """
        self._cgroups = {
            start_id: self._cgroups.get(start_id) or find_instance_cgroup(pid, start_id)
            for start_id, pid in pids.items()
        }
        usages = {
            start_id: _read_usage(pid, self._cgroups[start_id].pids() or _with_descendants(pid))
            for start_id, pid in pids.items()
        }
        return {start_id: usage for start_id, usage in usages.items() if usage is not None}


def _with_descendants(pid: int) -> list[int]:
    pids = [pid]
    for parent in pids:
        pids += procfs.list_children(parent)
    return pids


def _read_usage(main_pid: int, pids: Iterable[int]) -> Usage | None:
    started_at = None
    ticks = private_pages = shared_pages = 0
    for pid in {main_pid, *pids}:
        # Skip the command name, which is in parentheses and may contain spaces.
        stat = procfs.read_proc_file(f"/proc/{pid}/stat").rpartition(b")")[2].split()
        statm = procfs.read_proc_file(f"/proc/{pid}/statm").split()
        if not stat or not statm:
            continue
        if pid == main_pid:
            started_at = int(stat[START_TIME_FIELD]) / TICKS_PER_SECOND
        ticks += sum(map(int, stat[CPU_TIME_FIELDS]))
        resident, shared = int(statm[1]), int(statm[2])
        private_pages += resident - shared
        shared_pages = max(shared_pages, shared)
    if started_at is None:
        return None
    return Usage(
        started_at=started_at,
        cpu_s=ticks / TICKS_PER_SECOND,
        memory=(private_pages + shared_pages) * PAGE_BYTES,
    )


def read_host_usage(root: Path) -> tuple[Cell, Cell]:
    """Return the host's resource usage and capacity, each keyed by metric name.

    The disk values are for the file system that contains `root`, excluding reserved blocks.
    """
    used: dict[str, float] = {}
    capacity: dict[str, float] = {}
    if times := procfs.read_proc_file("/proc/stat").partition(b"\n")[0].split():
        used["processor_s"] = sum(int(times[column]) for column in BUSY_COLUMNS) / TICKS_PER_SECOND
        capacity["processor"] = os.cpu_count() or 1
    if memory := MEMINFO_PATTERN.search(procfs.read_proc_file("/proc/meminfo")):
        total_kib, available_kib = map(int, memory.groups())
        used["memory"] = (total_kib - available_kib) * KIB
        capacity["memory"] = total_kib * KIB
    with suppress(OSError):
        disk = os.statvfs(root)
        used["disk"] = (disk.f_blocks - disk.f_bfree) * disk.f_frsize
        capacity["disk"] = used["disk"] + disk.f_bavail * disk.f_frsize
    return used, capacity


def read_request_counts(
    directory: Path, earlier: Mapping[str, Mapping[str, Cell]] | None = None
) -> dict[str, Mapping[str, Cell]]:
    """Return the reverse proxy's request counts by file name and service group."""
    return read_counter_files(directory, _parse_counts, earlier or {})


def _parse_counts(raw_counts: object) -> Cell:
    match raw_counts:
        case {"requests": int(requests), "errors": int(errors), "waited_us": int(waited)} if all(
            0 <= count < 1 << 63 for count in (requests, errors, waited)
        ):
            return {"requests": requests, "errors": errors, "waited_s": waited / 1e6}
        case _:
            return {}
