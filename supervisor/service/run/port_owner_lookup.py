"""Search /proc for the process that responded to a probe on a local port.

lifecycle/port_owner.py interprets the result. A start ID identifies one start of a service's
process, and the children of that process inherit it through their environment.

Once a socket has been found, it is rechecked through its file descriptor with a single system call.
This keeps health checks cheap on hosts with many services. A full search runs in a thread, and an
unsuccessful search is not repeated for every probe.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from itertools import chain
from typing import Final

from msgspec import Struct

from steadlib.linux import procfs
from steadlib.linux.listeners import Listener, read_listeners
from supervisor.base import clock
from supervisor.gossip.messages import Address
from supervisor.holder.processtree import iter_instance_pids
from supervisor.model.lifecycle.port_owner import (
    ListeningProcess,
    Owner,
    classify_owner,
    describe_port_conflict,
    find_accepting_sockets,
)

# The number of concurrent searches. With thousands of processes, a search takes one second of CPU
# time, and it can block on a hung process.
THREADS: Final = 2
SEARCH_S: Final = 5.0  # The timeout of a search, after which the owner is considered unknown.
# The delay before a search is repeated, as a multiple of its duration. This limits the cost to 5%
# of a CPU core.
COOLDOWN_FACTOR: Final = 20.0
ANY_HOST: Final = ""  # In an address, this selects all TCP and UDP sockets with the port.


class FoundOwner(Struct, frozen=True):
    """The result of a search for the owner of a port.

    If another process owns the port, `reason` describes it for the user. If the service owns it,
    `socket` holds the path and the link target of the file descriptor in /proc.
    """

    owner: Owner
    reason: str = ""
    socket: tuple[str, str] | None = None


class PortOwnerLookup:
    """A cached lookup of the process that responds to one service's probes."""

    def __init__(self) -> None:
        self._start_id = ""
        # The result of the last search at each address, and the time at which it expires.
        self._cached: dict[Address, tuple[FoundOwner, float]] = {}

    async def look_up(
        self,
        server: Address,
        pid: int,
        start_id: str,
        *,
        service_pids: Iterable[int],
        has_min_uptime: bool,
    ) -> FoundOwner:
        """Return the owner of the socket that responded at `server`.

        `service_pids` holds the main PIDs of the other services. `has_min_uptime` is true if the
        process has been running for a while.
        """
        if start_id != self._start_id:
            self._start_id, self._cached = start_id, {}
        cached = self._cached  # Another start may replace it during the search.
        if server in cached:
            cached_result, expires_at = cached[server]
            if self._is_still_valid(cached_result, expires_at):
                return cached_result
        other_pids = frozenset(service_pids) - {pid}
        started_at = clock.now()
        try:
            async with asyncio.timeout(SEARCH_S):
                result = await asyncio.get_running_loop().run_in_executor(
                    _get_executor(), search, server, pid, start_id, other_pids
                )
        except TimeoutError:
            result = FoundOwner(Owner.UNKNOWN)
        now = clock.now()
        if result.owner is Owner.UNKNOWN and has_min_uptime:
            # The process has finished starting, so repeating the search would give the same result.
            expires_at = float("inf")
        else:
            expires_at = now + (now - started_at) * COOLDOWN_FACTOR
        cached[server] = result, expires_at
        return result

    def _is_still_valid(self, result: FoundOwner, expires_at: float) -> bool:
        if result.socket is None:
            return clock.now() < expires_at
        path, target = result.socket
        with suppress(OSError):
            return os.readlink(path) == target  # noqa: PTH115  The target is not a path.
        return False


@cache
def _get_executor() -> ThreadPoolExecutor:
    """Return a dedicated thread pool, so that a hung search cannot block disk I/O or DNS."""
    return ThreadPoolExecutor(THREADS, thread_name_prefix="port owner")


def search(server: Address, pid: int, start_id: str, service_pids: frozenset[int]) -> FoundOwner:
    """Find the owner of the sockets that listen at `server`. Run this in a thread."""
    host, port = server
    sockets = _find_sockets(host, port)
    main_process = procfs.read_stat(pid)
    if not sockets or main_process is None:
        return FoundOwner(Owner.UNKNOWN)
    own_pids = set()
    for own_pid in iter_instance_pids(pid, start_id):
        if (socket := _find_descriptor(own_pid, sockets)) is not None:
            return FoundOwner(Owner.SERVICE, socket=socket)
        own_pids.add(own_pid)
    # Check the other services first, since they are the most likely owners.
    other_pids = (
        other for other in chain(service_pids, procfs.iter_pids()) if other not in own_pids
    )
    other_owner = _find_port_user(other_pids, sockets, service_pids)
    ownership = classify_owner(
        is_own_socket=False, other_process=other_owner, service_start_ticks=main_process.start_time
    )
    return FoundOwner(
        ownership, describe_port_conflict(port, other_owner) if ownership is Owner.OTHER else ""
    )


def describe_listener(host: str, port: int) -> str:
    """Describe the process that listens at an address, or return "" if there is none.

    Call this in a thread, after all of the service's processes have exited.
    """
    sockets = _find_sockets(host, port)
    if not sockets:
        return ""
    return describe_port_conflict(port, _find_port_user(procfs.iter_pids(), sockets, frozenset()))


def _find_port_user(
    pids: Iterable[int], sockets: set[str], service_pids: frozenset[int]
) -> ListeningProcess | None:
    """Return the first of the processes that has one of the sockets open."""
    for pid in pids:
        if port_user := _inspect_port_user(pid, sockets, service_pids):
            return port_user
    return None


def is_free(port: int) -> bool:
    """Return whether no process on this host is listening on the port."""
    return not find_listeners(port)


def is_open(port: int) -> bool:
    """Return whether any process has the port open for TCP or UDP. Run this in a thread."""
    return bool(find_listeners(port) or find_listeners(port, "udp"))


def _find_sockets(host: str, port: int) -> set[str]:
    """Return the sockets that listen at an address, as /proc shows their descriptors."""
    listeners = find_listeners(port)
    if host == ANY_HOST:
        listeners += find_listeners(port, "udp")
        inodes = frozenset(listener.inode for listener in listeners)
    else:
        inodes = find_accepting_sockets(listeners, host)
    return {f"socket:[{inode}]" for inode in inodes}


def find_listeners(port: int, protocol: str = "tcp") -> list[Listener]:
    return [listener for listener in read_listeners(protocol) if listener.port == port]


def find_own_listeners(port: int, pid: int, start_id: str) -> list[Listener]:
    """Return the TCP sockets on which an instance listens at a port. Run this in a thread."""
    by_target = {f"socket:[{listener.inode}]": listener for listener in find_listeners(port)}
    unclaimed = set(by_target)
    for own_pid in iter_instance_pids(pid, start_id):
        with suppress(OSError):
            unclaimed.difference_update(target for target, _ in procfs.iter_sockets(own_pid))
        if not unclaimed:
            break
    return [listener for target, listener in by_target.items() if target not in unclaimed]


def _find_descriptor(pid: int, sockets: set[str]) -> tuple[str, str] | None:
    """Return the (path, target) of the process's descriptor for one of the sockets."""
    with suppress(OSError):
        for target, fd in procfs.iter_sockets(pid):
            if target in sockets:
                return f"/proc/{pid}/fd/{fd}", target
    return None


def _inspect_port_user(
    pid: int, sockets: set[str], service_pids: frozenset[int]
) -> ListeningProcess | None:
    """Return the details of a process if it has one of the sockets open, or None."""
    if _find_descriptor(pid, sockets) is None or (process_stat := procfs.read_stat(pid)) is None:
        return None
    start_id_variables = [
        variable
        for variable in procfs.read_proc_file(f"/proc/{pid}/environ").split(b"\0")
        if variable.startswith(f"{procfs.START_ID_VARIABLE}=".encode())
    ]
    # Hooks and their children inherit the supervisor's start ID, which identifies no service.
    supervisor_start_id = os.environ.get(procfs.START_ID_VARIABLE, "")
    supervisor_variable = f"{procfs.START_ID_VARIABLE}={supervisor_start_id}".encode()
    name = procfs.read_proc_file(f"/proc/{pid}/comm").decode(errors="replace").strip()
    has_service_start_id = any(entry != supervisor_variable for entry in start_id_variables)
    related_pids = {pid, process_stat.pgrp, process_stat.session}
    is_service = has_service_start_id or not service_pids.isdisjoint(related_pids)
    return ListeningProcess(
        pid=pid, name=name, start_ticks=process_stat.start_time, is_other_service=is_service
    )
