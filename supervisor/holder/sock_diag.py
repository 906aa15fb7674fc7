"""List the host's sockets through netlink, which scales to many connections.

See sock_diag(7) and the Linux structures `inet_diag_msg` and `tcp_info`.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Iterator
from dataclasses import dataclass

NETLINK_SOCK_DIAG = 4
# The netlink message types SOCK_DIAG_BY_FAMILY, NLMSG_DONE and NLMSG_ERROR.
BY_FAMILY, DONE, ERROR = 20, 3, 2
REQUEST, DUMP = 0x01, 0x300  # The netlink flags NLM_F_REQUEST and NLM_F_DUMP.
HEADER = struct.Struct("=IHHII")  # struct nlmsghdr: length, type, flags, sequence and port ID.
# struct inet_diag_req_v2: family, protocol, bitmap of extensions and bitmap of states.
DIAG_REQUEST = struct.Struct("=BBBxI48x")
ATTRIBUTE = struct.Struct("=HH")  # struct nlattr: length and type.
# struct inet_diag_msg: family, state, source port, destination port, timer expiry, receive queue,
# send queue, UID and inode.
DIAG_MESSAGE = struct.Struct("=BBxxHH44xIIIII")
LOCAL_ADDRESS = {socket.AF_INET: slice(8, 12), socket.AF_INET6: slice(8, 24)}  # In that structure.
ESTABLISHED, UNCONNECTED, CLOSED_BY_PEER, LISTENING = 1, 7, 8, 10  # The kernel's socket states.
TCP_INFO = 2  # The extension INET_DIAG_INFO.
STATUS = struct.Struct("=i")  # NLMSG_DONE and NLMSG_ERROR contain 0 or a negative error number.
# Only this query must succeed, because a kernel may lack IPv6 or the module udp_diag.
REQUIRED_QUERY = (socket.AF_INET, socket.IPPROTO_TCP)
TIMEOUT_S = 5.0
RECEIVE_SIZE = 256 * 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class SocketInfo:
    """The kernel's information about a socket.

    `tcp_info` is the kernel's raw structure, if it was requested. For a listening socket,
    `receive_queue` is the number of connections waiting to be accepted.
    """

    inode: int
    state: int
    port: int
    receive_queue: int
    send_queue: int
    tcp_info: bytes = b""
    uid: int = 0
    address: str = ""  # The local address.


def iter_sockets(protocol: int, *states: int, with_tcp_info: bool = False) -> Iterator[SocketInfo]:
    """Yield the IPv4 and IPv6 sockets in the given states. Raise OSError if the query fails."""
    extensions = 1 << (TCP_INFO - 1) if with_tcp_info else 0
    state_bitmap = sum(1 << state for state in states)
    for family in (socket.AF_INET, socket.AF_INET6):
        body = DIAG_REQUEST.pack(family, protocol, extensions, state_bitmap)
        for data in _query_kernel(body, is_required=(family, protocol) == REQUIRED_QUERY):
            _, state, port, _, _, receive_queue, send_queue, uid, inode = DIAG_MESSAGE.unpack_from(
                data
            )
            tcp_info = _extract_tcp_info(data[DIAG_MESSAGE.size :]) if with_tcp_info else b""
            yield SocketInfo(
                inode=inode,
                state=state,
                port=socket.ntohs(port),
                receive_queue=receive_queue,
                send_queue=send_queue,
                tcp_info=tcp_info,
                uid=uid,
                address=socket.inet_ntop(family, data[LOCAL_ADDRESS[family]]),
            )


def is_supported(protocol: int) -> bool:
    """Return whether the kernel can list the sockets of a protocol."""
    try:
        list(_query_kernel(DIAG_REQUEST.pack(socket.AF_INET, protocol, 0, 0), is_required=True))
    except OSError:
        return False
    return True


def _query_kernel(body: bytes, *, is_required: bool) -> Iterator[bytes]:
    with socket.socket(
        socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_CLOEXEC, NETLINK_SOCK_DIAG
    ) as connection:
        connection.settimeout(TIMEOUT_S)
        sequence_number, port_id = 1, 0
        header = HEADER.pack(
            HEADER.size + len(body), BY_FAMILY, REQUEST | DUMP, sequence_number, port_id
        )
        connection.send(header + body)
        while True:
            data = connection.recv(RECEIVE_SIZE)
            offset = 0
            while offset + HEADER.size <= len(data):
                size, kind, *_ = HEADER.unpack_from(data, offset)
                if kind in (DONE, ERROR):
                    (status,) = STATUS.unpack_from(data, offset + HEADER.size)
                    if status < 0 and is_required:
                        raise OSError(-status, "the kernel module tcp_diag is not available")
                    return
                yield data[offset + HEADER.size : offset + size]
                offset += size + -size % 4  # Messages are padded to a multiple of four bytes.


def _extract_tcp_info(data: bytes) -> bytes:
    offset = 0
    while offset + ATTRIBUTE.size <= len(data):
        size, kind = ATTRIBUTE.unpack_from(data, offset)
        if kind == TCP_INFO:
            return data[offset + ATTRIBUTE.size : offset + size]
        padding = -size % 4
        offset += max(size, ATTRIBUTE.size) + padding
    return b""
