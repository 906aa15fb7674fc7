"""Stop listening on sockets that another process serves, without resetting a connection.

Closing a listening socket resets the connections that wait in its queue, and it has no effect while
another process has the socket open. This module therefore first drops new SYN packets, so that the
queue empties. Then it shuts the socket down for all processes. A client whose SYN was dropped sends
it again after one second, is refused, and can try another host.
"""

from __future__ import annotations

import socket
import struct
import time
from collections.abc import Iterable
from typing import Final

from supervisor.service.run.reuseport_filter import JUMP_EQUAL, LOAD_BYTE, RETURN, attach_filter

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


def stop_listening(sockets: Iterable[socket.socket]) -> None:
    """Refuse new TCP connections. The server's next `accept` fails. Raise OSError on failure."""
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
