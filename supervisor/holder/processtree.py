"""List a service instance's processes from its main PID and start ID, without asking the holder.

The holder gives each instance a unique start ID, which the instance's processes inherit in their
environment.

If the instance has a cgroup, its processes are the cgroup's members. Otherwise, they are the main
process, its descendants, and every process that is in its session or has its start ID in the
environment. A process that has shed all of these links is not found. Processes that the caller is
not permitted to inspect are omitted.

A PID is only known to be valid at the moment it is read. The caller must know that the main PID is
still valid, which it is until the holder reports the exit. To send signals, use `process.py`.
"""

from __future__ import annotations

from collections.abc import Iterator

from steadlib.linux import procfs
from supervisor.holder.cgroup import ControlGroup, find_own_cgroups, read_text


def iter_instance_pids(pid: int, start_id: str) -> Iterator[int]:
    """Yield the PID of each live process of a service instance, main process first.

    Without a cgroup, the final results require a scan of /proc, which takes about 50 µs per process
    on the host. Callers that stop early avoid the scan. This function blocks, so call it in a
    thread instead of on an event loop.
    """
    main = procfs.read_stat(pid)
    if main is None or main.is_dead:
        return
    yield pid
    members = find_instance_cgroup(pid, start_id).pids()
    if members is not None:
        yield from (member for member in members if member != pid and procfs.is_alive(member))
        return
    # There is no cgroup. Walk the descendants first, because that is cheaper than scanning /proc.
    seen = {pid}
    pending = procfs.list_children(pid)
    while pending:
        child = pending.pop()
        if child not in seen and procfs.is_alive(child):
            seen.add(child)
            pending += procfs.list_children(child)
            yield child
    for other_pid in procfs.iter_pids():
        if other_pid in seen:
            continue
        process = procfs.read_stat(other_pid)
        if process is None or process.is_dead or process.start_time < main.start_time:
            continue
        if pid in (process.pgrp, process.session) or procfs.has_start_id(other_pid, start_id):
            yield other_pid


def get_cgroup_name(service: str, start_id: str) -> str:
    """Return the directory name of a service instance's cgroup."""
    return f"{service}{_format_cgroup_suffix(start_id)}"


def _format_cgroup_suffix(start_id: str) -> str:
    return f".{start_id[:12]}"


def find_instance_cgroup(pid: int, start_id: str) -> ControlGroup:
    """Return a service instance's cgroup, even if the process has moved to a nested cgroup.

    If the instance has no cgroup, the result has no paths.
    """
    v2, v1 = find_own_cgroups(read_text("/proc/self/mountinfo"), read_text(f"/proc/{pid}/cgroup"))
    for directory in filter(None, (*v1.values(), v2)):
        parts = directory.split("/")
        for index, part in enumerate(parts):
            if part.endswith(_format_cgroup_suffix(start_id)):
                return ControlGroup(["/".join(parts[: index + 1])])
    return ControlGroup([])
