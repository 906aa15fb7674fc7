"""Exchange netlink(7) messages with the kernel."""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Iterator, Mapping
from typing import Final

# The response timeout. The kernel responds immediately, but a sandbox that emulates it may not.
RESPONSE_TIMEOUT_S: Final = 1.0

_HEADER = struct.Struct("=IHHII")  # Length, type, flags, sequence number and port.
_ATTRIBUTE = struct.Struct("=HH")  # Length and type.
_RECEIVE_BYTES = 65536
_ROUTE = 0  # The protocol NETLINK_ROUTE.
# Message types (NLMSG_*).
_DONE = 3
_ERROR = 2
# Message flags (NLM_F_*).
REQUEST = 0x1
DUMP = 0x300
_MULTI = 0x2
_ACKNOWLEDGE = 0x4
CREATE_EXCLUSIVE = 0x600


def change_kernel(kind: int, flags: int, body: bytes) -> None:
    """Send a netlink request, and raise OSError if the kernel rejects it."""
    for response_type, response in query_kernel(kind, REQUEST | _ACKNOWLEDGE | flags, body):
        if response_type == _ERROR and (code := -struct.unpack_from("=i", response)[0]):
            raise OSError(code, os.strerror(code))


def query_kernel(
    kind: int, flags: int, body: bytes, *, protocol: int = _ROUTE
) -> Iterator[tuple[int, bytes]]:
    """Send a netlink request and yield each response's type and body, including errors."""
    with socket.socket(
        socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, protocol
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


def pack_attributes(attributes: Mapping[int, bytes]) -> bytes:
    return b"".join(
        _ATTRIBUTE.pack(_ATTRIBUTE.size + len(value), kind) + value.ljust(_align(len(value)), b"\0")
        for kind, value in attributes.items()
    )


def parse_attributes(data: bytes) -> dict[int, bytes]:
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
