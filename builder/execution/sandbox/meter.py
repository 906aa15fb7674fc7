"""Measure a running step's resource usage and protect against fork bombs.

Twice a second, the step's processes are listed and their usage is compared with the limits (see
usage.py). Between checks, the kernel caps the number of processes through RLIMIT_NPROC. That limit
does not apply to root, so builds run by root use a cgroup if one can be created.
"""

from __future__ import annotations

import contextlib
import os
import resource
import time
from pathlib import Path
from typing import Final

from builder.execution.orphan_reaper import iter_descendants
from builder.execution.sandbox.usage import Usage, check_usage
from builder.plan.build_settings import BuildLimits
from steadlib.linux.child_process import Sink

PAGE_SIZE: Final = os.sysconf("SC_PAGESIZE")
# The kernel allows this many extra processes so that the periodic check can see that the limit was
# reached.
PIDS_HEADROOM: Final = 16
# How often to try to remove the cgroup while its killed processes exit, at intervals of 10 ms.
RMDIR_ATTEMPTS: Final = 50
CGROUP_PREFIX: Final = "stead-build-"  # The cgroup name prefix, which is followed by a PID.
# The mount points for cgroup v1 and v2.
CGROUP_MOUNTS: Final = ("/sys/fs/cgroup/pids", "/sys/fs/cgroup")


class Meter:
    """A resource monitor for one step. It also wraps the step's log to count output bytes."""

    def __init__(self, limits: BuildLimits, sink: Sink, disk: Path) -> None:
        self.limits = limits
        self.sink = sink
        self.monitored_dir = disk  # A directory on the file system whose free space is monitored.
        self.output_bytes = 0
        self.initial_free_bytes = self._read_free_space()  # The free space before the step starts.
        self.pid: int | None = None
        self.cgroup: Path | None = None  # The step's cgroup, if it has one.

    def write(self, data: bytes, /) -> None:
        self.output_bytes += len(data)
        self.sink.write(data)

    def begin(self, pid: int) -> None:
        """Apply the limits to a process and its descendants before the command starts."""
        self.pid = pid
        pids = [pid, *iter_descendants(pid)]
        max_pids = self.limits.pids + PIDS_HEADROOM
        for process_id in pids:
            with contextlib.suppress(OSError, ValueError):
                _, hard = resource.prlimit(process_id, resource.RLIMIT_NPROC)
                soft = max_pids if hard == resource.RLIM_INFINITY else min(max_pids, hard)
                resource.prlimit(process_id, resource.RLIMIT_NPROC, (soft, hard))
            with contextlib.suppress(OSError):
                # Make the OOM killer choose the build first.
                Path(f"/proc/{process_id}/oom_score_adj").write_text("1000")
        if os.geteuid() == 0:
            self.cgroup = create_pids_cgroup(f"{CGROUP_PREFIX}{pid}", max_pids, pids)

    def check(self) -> None:
        """Raise ExceededError if the step has exceeded a limit."""
        pids = list(iter_descendants(self.pid)) if self.pid is not None else []
        free = self._read_free_space()
        memory = sum(map(read_private_memory, pids)) if self.limits.memory is not None else 0
        check_usage(
            self.limits,
            Usage(
                memory=memory,
                pids=len(pids),
                output=self.output_bytes,
                written=self.initial_free_bytes
                - free,  # The drop in free space estimates what the step wrote.
                free=free,
            ),
        )

    def close(self) -> None:
        if self.cgroup is None:
            return
        # Retry because the cgroup's last processes may still be exiting.
        for _ in range(RMDIR_ATTEMPTS):
            try:
                self.cgroup.rmdir()
            except OSError:
                time.sleep(0.01)
            else:
                break

    def _read_free_space(self) -> int:
        stats = os.statvfs(self.monitored_dir)
        return stats.f_bavail * stats.f_frsize


def create_pids_cgroup(name: str, max_pids: int, member_pids: list[int]) -> Path | None:
    """Create a cgroup with a process limit and move the given processes into it.

    Return the cgroup's path, or None if it cannot be created.
    """
    for hierarchy in map(Path, CGROUP_MOUNTS):
        group = hierarchy / name
        if not (hierarchy / "cgroup.procs").exists():
            continue
        # Remove cgroups left by builds that were killed.
        for old_group in hierarchy.glob(f"{CGROUP_PREFIX}*"):
            if not Path("/proc", old_group.name.removeprefix(CGROUP_PREFIX)).exists():
                with contextlib.suppress(OSError):
                    old_group.rmdir()
        try:
            group.mkdir()
            (group / "pids.max").write_text(str(max_pids))
            for pid in member_pids:
                (group / "cgroup.procs").write_text(str(pid))
        except OSError:
            with contextlib.suppress(OSError):
                group.rmdir()
            continue
        return group
    return None


def read_private_memory(pid: int) -> int:
    """Return a process's resident memory in bytes, excluding shared pages."""
    try:
        _, resident, shared, *_ = map(int, Path(f"/proc/{pid}/statm").read_text().split())
    except OSError, ValueError:
        return 0
    return (resident - shared) * PAGE_SIZE
