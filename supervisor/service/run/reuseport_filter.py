"""Choose which of two instances that listen on the same port gets new connections.

Both sockets use SO_REUSEPORT and share a small BPF filter that returns the index of one of them.
Index 0 is the older socket. The supervisor's probes use a dedicated source address, which the
filter routes to the other instance. So do the connections with which the reverse proxy shifts
traffic to the new instance, but they are marked by their TTL: many servers trust forwarding headers
only from 127.0.0.1. Once one socket is closed, the remaining one gets all connections regardless of
the filter.

See SO_ATTACH_REUSEPORT_CBPF in socket(7), bpf_helpers, and net/core/sock_reuseport.c in Linux. The
sockets themselves are managed in sockets.py.
"""

from __future__ import annotations

import ctypes
import socket
import struct
from collections.abc import Iterable, Sequence
from typing import Final

from hart.runtime.listen import parse_listen_address

# This is a loopback address, so no other host can use it.
PROBE_SOURCE_ADDRESS: Final = "127.83.84.68"
CANDIDATE_TTL: Final = 83  # This must match candidateTTL in the reverse proxy's connections.go.
# Go listens with Multipath TCP by default, which does not support this filter.
PLAIN_TCP: Final = {"GODEBUG": "multipathtcp=0"}
SO_ATTACH_REUSEPORT_CBPF: Final = 51
SO_DETACH_REUSEPORT_BPF: Final = 68
SKF_NET_OFF: Final = 0x1_0000_0000 - 0x10_0000  # Offsets from this base refer to the IP header.
IPV4_SOURCE: Final = 12  # The offset of the source address in the IPv4 header.
IPV4_TTL: Final = 8
OLD_INSTANCE, NEW_INSTANCE = 0, 1  # The socket index of each instance.
# The opcodes of classic BPF.
LOAD_WORD = 0x20
LOAD_BYTE = 0x30
JUMP_EQUAL = 0x15
RETURN = 0x06
INSTRUCTION = struct.Struct("HBBI")  # struct sock_filter
PROGRAM = struct.Struct("HP")  # struct sock_fprog

# An opcode, the number of instructions to skip if true and if false, and an operand.
Instruction = tuple[int, int, int, int]


def can_route_probes(address: str) -> bool:
    """Return whether probes can reach the instance that is not receiving requests.

    This requires IPv4, because probes have no dedicated IPv6 source address.
    """
    return ":" not in parse_listen_address(address)[0]


def build_filter(socket_index: int) -> list[Instruction]:
    """Build a filter that routes clients to socket 0 or 1, and marked ones to the other."""
    probe_source, localhost = (
        int.from_bytes(socket.inet_aton(address)) for address in (PROBE_SOURCE_ADDRESS, "127.0.0.1")
    )
    return [
        (LOAD_WORD, 0, 0, SKF_NET_OFF + IPV4_SOURCE),
        (JUMP_EQUAL, 3, 0, probe_source),
        (JUMP_EQUAL, 0, 3, localhost),
        (LOAD_BYTE, 0, 0, SKF_NET_OFF + IPV4_TTL),
        (JUMP_EQUAL, 0, 1, CANDIDATE_TTL),
        (RETURN, 0, 0, 1 - socket_index),
        (RETURN, 0, 0, socket_index),
    ]


def attach_filter(sock: socket.socket, option: int, instructions: Sequence[Instruction]) -> None:
    """Attach a classic BPF program with the given socket option. Raise OSError on failure."""
    code = ctypes.create_string_buffer(b"".join(INSTRUCTION.pack(*step) for step in instructions))
    program = PROGRAM.pack(len(instructions), ctypes.addressof(code))
    sock.setsockopt(socket.SOL_SOCKET, option, program)


def detach_filter(sockets: Iterable[socket.socket]) -> None:
    """Detach the filter so that the kernel spreads connections over all sockets again.

    Raise OSError on failure.
    """
    for listener in sockets:
        listener.setsockopt(socket.SOL_SOCKET, SO_DETACH_REUSEPORT_BPF, 0)


def route_connections(sockets: Iterable[socket.socket], socket_index: int) -> None:
    """Route new connections to the old instance (0) or the new instance (1).

    `sockets` may belong to either instance. Raise OSError on failure.
    """
    for listener in sockets:
        attach_filter(listener, SO_ATTACH_REUSEPORT_CBPF, build_filter(socket_index))
