"""Add and remove the guard route of the private network through rtnetlink(7)."""

from __future__ import annotations

import socket
import struct
from contextlib import suppress
from ipaddress import IPv4Network

from steadlib.linux.netlink import (
    CREATE_EXCLUSIVE,
    DUMP,
    REQUEST,
    change_kernel,
    pack_attributes,
    parse_attributes,
    query_kernel,
)
from supervisor.model.private_network import INTERFACE
from supervisor.ring.netlink import GET_ROUTE, NEW_ROUTE, ROUTE, RTA_DST

_LINK = struct.Struct("=BxHiII")  # Family, type, index, flags and changed flags.
_DELETE_ROUTE = 25
_DELETE_LINK = 17
_RTA_PRIORITY = 6
# The main table, the protocol "static", the scope "universe" and the type "unreachable".
_GUARD_ROUTE_FIELDS = (254, 4, 0, 7)
# This metric identifies guard routes, and ranks them below the route of the tunnel's interface.
_GUARD_METRIC = struct.pack("=I", 9639)


def add_guard_route(tunnel_range: IPv4Network) -> None:
    """Make a range unreachable while the tunnel's interface is missing or down.

    Its packets would otherwise follow the default route, unencrypted.
    """
    request = ROUTE.pack(socket.AF_INET, tunnel_range.prefixlen, 0, 0, *_GUARD_ROUTE_FIELDS, 0)
    request += pack_attributes(
        {RTA_DST: tunnel_range.network_address.packed, _RTA_PRIORITY: _GUARD_METRIC}
    )
    with suppress(FileExistsError):
        change_kernel(NEW_ROUTE, CREATE_EXCLUSIVE, request)


def remove_private_network() -> None:
    """Delete the tunnel's interface and the guard routes, as far as they exist."""
    if index := {name: index for index, name in socket.if_nameindex()}.get(INTERFACE):
        change_kernel(_DELETE_LINK, 0, _LINK.pack(socket.AF_UNSPEC, 0, index, 0, 0))
    request = ROUTE.pack(socket.AF_INET, 0, 0, 0, 0, 0, 0, 0, 0)
    for kind, body in list(query_kernel(GET_ROUTE, REQUEST | DUMP, request)):
        if (
            kind == NEW_ROUTE
            and ROUTE.unpack_from(body)[4:8] == _GUARD_ROUTE_FIELDS
            and parse_attributes(body[ROUTE.size :]).get(_RTA_PRIORITY) == _GUARD_METRIC
        ):
            change_kernel(_DELETE_ROUTE, 0, body)
