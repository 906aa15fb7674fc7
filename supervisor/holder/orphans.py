"""Find the processes that an exited service may have left behind on a host without cgroups.

The holder is a subreaper, so the orphans of the services that it started become its children. If it
has no unexpected children, those services have no orphans.

Otherwise, /proc is scanned. Services that exit at about the same time share the results, so many
simultaneous exits cost about as much as one. This is safe because only a service's own processes
can create more of them, and a process's owner does not change in such a short time.

`process.py` verifies the candidates and signals them.
"""

from __future__ import annotations

import time
from typing import Final

from steadlib.linux import procfs

# How long a process's details are cached. The kernel takes longer than this to reuse a PID.
SEEN_S: Final = 2.0
# The maximum number of scans while processes keep forking and exiting. A service that forks faster
# needs a cgroup.
SCAN_ATTEMPTS: Final = 10


class Orphans:
    """A cache of the host's processes, indexed by start ID, session and process group.

    `own_child_pids` contains the PIDs of the holder's own children whose exit status is still
    needed.
    """

    def __init__(self) -> None:
        self.own_child_pids: set[int] = set()
        self._can_list_children = procfs.can_list_children()
        # The monotonic time of the last scan, or None if there may be new processes.
        self._scanned_at: float | None = None
        self._cache_expires_at = 0.0
        self._indexed_pids: set[int] = set()
        # PIDs by start ID, session ID and process group ID.
        self._pids_by_key: dict[str | int, set[int]] = {}

    def find_candidates(
        self, start_id: str, pid: int, exited_at: float, *, is_own_child: bool
    ) -> list[int]:
        """Return the live PIDs that the exited main process `pid` may have left behind.

        `start_id` is the unique ID that the instance's processes carry in their environment.
        `exited_at` is a monotonic time by which the main process had exited. `is_own_child` is true
        if this holder started the main process. The caller must verify each candidate.
        """
        if is_own_child and not self._has_unexpected_child():
            return []
        live_pids: set[int] = set()
        for _ in range(SCAN_ATTEMPTS):
            if self._scanned_at is None or self._scanned_at < exited_at:
                self._scan(time.monotonic())
            with_start_id = self._pids_by_key.get(start_id, set())
            # A session and a process group have the PID of their leader as their ID.
            in_session_or_group = self._pids_by_key.get(pid, set())
            candidates = with_start_id | in_session_or_group
            live_pids = {candidate for candidate in candidates if procfs.is_alive(candidate)}
            if live_pids == candidates:
                break
            # Remove the exited processes from the cached sets in place.
            with_start_id &= live_pids
            in_session_or_group &= live_pids
            self.invalidate_scan()
        return sorted(live_pids)

    def invalidate_scan(self) -> None:
        """Force a rescan, because processes that have just exited may have forked first."""
        self._scanned_at = None

    def _has_unexpected_child(self) -> bool:
        """Return whether the holder has a live child that it did not start.

        Also return True if the kernel does not support listing a process's children.
        """
        if not self._can_list_children:
            return True
        unexpected = set(procfs.list_own_children()) - self.own_child_pids
        if not unexpected:
            return False
        if any(map(procfs.is_alive, unexpected)):
            return True
        # A child that has exited since it was listed has passed its own children to the holder.
        return bool(set(procfs.list_own_children()) - self.own_child_pids - unexpected)

    def _scan(self, now: float) -> None:
        self._scanned_at = now
        if now >= self._cache_expires_at:
            self._cache_expires_at = now + SEEN_S
            self._indexed_pids, self._pids_by_key = set(), {}
        # A listed process can fork and exit before it is read, so list again until nothing is new.
        visited = set(self._indexed_pids)
        for _ in range(SCAN_ATTEMPTS):
            new_pids = set(procfs.iter_pids()) - visited
            if not new_pids:
                break
            visited |= new_pids
            self._indexed_pids.update(filter(self._index_process, new_pids))

    def _index_process(self, pid: int) -> bool:
        """Add a process to the index.

        Return whether the result may be cached. It may not if the environment is still empty
        because the process is in the middle of an exec.
        """
        process = procfs.read_stat(pid)
        # Kernel threads have no session.
        if process is None or process.is_dead or not process.session:
            return True
        environment = procfs.read_environment(pid)
        keys: list[str | int] = [
            process.pgrp,
            process.session,
            *procfs.parse_start_ids(environment),
        ]
        for key in keys:
            self._pids_by_key.setdefault(key, set()).add(pid)
        return bool(environment)
