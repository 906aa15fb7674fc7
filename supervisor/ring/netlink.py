"""Query the kernel for this host's addresses and default routes through rtnetlink(7).

This module also adds and removes the guard route of the private network. It sends no packets.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import IPv4Network
from typing import Final

from supervisor.model.private_network import INTERFACE
from supervisor.ring.addresses import InterfaceAddress, Network

# The response timeout. The kernel responds immediately, but a sandbox that emulates it may not.
RESPONSE_TIMEOUT_S: Final = 1.0

# Destinations for looking up the default route. They are reserved for documentation, so no host has
# them.
_PROBE_DESTINATIONS: Final = {socket.AF_INET: "192.0.2.1", socket.AF_INET6: "2001:db8::1"}
_HEADER = struct.Struct("=IHHII")  # Length, type, flags, sequence number and port.
_ATTRIBUTE = struct.Struct("=HH")  # Length and type.
_ADDRESS = struct.Struct("=BBBBI")  # Family, prefix length, flags, scope and interface.
# Family, destination length, source length, TOS, table, protocol, scope, type and flags.
_ROUTE = struct.Struct("=BBBBBBBBI")
_LINK = struct.Struct("=BxHiII")  # Family, type, index, flags and changed flags.
_NUMBER = struct.Struct("=I")

# Message types (RTM_* and NLMSG_*).
_GET_ADDRESSES = 22
_NEW_ADDRESS = 20
_GET_ROUTE = 26
_NEW_ROUTE = 24
_DELETE_ROUTE = 25
_DELETE_LINK = 17
_DONE = 3
_ERROR = 2
# Message flags (NLM_F_*).
_REQUEST = 0x1
_DUMP = 0x300
_MULTI = 0x2
_ACKNOWLEDGE = 0x4
_CREATE_EXCLUSIVE = 0x600
# Attribute types of addresses and routes.
_IFA_ADDRESS = 1
_IFA_LOCAL = 2
_IFA_LABEL = 3
_IFA_FLAGS = 8
_RTA_DST = 1
_RTA_OIF = 4
_RTA_PRIORITY = 6
_RTA_PREFSRC = 7
# Address flags (IFA_F_*).
_TEMPORARY = 0x01
_DEPRECATED = 0x20
_UNUSABLE = 0x08 | 0x40  # Duplicate address detection has failed or is still running.

# The main table, the protocol "static", the scope "universe" and the type "unreachable".
_GUARD_ROUTE_FIELDS = (254, 4, 0, 7)
# This metric identifies guard routes, and ranks them below the route of the tunnel's interface.
_GUARD_METRIC = _NUMBER.pack(9639)

_DISCARD_PORT = 9
_RECEIVE_BYTES = 65536


def read_network() -> Network:
    """Return the host's current interface addresses and default source addresses."""
    try:
        return _read_network()
    except (OSError, struct.error):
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
    for kind, body in _query_kernel(
        _GET_ADDRESSES, _REQUEST | _DUMP, _ADDRESS.pack(socket.AF_UNSPEC, 0, 0, 0, 0)
    ):
        if kind == _NEW_ADDRESS:
            family, _, flags, _, interface = _ADDRESS.unpack_from(body)
            attributes = _parse_attributes(body[_ADDRESS.size :])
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
    request = (
        _ROUTE.pack(family, prefix_bits, 0, 0, 0, 0, 0, 0, 0)
        + _ATTRIBUTE.pack(_ATTRIBUTE.size + len(destination), _RTA_DST)
        + destination
    )
    for kind, body in _query_kernel(_GET_ROUTE, _REQUEST, request):
        if kind == _NEW_ROUTE:
            attributes = _parse_attributes(body[_ROUTE.size :])
            if _RTA_PREFSRC in attributes:
                interface = _NUMBER.unpack(attributes[_RTA_OIF])[0] if _RTA_OIF in attributes else 0
                return socket.inet_ntop(family, attributes[_RTA_PREFSRC]), interface
    return None


def add_guard_route(tunnel_range: IPv4Network) -> None:
    """Make a range unreachable while the tunnel's interface is missing or down.

    Its packets would otherwise follow the default route, unencrypted.
    """
    request = _ROUTE.pack(socket.AF_INET, tunnel_range.prefixlen, 0, 0, *_GUARD_ROUTE_FIELDS, 0)
    for kind, value in (
        (_RTA_DST, tunnel_range.network_address.packed),
        (_RTA_PRIORITY, _GUARD_METRIC),
    ):
        request += _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value
    with suppress(FileExistsError):
        _change_kernel(_NEW_ROUTE, _CREATE_EXCLUSIVE, request)


def remove_private_network() -> None:
    """Delete the tunnel's interface and the guard routes, as far as they exist."""
    if index := {name: index for index, name in socket.if_nameindex()}.get(INTERFACE):
        _change_kernel(_DELETE_LINK, 0, _LINK.pack(socket.AF_UNSPEC, 0, index, 0, 0))
    request = _ROUTE.pack(socket.AF_INET, 0, 0, 0, 0, 0, 0, 0, 0)
    for kind, body in list(_query_kernel(_GET_ROUTE, _REQUEST | _DUMP, request)):
        if (
            kind == _NEW_ROUTE
            and _ROUTE.unpack_from(body)[4:8] == _GUARD_ROUTE_FIELDS
            and _parse_attributes(body[_ROUTE.size :]).get(_RTA_PRIORITY) == _GUARD_METRIC
        ):
            _change_kernel(_DELETE_ROUTE, 0, body)


def _change_kernel(kind: int, flags: int, body: bytes) -> None:
    """Send a netlink request, and raise OSError if the kernel rejects it."""
    for response_type, response in _query_kernel(kind, _REQUEST | _ACKNOWLEDGE | flags, body):
        if response_type == _ERROR and (code := -struct.unpack_from("=i", response)[0]):
            raise OSError(code, os.strerror(code))


def _query_kernel(kind: int, flags: int, body: bytes) -> Iterator[tuple[int, bytes]]:
    """Send a netlink request and yield each response's type and body, including errors."""
    with socket.socket(
        socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, socket.NETLINK_ROUTE
    ) as connection:
        connection.settimeout(RESPONSE_TIMEOUT_S)
        connection.send(_HEADER.pack(_HEADER.size + len(body), kind, flags, 1, 0) + body)
        has_more = True
        while has_more:
            data = connection.recv(_RECEIVE_BYTES)
            offset = 0
            has_more = False
            while offset + _HEADER.size <= len(data):
                size, response_type, response_flags, _, _ = _HEADER.unpack_from(data, offset)
                yield response_type, data[offset + _HEADER.size : offset + size]
                has_more = bool(response_flags & _MULTI) and response_type not in (_DONE, _ERROR)
                offset += _align(max(size, _HEADER.size))


def _parse_attributes(data: bytes) -> dict[int, bytes]:
    attributes: dict[int, bytes] = {}
    offset = 0
    while offset + _ATTRIBUTE.size <= len(data):
        size, kind = _ATTRIBUTE.unpack_from(data, offset)
        attributes[kind] = data[offset + _ATTRIBUTE.size : offset + size]
        offset += _align(max(size, _ATTRIBUTE.size))
    return attributes


def _align(size: int) -> int:
    """Round a size up to a multiple of 4."""
    return (size + 3) & ~3
