"""Decide whether the response to a probe of a local port came from the service.

- The response counts if one of the service's processes owns the socket that the kernel would
  choose. The kernel prefers the most specific address, and IPv4 over IPv6.
- A response from any other process does not count.
- The owner is unknown if the kernel's tables are unreadable, a port forwarder such as Docker's
  responds, or a helper process has left the service's session. The response then counts once the
  process has been running for a short time, because a port conflict makes most programs exit
  sooner.

port_owner_lookup.py reads the kernel's tables.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import StrEnum
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Final

from msgspec import Struct

from steadlib.linux.listeners import Listener

# The port forwarders of container runtimes.
FORWARDERS: Final = frozenset(
    {"docker-proxy", "rootlessport", "rootlesskit", "slirp4netns", "pasta", "passt", "gvproxy"}
)


class Owner(StrEnum):
    """The owner of the socket that responded to a probe."""

    SERVICE = "service"
    OTHER = "other"
    UNKNOWN = "unknown"


class ListeningProcess(Struct, frozen=True, kw_only=True):
    """A process that owns a listening socket.

    `start_ticks` is its start time in clock ticks, as in /proc/PID/stat. `is_other_service` is true
    if the process belongs to another service.
    """

    pid: int
    name: str
    start_ticks: int
    is_other_service: bool = False


def normalize_address(address: IPv4Address | IPv6Address) -> str:
    """Return an address in canonical form, converting IPv4-mapped addresses to IPv4."""
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
    return str(mapped or address)


def find_accepting_sockets(listeners: Iterable[Listener], host: str) -> frozenset[int]:
    """Return the inodes of the sockets that would accept a connection to `host`.

    There are several if the sockets share the port with SO_REUSEPORT.
    """
    target = normalize_address(ip_address(host))
    # The addresses are in the kernel's order of preference. They are only compared, never bound.
    order = (target, "0.0.0.0", "::") if ":" not in target else (target, "::")  # noqa: S104
    listening = list(listeners)
    for address in order:
        if inodes := frozenset(
            listener.inode
            for listener in listening
            if normalize_address(ip_address(listener.host)) == address
        ):
            return inodes
    return frozenset()


def classify_owner(
    *, is_own_socket: bool, other_process: ListeningProcess | None, service_start_ticks: int
) -> Owner:
    """Determine who owns the socket that responded.

    `is_own_socket` is true if one of the service's processes has the socket. `other_process` is
    another process that has it, if one was found. `service_start_ticks` is the start time of the
    service's process, in clock ticks.
    """
    if is_own_socket:
        return Owner.SERVICE
    if other_process is None or other_process.name in FORWARDERS:
        return Owner.UNKNOWN
    # An older process cannot be a helper that the service has started.
    if other_process.is_other_service or other_process.start_ticks < service_start_ticks:
        return Owner.OTHER
    return Owner.UNKNOWN


def describe_port_conflict(port: int, other_process: ListeningProcess | None) -> str:
    """Return a message saying that another process is using the port."""
    name = f" ({other_process.name}, pid {other_process.pid})" if other_process is not None else ""
    return f"port {port} is in use by another process{name}"


def seconds_until_trusted(socket_owner: Owner, *, up_s: float, settle_s: float) -> float:
    """Return the seconds until a successful probe counts, or 0 if it counts now."""
    return 0.0 if socket_owner is Owner.SERVICE else max(0.0, settle_s - up_s)
