"""Monitor this host's disks, memory and clock, and publish any problems to the ring.

The thresholds and the format are defined in disk_memory_clock_rules.py.
"""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from steadlib.limits import HOST_WATCH_S, KIB
from steadlib.linux import procfs
from steadlib.linux.system_calls import is_clock_synchronized
from supervisor.base import clock
from supervisor.base.part import HostPart
from supervisor.health.symptoms.core import disk_memory_clock_rules
from supervisor.health.symptoms.core.disk_memory_clock_rules import OOM_PERIOD_S, HostProblems
from supervisor.model.symptom import IncidentKind
from supervisor.model.timeline.core.entry import EntryCode, EntryKind

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

# Matches the lines `MemTotal:  8000000 kB` and `MemAvailable:  500000 kB` in /proc/meminfo.
MEMINFO_PATTERN: Final = re.compile(rb"MemTotal:\s+(\d+) kB.*?MemAvailable:\s+(\d+) kB", re.DOTALL)
# The keys of the host-wide problems, as (kind, service group).
DISK = (IncidentKind.DISK_FULL, "")
LOW_MEMORY = (IncidentKind.OUT_OF_MEMORY, "")
CLOCK = (IncidentKind.CLOCK, "")


class HostWatch(HostPart):
    """The component that periodically checks this host's resources."""

    name = "disk, memory and clock monitoring"

    def __init__(self, host: HostPort) -> None:
        self._host = host
        self._problems: HostProblems = {}
        # The wall clock's offset from the monotonic clock. A change means that the clock jumped.
        self._offset_s = clock.wall() - clock.now()

    def facts(self) -> dict[str, bytes]:
        """Return the records that this host publishes, by name."""
        if not self._problems:
            return {}
        return {
            disk_memory_clock_rules.FACT_NAME: disk_memory_clock_rules.encode_problems(
                self._problems
            )
        }

    async def run(self) -> None:
        host = self._host
        while True:
            reasons = await self._run_checks()
            # Exclude any clock jump, so that the time agrees with that of other hosts.
            now = clock.now() + self._offset_s
            previous = self._problems
            self._problems = disk_memory_clock_rules.update_problems(previous, reasons, now)
            # Record each problem that has begun or ended.
            for kind, group in previous.keys() ^ self._problems.keys():
                if group:  # A service's OOM kill has already been recorded as a crash.
                    continue
                reason = reasons[kind, group]
                text = f"{kind}: {reason}" if reason else f"{kind}: resolved"
                code = EntryCode.PROBLEM if reason else EntryCode.INFO
                host.local_timeline.record(clock.wall(), EntryKind.HEALTH, text, code=code)
            if previous != self._problems:
                host.sync.publish()
                host.changed.notify_all()
            await asyncio.sleep(HOST_WATCH_S)

    async def _run_checks(self) -> dict[tuple[IncidentKind, str], str]:
        """Return the reason for each problem by (kind, service group), or "" if a check passed."""
        host = self._host
        local_names = (name for name in host.services if not host.data_guard.is_shared(name))
        paths = [
            host.root.sup,
            host.root.pkgs,
            *(host.root.service(name) / "data" for name in local_names),
        ]
        was_low = DISK in self._problems
        local_reason = await asyncio.to_thread(check_disk_space, paths, was_low=was_low)
        return {
            DISK: local_reason or self._check_shares(was_low=was_low),
            LOW_MEMORY: check_memory(was_low=LOW_MEMORY in self._problems),
            CLOCK: self._check_clock(),
            **{
                (IncidentKind.OUT_OF_MEMORY, group): reason
                for group, reason in self._find_oom_kills().items()
            },
        }

    def _check_shares(self, *, was_low: bool) -> str:
        """Describe the first share that was nearly full at its latest probe, or return ""."""
        for mount_point, space in self._host.data_guard.list_share_spaces().items():
            reason = disk_memory_clock_rules.describe_low_disk(
                mount_point, free=space.free, size=space.size, inodes=space.inodes, was_low=was_low
            )
            if reason:
                return reason
        return ""

    def _check_clock(self) -> str:
        offset_s = clock.wall() - clock.now()
        reason = disk_memory_clock_rules.describe_clock_jump(offset_s - self._offset_s)
        if not reason or is_clock_synchronized():
            self._offset_s = offset_s
            return ""
        return reason

    def _find_oom_kills(self) -> dict[str, str]:
        """Return the crash messages of recently OOM-killed loaded services, by group."""
        loaded_groups = {
            str(service.spec.service_group) for service in self._host.services.values()
        }
        crashes = (
            entry
            for entry in self._host.local_timeline.entries
            if entry.kind == EntryKind.CRASH and entry.group in loaded_groups
        )
        return {
            crash.group: crash.text
            for crash in crashes
            if crash.code == EntryCode.OUT_OF_MEMORY and abs(clock.wall() - crash.at) < OOM_PERIOD_S
        }


def check_disk_space(paths: Iterable[Path], *, was_low: bool) -> str:
    """Describe the first file system that is nearly full, or return "". This function blocks."""
    for path in paths:
        with suppress(OSError):
            usage = os.statvfs(path)
            free, size = usage.f_bavail * usage.f_frsize, usage.f_blocks * usage.f_frsize
            reason = disk_memory_clock_rules.describe_low_disk(
                str(path),
                free=free,
                size=size,
                inodes=usage.f_favail if usage.f_files else None,
                was_low=was_low,
            )
            # Ignore read-only file systems, such as images.
            if reason and not usage.f_flag & os.ST_RDONLY:
                return reason
    return ""


def check_memory(*, was_low: bool) -> str:
    match = MEMINFO_PATTERN.search(procfs.read_proc_file("/proc/meminfo"))
    if not match:
        return ""
    total_kib, available_kib = map(int, match.groups())
    return disk_memory_clock_rules.describe_low_memory(
        available=available_kib * KIB, size=total_kib * KIB, was_low=was_low
    )
