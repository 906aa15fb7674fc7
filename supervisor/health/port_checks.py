"""Check on which addresses the services listen. Their own probes connect over loopback.

A service can therefore pass its health check, although its clients cannot connect. A port is
*exported* if binds receive it, and *published* if the spec's `publish` opens it to other networks.
"""

from __future__ import annotations

import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_address
from typing import Final

from msgspec import Struct

from steadlib.http.loopback import is_loopback, is_wildcard
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.gossip.discovery.names import normalize_ip
from supervisor.holder import sock_diag
from supervisor.model.addresses import Network
from supervisor.model.groups.web_table import choose_web_port
from supervisor.model.listening import (
    LISTEN_EVERYWHERE,
    is_loopback_only,
    list_published_ports,
)
from supervisor.model.settings import format_listen_address
from supervisor.model.template_rendering.disclosure import parse_port
from supervisor.ring.netlink import read_network
from supervisor.service.instance import Service

ADDRESSES_MAX: Final = 8  # They share one fact with the findings.


class Listeners(Struct, frozen=True, kw_only=True):
    """The addresses of a host's listening TCP sockets by port, and its open UDP ports.

    Both are empty if the kernel does not tell. `addresses` are those of the host's interfaces.
    """

    tcp: Mapping[int, Sequence[str]] = {}
    udp: frozenset[int] = frozenset()
    addresses: tuple[str, ...] = ()

    def is_private(self, port: int) -> bool:
        """Return whether a port is open, but only on loopback."""
        return is_loopback_only(self.tcp.get(port, ()))


def read_listeners() -> Listeners:
    addresses: dict[int, list[str]] = {}
    try:
        for listener in sock_diag.iter_sockets(socket.IPPROTO_TCP, sock_diag.LISTENING):
            addresses.setdefault(listener.port, []).append(normalize_ip(listener.address))
        udp_sockets = sock_diag.iter_sockets(socket.IPPROTO_UDP, sock_diag.UNCONNECTED)
        udp_ports = frozenset(item.port for item in udp_sockets)
    except OSError:
        addresses, udp_ports = {}, frozenset()
    return Listeners(tcp=addresses, udp=udp_ports, addresses=list_addresses(read_network()))


def list_addresses(network: Network) -> tuple[str, ...]:
    """Return the addresses of a host to which DNS can point, starting with the public ones."""
    stable = {ip_address(item.host) for item in network.assigned if item.is_stable}
    usable = (item for item in stable if not (item.is_loopback or item.is_link_local))
    ordered = sorted(usable, key=lambda item: (not item.is_global, str(item)))
    return tuple(map(str, ordered[:ADDRESSES_MAX]))


def list_idle_ports(services: Iterable[Service], listeners: Listeners) -> tuple[int, ...]:
    """Return the ports of the serving services at which no client should expect TCP.

    Such a port is used only for UDP, or belongs to a feature that is turned off. The main port and
    the published ones are never optional, except on a member that waits to become the leader.
    """
    idle: set[int] = set()
    for service in services:
        member = service.published.last_member
        if member is None or not member.serving or not listeners.tcp:
            continue
        needed = {choose_web_port(member.exports), *(item.port for item in service.spec.publish)}
        exported = set(filter(None, map(parse_port, member.exports.values())))
        optional = exported | needed if service.is_standby else exported - needed
        idle |= (optional | (needed & listeners.udp)) - listeners.tcp.keys()
    return tuple(sorted(idle - {0}))


def check_addresses(service: Service, listeners: Listeners) -> Iterator[Finding]:
    """Yield the ports that the local reverse proxy, or the clients in `publish`, cannot use."""
    member = service.published.last_member
    assert member is not None
    main_port = choose_web_port(member.exports)
    addresses = listeners.tcp.get(main_port, ())
    is_local = any(is_wildcard(address) or is_loopback(address) for address in addresses)
    if member.web is not None and addresses and not is_local:
        address = format_listen_address((addresses[0], main_port))
        text = f"it listens only on {address}, but the reverse proxy connects to 127.0.0.1"
        yield Finding(Kind.FAILED, text, "", LISTEN_EVERYWHERE)
    for port in sorted(list_published_ports(service.spec, main_port)):
        if listeners.is_private(port):
            address = format_listen_address((listeners.tcp[port][0], port))
            text = f"it listens only on {address}, so the clients in publish cannot connect"
            yield Finding(Kind.FAILED, text, "", LISTEN_EVERYWHERE)
