"""Find the user at the other end of a TCP connection on this host (see sock_diag(7))."""

from __future__ import annotations

import socket
import struct
from typing import Final

from steadlib.linux.netlink import REQUEST, query_kernel

NETLINK_SOCK_DIAG, SOCK_DIAG_BY_FAMILY = 4, 20
ALL_STATES: Final = 0xFFFF_FFFF
NO_COOKIE: Final = b"\xff" * 8
# struct inet_diag_req_v2: family, protocol and states, followed by the socket's ID.
QUERY: Final = struct.Struct("=BBxxI")
# struct inet_diag_sockid: own port, remote port, own address, remote address and cookie.
SOCKET_ID: Final = struct.Struct("!HH16s16s4x8s")
# struct inet_diag_msg: the socket's ID, its UID and its inode.
RESPONSE: Final = struct.Struct(f"=4x{SOCKET_ID.size}s12xII")


def find_peer_uid(connection: socket.socket) -> int | None:
    """Return the owner of the other socket of an IPv4 connection, or None if it has been closed.

    Raise OSError if the kernel cannot be queried.
    """
    peer_host, peer_port = connection.getpeername()
    own_host, own_port = connection.getsockname()
    addresses = (socket.inet_aton(peer_host), socket.inet_aton(own_host))
    query = QUERY.pack(socket.AF_INET, socket.IPPROTO_TCP, ALL_STATES)
    query += SOCKET_ID.pack(peer_port, own_port, *addresses, NO_COOKIE)
    for kind, body in query_kernel(SOCK_DIAG_BY_FAMILY, REQUEST, query, protocol=NETLINK_SOCK_DIAG):
        if kind == SOCK_DIAG_BY_FAMILY:
            socket_id, uid, inode = RESPONSE.unpack_from(body)
            # Without a match, the kernel returns a listener on the peer's port. It reports a closed
            # socket, which has no inode, as belonging to root.
            is_peer = SOCKET_ID.unpack(socket_id)[:2] == (peer_port, own_port)
            if is_peer and inode:
                return int(uid)
    return None
