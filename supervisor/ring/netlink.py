"""Query the kernel for this host's addresses and default routes through rtnetlink(7).

This module sends no packets.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from typing import Final

from steadlib.linux.netlink import DUMP, REQUEST, pack_attributes, parse_attributes, query_kernel
from supervisor.model.addresses import InterfaceAddress, Network
from supervisor.model.private_network import INTERFACE

# Destinations for looking up the default route. They are reserved for documentation, so no host has
# them.
_PROBE_DESTINATIONS: Final = {socket.AF_INET: "192.0.2.1", socket.AF_INET6: "2001:db8::1"}
_ADDRESS = struct.Struct("=BBBBI")  # Family, prefix length, flags, scope and interface.
# Family, destination length, source length, TOS, table, protocol, scope, type and flags.
ROUTE = struct.Struct("=BBBBBBBBI")
_NUMBER = struct.Struct("=I")

# Message types (RTM_*).
_GET_ADDRESSES = 22
_NEW_ADDRESS = 20
GET_ROUTE = 26
NEW_ROUTE = 24
# Attribute types of addresses and routes.
_IFA_ADDRESS = 1
_IFA_LOCAL = 2
_IFA_LABEL = 3
_IFA_FLAGS = 8
RTA_DST = 1
_RTA_OIF = 4
_RTA_PREFSRC = 7
# Address flags (IFA_F_*).
_TEMPORARY = 0x01
_DEPRECATED = 0x20
_UNUSABLE = 0x08 | 0x40  # Duplicate address detection has failed or is still running.

_DISCARD_PORT = 9


def read_network() -> Network:
    """Return the host's current interface addresses and default source addresses."""
    try:
        return _read_network()
    except OSError, struct.error:
        # Some sandboxes lack netlink. Connecting a UDP socket reveals the source address without
        # sending a packet.
        sources = tuple(
            InterfaceAddress(host)
            for host in map(_probe_source_address, _PROBE_DESTINATIONS)
            if host
        )
        return Network(sources, sources)


def _probe_source_address(family: socket.AddressFamily) -> str:
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((_PROBE_DESTINATIONS[family], _DISCARD_PORT))
            host: str = probe.getsockname()[0]
    except OSError:
        return ""
    return host


def _read_network() -> Network:
    assigned = tuple(_list_addresses())
    sources = []
    for family in _PROBE_DESTINATIONS:
        if (source := _find_default_source(family)) is not None:
            host, interface = source
            sources.append(
                next(
                    (address for address in assigned if address.host == host),
                    InterfaceAddress(host, interface=interface),
                )
            )
    return Network(assigned, tuple(sources))


def _list_addresses() -> Iterator[InterfaceAddress]:
    for kind, body in query_kernel(
        _GET_ADDRESSES, REQUEST | DUMP, _ADDRESS.pack(socket.AF_UNSPEC, 0, 0, 0, 0)
    ):
        if kind == _NEW_ADDRESS:
            family, _, flags, _, interface = _ADDRESS.unpack_from(body)
            attributes = parse_attributes(body[_ADDRESS.size :])
            raw = attributes.get(_IFA_LOCAL) or attributes.get(_IFA_ADDRESS)
            if _IFA_FLAGS in attributes:
                (flags,) = _NUMBER.unpack(attributes[_IFA_FLAGS])
            if attributes.get(_IFA_LABEL) == f"{INTERFACE}\0".encode():
                continue  # Gossip stays outside the tunnel.
            if raw and family in _PROBE_DESTINATIONS and not flags & _UNUSABLE:
                yield InterfaceAddress(
                    socket.inet_ntop(family, raw),
                    interface=interface,
                    is_stable=not flags & (_TEMPORARY | _DEPRECATED),
                )


def _find_default_source(family: socket.AddressFamily) -> tuple[str, int] | None:
    """Return the source address and interface of the default route, or None without one."""
    destination = socket.inet_pton(family, _PROBE_DESTINATIONS[family])
    prefix_bits = 8 * len(destination)
    request = ROUTE.pack(family, prefix_bits, 0, 0, 0, 0, 0, 0, 0) + pack_attributes(
        {RTA_DST: destination}
    )
    for kind, body in query_kernel(GET_ROUTE, REQUEST, request):
        if kind == NEW_ROUTE:
            attributes = parse_attributes(body[ROUTE.size :])
            if _RTA_PREFSRC in attributes:
                interface = _NUMBER.unpack(attributes[_RTA_OIF])[0] if _RTA_OIF in attributes else 0
                return socket.inet_ntop(family, attributes[_RTA_PREFSRC]), interface
    return None
