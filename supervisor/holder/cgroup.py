"""Read and kill the cgroup of one start of a service, in cgroup v1 or v2.

`cgroup_setup.py` creates these cgroups and applies their limits.

A new process adds itself to its cgroup (see `spawn.py`), which avoids a lock in v1.

The file formats are described in admin-guide/cgroup-v2.rst and admin-guide/cgroup-v1/ in the Linux
documentation.
"""

from __future__ import annotations

import os
import re
import signal
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from steadlib.limits import SERVICE_PIDS_MAX
from steadlib.linux import procfs
from steadlib.sizes import format_size

# How long to wait for a v1 cgroup to freeze before killing it. Only a process that is blocked in
# the kernel takes longer.
CGROUP_FREEZE_S: Final = 0.1
HOLDER_CGROUP = "stead-holder"
# The parent of the cgroups that share the memory which is not reserved for the host.
APPLICATIONS_CGROUP = "applications"
# The controllers that enforce limits. These are also the keys of a request's `limits`.
LIMIT_CONTROLLERS = ("pids", "memory", "cpu")
# The first available controller is used to list a cgroup's members.
V1_CONTROLLERS = ("freezer", *LIMIT_CONTROLLERS)
CPU_PERIOD_US = 100_000  # The kernel's default.
UNLIMITED = 1 << 60  # Cgroup v1 reports "no limit" as a number close to 2^63.
_V2_KEY = ""  # /proc/PID/cgroup lists the v2 hierarchy with an empty list of controllers.


def find_own_cgroups(mountinfo: str, membership: str) -> tuple[str | None, dict[str, str]]:
    """Return this process's v2 cgroup directory and its v1 directories by controller.

    `mountinfo` and `membership` are the contents of /proc/self/mountinfo and /proc/self/cgroup. The
    v2 directory is None if cgroup v2 is not mounted or the cgroup is outside the mount.
    """
    paths: dict[str, str] = {}
    # A line looks like "4:cpu,cpuacct:/some/path". For v2, the list of controllers is empty.
    for line in membership.splitlines():
        _, _, rest = line.partition(":")
        names, _, path = rest.partition(":")
        paths |= dict.fromkeys(names.split(","), path)
    v2_directory: str | None = None
    v1_directories: dict[str, str] = {}
    for line in mountinfo.splitlines():
        # See proc_pid_mountinfo(5). The fields that describe the file system follow the " - ".
        head, separator, tail = line.partition(" - ")
        fields, fs_fields = head.split(), tail.split()
        if not separator or len(fields) < 5 or len(fs_fields) < 3:
            continue
        root, mount_point = fields[3:5]
        fs_type, _, options = fs_fields[:3]
        if fs_type == "cgroup2":
            controllers = [_V2_KEY]
        elif fs_type == "cgroup":
            controllers = [name for name in options.split(",") if name in V1_CONTROLLERS]
        else:
            continue
        for name in controllers:
            directory = _resolve_in_mount(_unescape(mount_point), _unescape(root), paths.get(name))
            if directory is None:
                continue
            if name == _V2_KEY:
                v2_directory = directory
            else:
                v1_directories[name] = directory
    return v2_directory, v1_directories


def _resolve_in_mount(mount_point: str, root: str, path: str | None) -> str | None:
    """Return the directory of the cgroup `path` within a mount of the cgroup `root`.

    Return None if the cgroup is outside the mount or has been deleted.
    """
    if path is None or path.startswith("/..") or path.endswith(" (deleted)"):
        return None
    root = root.rstrip("/")
    if path != root and not path.startswith(f"{root}/"):
        return None
    directory = mount_point + path[len(root) :].rstrip("/")
    # A holder that has moved into its leaf cgroup still creates the other cgroups next to it.
    return directory.removesuffix(f"/{HOLDER_CGROUP}")


def _unescape(text: str) -> str:
    r"""Decode the octal escapes in a mountinfo path, such as `\040` for a space."""
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), text)


def build_limit_settings(limits: Mapping[str, float], version: int) -> list[tuple[str, str, str]]:
    """Return the (controller, file name, content) tuples that apply the given limits.

    The memory limit includes swap, because a service that swaps also slows down other services.
    """
    entries: list[tuple[str, str, str]] = []
    if (pids := limits.get("pids")) is not None:
        entries.append(("pids", "pids.max", f"{int(pids)}"))
    if (memory := limits.get("memory")) is not None:
        memory_bytes = f"{int(memory)}"
        if version == 2:
            entries += [("memory", "memory.max", memory_bytes), ("memory", "memory.swap.max", "0")]
        else:
            entries += [
                ("memory", "memory.limit_in_bytes", memory_bytes),
                ("memory", "memory.memsw.limit_in_bytes", memory_bytes),
            ]
    if (cpu := limits.get("cpu")) is not None:
        quota = max(1000, int(cpu * CPU_PERIOD_US))  # The kernel's minimum is 1000 microseconds.
        if version == 2:
            entries.append(("cpu", "cpu.max", f"{quota} {CPU_PERIOD_US}"))
        else:
            entries += [
                ("cpu", "cpu.cfs_period_us", f"{CPU_PERIOD_US}"),
                ("cpu", "cpu.cfs_quota_us", f"{quota}"),
            ]
    return entries


def is_pids_warning(warning: str) -> bool:
    """Return whether a warning in a process's record is about the `pids` limit.

    Stored records may have this warning although the service has only the default limit.
    """
    return warning.startswith("no pids limit: ")


def describe_missing_limits(limits: Mapping[str, float], missing: Mapping[str, str]) -> list[str]:
    """Return a warning for each requested limit that `missing` maps to a reason."""
    return [
        f"no {name} limit: {reason}"
        for name, reason in missing.items()
        # Every service has the default `pids` limit without requesting it.
        if name in limits and (name, limits[name]) != ("pids", SERVICE_PIDS_MAX)
    ]


def describe_oom_kill(kill_count: int, limit: int | None, shared_limit: int | None = None) -> str:
    """Describe a kill by the kernel's OOM killer, or return "" if there was none.

    `limit` is the service's own limit, and `shared_limit` is the limit for all applications
    together. Each is None unless it was reached.
    """
    if not kill_count:
        return ""
    if limit is not None:
        return f"out of memory (limit {format_size(limit, precise=True)})"
    if shared_limit is not None:
        return (
            f"out of memory (--reserve-memory leaves {format_size(shared_limit)} for all services)"
        )
    return "out of memory (the host or its container ran out of memory)"


def parse_counter(text: str, name: str) -> int:
    """Return the named counter from memory.events or memory.oom_control, or 0 if it is absent."""
    match = re.search(rf"^{name} (\d+)$", text, re.MULTILINE)
    return int(match[1]) if match else 0


@dataclass(slots=True)
class ControlGroup:
    """The cgroup of one service process and its descendants.

    `paths` contains one directory for each hierarchy, and the members are read from the first. If
    `paths` is empty, the service has no cgroup.
    """

    paths: Sequence[str]

    def pids(self) -> list[int] | None:
        """Return the PIDs of the members, or None if there is no cgroup.

        The result includes processes whose main thread has exited.
        """
        if not self.paths:
            return None
        try:
            return [
                pid
                for path in list_subtree(self.paths[0])
                for pid in _read_numbers(f"{path}/cgroup.procs")
                if pid
            ]
        except OSError:
            return None

    def contains(self, pid: int) -> bool:
        return bool(self.paths) and is_in_cgroup(
            procfs.read_proc_file(f"/proc/{pid}/cgroup").decode(errors="replace"), self.paths[0]
        )

    def kill(self) -> None:
        """Kill all members without letting a concurrent fork escape.

        Cgroup v2 kills the members atomically. With v1, they are frozen first.
        """
        if not self.paths:
            return
        primary_path = self.paths[0]
        # Importing pathlib costs memory.
        if os.path.exists(f"{primary_path}/cgroup.kill"):  # noqa: PTH110
            write_setting(f"{primary_path}/cgroup.kill", "1")
            return
        can_freeze = write_setting(f"{primary_path}/freezer.state", "FROZEN") or write_setting(
            f"{primary_path}/cgroup.freeze", "1"
        )
        if not can_freeze:
            # Prevent forks by allowing no new processes instead.
            for path in self.paths:
                write_setting(f"{path}/pids.max", "0")
        deadline = time.monotonic() + CGROUP_FREEZE_S
        while can_freeze and time.monotonic() < deadline and not self._is_frozen():
            time.sleep(0.001)
        is_frozen = can_freeze and self._is_frozen()
        for pid in self.pids() or ():
            if is_frozen:
                with suppress(OSError):
                    # A frozen process cannot exit, so its PID cannot have been reused.
                    os.kill(pid, signal.SIGKILL)
            else:
                procfs.send_signal(pid, signal.SIGKILL, lambda process: self.contains(process.pid))
        self.thaw()

    def thaw(self) -> None:
        """Unfreeze the cgroup, which stays frozen if a holder crashes during `kill()`."""
        if self.paths:
            write_setting(f"{self.paths[0]}/freezer.state", "THAWED")
            write_setting(f"{self.paths[0]}/cgroup.freeze", "0")

    def remove(self) -> None:
        """Remove the cgroup's directories after its processes have exited."""
        for top in self.paths:
            for path in reversed(list_subtree(top)):
                with suppress(OSError):
                    os.rmdir(path)  # noqa: PTH106

    def describe_oom(self) -> str:
        """Return a message if the OOM killer has killed a member, or "" otherwise."""
        for path in self.paths:
            events = read_text(f"{path}/memory.events") + read_text(f"{path}/memory.oom_control")
            if kill_count := parse_counter(events, "oom_kill"):
                parent = path.rpartition("/")[0]
                is_shared = parent.endswith(f"/{APPLICATIONS_CGROUP}")
                shared_limit = _read_reached_limit(parent) if is_shared else None
                return describe_oom_kill(kill_count, _read_reached_limit(path), shared_limit)
        return ""

    def _is_frozen(self) -> bool:
        primary_path = self.paths[0]
        return (
            read_text(f"{primary_path}/freezer.state").strip() == "FROZEN"
            or parse_counter(read_text(f"{primary_path}/cgroup.events"), "frozen") == 1
        )


def is_in_cgroup(membership: str, path: str) -> bool:
    """Return whether /proc/PID/cgroup content names the cgroup at `path` or a descendant.

    Only the last two components of the path are compared, because they are unique on the host.
    """
    last_components = "/".join(path.split("/")[-2:])
    return any(f"/{last_components}/" in f"{line}/" for line in membership.splitlines())


def _read_memory_limit(path: str) -> int | None:
    limit = (read_text(f"{path}/memory.max") or read_text(f"{path}/memory.limit_in_bytes")).strip()
    return int(limit) if limit.isdecimal() and int(limit) < UNLIMITED else None


def _read_reached_limit(path: str) -> int | None:
    """Return a cgroup's memory limit, or None if the cgroup has never reached it."""
    v1_failures = read_text(f"{path}/memory.memsw.failcnt") + read_text(f"{path}/memory.failcnt")
    v2_failures = parse_counter(read_text(f"{path}/memory.events.local"), "oom")
    was_reached = v2_failures or any(count != "0" for count in v1_failures.split())
    return _read_memory_limit(path) if was_reached else None


def read_free_shared_memory(pid: int) -> int | None:
    """Return the bytes that the applications can still allocate, if `pid` belongs to one of them.

    The page cache counts as free, because the kernel reclaims it.
    """
    v2, v1 = find_own_cgroups(read_text("/proc/self/mountinfo"), read_text(f"/proc/{pid}/cgroup"))
    base, separator, _ = v1.get("memory", v2 or "").partition(f"/{APPLICATIONS_CGROUP}/")
    if not separator or (limit := _read_memory_limit(base + separator)) is None:
        return None
    statistics = read_text(f"{base}{separator}memory.stat")
    names = ("total_rss", "total_shmem") if "memory" in v1 else ("anon", "shmem")
    return max(0, limit - sum(parse_counter(statistics, name) for name in names))


def list_subtree(top: str) -> list[str]:
    """Return the directories of a cgroup and all its descendants, parents first."""
    directories = [top]
    for path in directories:
        with suppress(OSError), os.scandir(path) as entries:
            directories += [entry.path for entry in entries if entry.is_dir(follow_symlinks=False)]
    return directories


def _read_numbers(path: str) -> list[int]:
    with open(path, "rb", buffering=0) as file:
        return [int(word) for word in file.readall().split()]


def read_text(path: str) -> str:
    return procfs.read_proc_file(path).decode(errors="replace")


def write_setting(path: str, content: str) -> bool:
    """Write to a cgroup file without ever creating it, and return whether the write succeeded."""
    try:
        fd = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
    except OSError:
        return False
    try:
        os.write(fd, content.encode())
    except OSError:
        return False
    finally:
        os.close(fd)
    return True
