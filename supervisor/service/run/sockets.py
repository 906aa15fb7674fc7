"""Manage the listening sockets that Stead provides to a service.

This module opens the sockets, and the holder keeps them. During an update, the old and the new
instance share the ports. A port is opened only once and stays open while no process is running, so
connections queue up in the meantime.

The functions take the path of the holder's socket, and `holder_name`, the name under which the
holder tracks an instance.

All functions here block and must run in a thread.
"""

from __future__ import annotations

import errno
import socket
import struct
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Final

from hart.runtime.listen import UDP_PREFIX, parse_listen_address
from steadlib.errors import ConflictError, ServiceError, SteadError
from supervisor.holder.client import holder_sockets
from supervisor.service.run import reuseport_filter
from supervisor.service.run.reuseport_filter import JUMP_EQUAL, LOAD_BYTE, RETURN, attach_filter

LISTEN_BACKLOG: Final = 4096  # The listen backlog. The kernel also caps it at net.core.somaxconn.
# The maximum UDP buffer size in bytes. QUIC needs more than the kernel grants an unprivileged
# program.
DATAGRAM_BUFFER: Final = 8 << 20
SO_SNDBUFFORCE, SO_RCVBUFFORCE = 32, 33
HANDSHAKE_S: Final = 0.5  # The time that handshakes in progress get to finish.
QUEUE_POLLS, QUEUE_POLL_S = 30, 0.1  # The limit for a server that does not accept its queue.
SO_ATTACH_FILTER: Final = 26
AND: Final = 0x54  # An opcode of classic BPF.
TCP_FLAGS_OFFSET, SYN, ACK = 13, 0x02, 0x10
DROP_SYN_FILTER: Final = (
    (LOAD_BYTE, 0, 0, TCP_FLAGS_OFFSET),
    (AND, 0, 0, SYN | ACK),
    (JUMP_EQUAL, 0, 1, SYN),
    (RETURN, 0, 0, 0),
    (RETURN, 0, 0, 0xFFFF_FFFF),
)
# For a listening socket, `tcpi_unacked` in `struct tcp_info` is the length of the accept queue.
QUEUE_LENGTH: Final = struct.Struct("24xI")


def provide_sockets(
    holder_socket: Path, holder_name: str, addresses: Sequence[str], *, beside: str = ""
) -> None:
    """Open sockets and give them to the holder for the next process named `holder_name`.

    `beside` names another instance that listens on the same addresses and keeps receiving the
    connections.

    Raise ConflictError if another program occupies a port. Raise ServiceError for other failures,
    including when the other instance has bound a port exclusively.
    """
    if duplicates := [address for address, count in Counter(addresses).items() if count > 1]:
        raise ConflictError(
            f"service {holder_name}",
            f"the configuration assigns {duplicates[0]} to two of the service's ports",
        )
    with (
        _borrow_sockets(holder_socket, beside) as other_sockets,
        _borrow_sockets(holder_socket, holder_name) as existing,
    ):
        if [*existing] == [*addresses] and not beside:
            return  # The holder already has exactly these sockets.
        if beside:
            reuseport_filter.route_connections(
                other_sockets.values(), reuseport_filter.OLD_INSTANCE
            )
        opened: dict[str, socket.socket] = {}
        with _closing(opened):
            for endpoint in addresses:
                try:
                    if beside or endpoint not in existing:
                        is_exclusive = endpoint not in other_sockets
                        opened[endpoint] = _open(holder_name, endpoint, exclusive=is_exclusive)
                    else:
                        # Remove the reused socket from `existing`, so that it is closed only once.
                        opened[endpoint] = existing.pop(endpoint)
                except ConflictError:
                    if _parse_port(endpoint) in map(_parse_port, other_sockets):
                        raise ServiceError(
                            holder_name,
                            "the running instance has bound port "
                            f"{parse_listen_address(endpoint)[1]} exclusively",
                        ) from None
                    raise
            holder_sockets.store_sockets(holder_socket, holder_name, opened)


def prepare_port_sharing(holder_socket: Path, holder_name: str) -> None:
    """Keep connections going to an instance when a new one opens the same ports.

    This is for instances that open their own ports. Raise ServiceError if the ports cannot be
    shared.
    """
    with _borrow_sockets(holder_socket, holder_name) as opened:
        shared = _select_shareable(holder_name, opened)
        try:
            reuseport_filter.route_connections(shared.values(), reuseport_filter.OLD_INSTANCE)
        except OSError as error:
            raise ServiceError(
                holder_name, f"cannot route connections between instances: {error.strerror}"
            ) from error


def can_share(holder_socket: Path, holder_name: str) -> bool:
    """Return whether a new instance could share this one's ports, without side effects."""
    try:
        with _borrow_sockets(holder_socket, holder_name) as opened:
            _select_shareable(holder_name, opened)
    except SteadError:
        return False
    return True


def _select_shareable(
    holder_name: str, opened: Mapping[str, socket.socket]
) -> dict[str, socket.socket]:
    """Return the sockets that use SO_REUSEPORT.

    Raise ServiceError if probes could not reach a new instance on one of their ports.
    """
    shared = {address: listener for address, listener in opened.items() if _is_shared(listener)}
    ports = {
        listener.getsockname()[1]
        for address, listener in shared.items()
        if reuseport_filter.can_route_probes(address)
    }
    unreachable_addresses = [
        address for address, listener in shared.items() if listener.getsockname()[1] not in ports
    ]
    if unreachable_addresses:
        raise ServiceError(
            holder_name, f"{', '.join(unreachable_addresses)} cannot be shared between instances"
        )
    return shared


def has_opened_port(holder_socket: Path, holder_name: str, old_name: str) -> bool:
    """Return True if the new instance has opened a port or the old one has none either.

    Raise ServiceError if the holder cannot be queried.
    """
    with (
        _borrow_sockets(holder_socket, holder_name) as opened,
        _borrow_sockets(holder_socket, old_name) as old_sockets,
    ):
        return bool(opened) or not old_sockets


def has_changed_address(holder_socket: Path, holder_name: str, old_name: str) -> bool:
    """Return whether the new instance has opened a port of the old one on another address.

    Raise ServiceError if the holder cannot be queried.
    """
    with (
        _borrow_sockets(holder_socket, holder_name) as opened,
        _borrow_sockets(holder_socket, old_name) as old_sockets,
    ):
        new_ports = {address.rpartition(":")[2] for address in opened.keys() - old_sockets.keys()}
        return any(item.rpartition(":")[2] in new_ports for item in old_sockets.keys() - opened)


def route_connections(holder_socket: Path, holder_name: str, socket_index: int) -> None:
    """Route new connections to the old (0) or the new (1) instance, using reuseport_filter.py.

    `holder_name` may be the name of either instance.
    """
    with _borrow_sockets(holder_socket, holder_name) as sockets:
        reuseport_filter.route_connections(filter(_is_shared, sockets.values()), socket_index)


def reset_routing(holder_socket: Path, holder_name: str) -> None:
    """Route all connections to the only remaining instance, across all its sockets.

    Raise ServiceError if the holder cannot be queried, or OSError if there is no filter to reset.
    """
    opened = holder_sockets.fetch_sockets(holder_socket, holder_name)
    with _closing({f"{number}": sock for number, (_, sock) in enumerate(opened)}):
        addresses = Counter(address for address, _ in opened)
        for address, listener in opened:
            if not _is_shared(listener):
                continue
            if addresses[address] > 1:  # The instance has several sockets that must share the load.
                reuseport_filter.detach_filter([listener])
            else:
                reuseport_filter.route_connections([listener], socket_index=0)


def close(holder_socket: Path, holder_name: str) -> None:
    """Close the sockets that the holder keeps under the given name."""
    with suppress(SteadError):  # If the holder has exited, its sockets are gone too.
        holder_sockets.store_sockets(holder_socket, holder_name, {})


def refuse_connections(holder_socket: Path, holder_name: str) -> None:
    """Refuse new connections to a running instance, which keeps the ones that it has.

    The sockets cannot be used again. Raise ServiceError or OSError on failure.
    """
    with _borrow_sockets(holder_socket, holder_name) as opened:
        close(holder_socket, holder_name)
        stop_listening(opened.values())


def _parse_port(address: str) -> tuple[bool, int]:
    """Return whether an address is for UDP, and its port number."""
    return address.startswith(UDP_PREFIX), parse_listen_address(address)[1]


def _is_shared(listener: socket.socket) -> bool:
    """Return whether a socket uses SO_REUSEPORT.

    A port assigned by the kernel is not shared, because it differs for each instance.
    """
    return listener.getsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT) != 0


def _open(service: str, address: str, *, exclusive: bool) -> socket.socket:
    """Open a shareable listening socket.

    If `exclusive` is true, fail if any other socket listens there, even one that uses SO_REUSEPORT.
    """
    host, port = parse_listen_address(address)
    dual_stack = not host and socket.has_dualstack_ipv6()
    udp = address.startswith(UDP_PREFIX)
    family = socket.AF_INET6 if dual_stack or ":" in host else socket.AF_INET
    try:
        if exclusive:
            # A bind without SO_REUSEPORT fails if the port is in use at all.
            _bind((host, port), family, udp=udp, dual_stack=dual_stack, shared=False).close()
        return _bind((host, port), family, udp=udp, dual_stack=dual_stack, shared=True)
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            protocol = "UDP " if udp else ""
            raise ConflictError(
                f"service {service}",
                f"{protocol}port {port} is in use by another process",
                port=str(port),
            ) from None
        raise ServiceError(
            f"service {service}", f"cannot listen on {address}: {error.strerror}"
        ) from error


def _bind(
    address: tuple[str, int],
    family: socket.AddressFamily,
    *,
    udp: bool,
    dual_stack: bool,
    shared: bool,
) -> socket.socket:
    """Create and bind a socket, or raise OSError. `dual_stack` enables dual-stack mode."""
    if not udp:
        listener = socket.create_server(
            address,
            family=family,
            backlog=LISTEN_BACKLOG,
            reuse_port=shared,
            dualstack_ipv6=dual_stack,
        )
        # Accepted connections inherit this option, which not every program sets itself.
        listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return listener
    with ExitStack() as cleanup:
        listener = cleanup.enter_context(socket.socket(family, socket.SOCK_DGRAM))
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, shared)
        if family == socket.AF_INET6:
            listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, not dual_stack)
        for option in (SO_RCVBUFFORCE, SO_SNDBUFFORCE):
            with suppress(PermissionError):
                listener.setsockopt(socket.SOL_SOCKET, option, DATAGRAM_BUFFER)
        listener.bind(address)
        cleanup.pop_all()
    return listener


@contextmanager
def _borrow_sockets(holder_socket: Path, holder_name: str) -> Iterator[dict[str, socket.socket]]:
    sockets = (
        holder_sockets.fetch_sockets_by_address(holder_socket, holder_name) if holder_name else {}
    )
    with _closing(sockets):
        yield sockets


@contextmanager
def _closing(sockets: Mapping[str, socket.socket]) -> Iterator[None]:
    try:
        yield
    finally:
        for listener in [*sockets.values()]:
            with closing(listener):
                pass


def stop_listening(sockets: Iterable[socket.socket]) -> None:
    """Refuse new TCP connections. The server's next `accept` fails. Raise OSError on failure.

    Closing a listening socket resets the connections that wait in its queue, and it has no effect
    while another process has the socket open. This function therefore first drops new SYN packets,
    so that the queue empties. Then it shuts the socket down for all processes. A client whose SYN
    was dropped sends it again after one second, is refused, and can try another host.
    """
    listeners = [
        sock for sock in sockets if sock.getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN)
    ]
    for listener in listeners:
        attach_filter(listener, SO_ATTACH_FILTER, DROP_SYN_FILTER)
    time.sleep(HANDSHAKE_S)
    for _ in range(QUEUE_POLLS):
        if not any(map(_count_queued_connections, listeners)):
            break
        time.sleep(QUEUE_POLL_S)
    for listener in listeners:
        listener.shutdown(socket.SHUT_RD)


def _count_queued_connections(listener: socket.socket) -> int:
    info = listener.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, QUEUE_LENGTH.size)
    return int(QUEUE_LENGTH.unpack(info)[0])
