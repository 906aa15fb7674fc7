"""Check on which addresses the services listen. Their own probes connect over loopback."""

from __future__ import annotations

import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

from steadlib.http.loopback import is_loopback, is_wildcard
from supervisor.features.fleet.core.outcome import Finding, Kind
from supervisor.gossip.discovery.names import normalize_ip
from supervisor.holder import sock_diag
from supervisor.model.groups.web_table import choose_web_port
from supervisor.model.settings import format_listen_address
from supervisor.model.template_rendering.disclosure import parse_port
from supervisor.service.instance import Service

type Listeners = Mapping[int, Sequence[str]]  # The addresses of the listening TCP sockets, by port.

LISTEN_EVERYWHERE: Final = "let it listen on all addresses, such as 0.0.0.0"


def read_listeners() -> Listeners:
    """Return the host's listeners, or nothing if the kernel does not tell."""
    addresses: dict[int, list[str]] = {}
    with suppress(OSError):
        for listener in sock_diag.iter_sockets(socket.IPPROTO_TCP, sock_diag.LISTENING):
            addresses.setdefault(listener.port, []).append(normalize_ip(listener.address))
    return addresses


def is_private(port: int, listeners: Listeners) -> bool:
    """Return whether a port is open, but only on loopback."""
    return port in listeners and all(map(is_loopback, listeners[port]))


def is_idle(port: int, listeners: Listeners) -> bool:
    """Return whether it is known that nothing accepts TCP connections at a port."""
    return bool(listeners) and port not in listeners


def list_idle_ports(services: Iterable[Service], listeners: Listeners) -> tuple[int, ...]:
    """Return the exported ports that serving services use only for UDP, or have turned off."""
    members = (service.published.last_member for service in services)
    exported = {
        parse_port(value)
        for member in members
        if member is not None and member.serving
        for value in member.exports.values()
    }
    return tuple(sorted(port for port in exported if port and is_idle(port, listeners)))


def check_addresses(service: Service, listeners: Listeners) -> Iterator[Finding]:
    """Yield the ports that the local reverse proxy, or the clients in `publish`, cannot use."""
    member = service.published.last_member
    assert member is not None
    main_port = choose_web_port(member.exports)
    addresses = listeners.get(main_port, ())
    is_local = any(is_wildcard(address) or is_loopback(address) for address in addresses)
    if member.web is not None and addresses and not is_local:
        address = format_listen_address((addresses[0], main_port))
        text = f"it listens only on {address}, but the reverse proxy connects to 127.0.0.1"
        yield Finding(Kind.FAILED, text, "", LISTEN_EVERYWHERE)
    networks = (item for item in service.spec.publish if not item.is_group)
    outside = (item for item in networks if not is_loopback(item.source.partition("/")[0]))
    for port in sorted({item.port or main_port for item in outside}):
        if is_private(port, listeners):
            address = format_listen_address((listeners[port][0], port))
            text = f"it listens only on {address}, so the clients in publish cannot connect"
            yield Finding(Kind.FAILED, text, "", LISTEN_EVERYWHERE)
