"""Use the kernel's TCP statistics to tell whether a process has requests in progress.

The supervisor makes this check because most programs exit immediately when asked to stop.

- Only incoming connections count. Outgoing connections can be idle for days.
- A connection is busy if data is queued in either direction, or if data has arrived since the
  process last sent any.
- A connection that is waiting to be accepted is busy.
- An idle keep-alive connection is not busy, because its client can reconnect to the new instance.
  Neither is a stream that is pausing between chunks.
- The reverse proxy closes idle connections within two seconds, so any that remain carry a request.
  It marks those of WebSockets and event streams, which need not ever end, by their segment size.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Collection, Iterator
from contextlib import suppress
from enum import Enum, auto
from typing import Final

from msgspec import Struct

from steadlib.http.loopback import is_loopback
from steadlib.linux import procfs
from supervisor.holder import sock_diag
from supervisor.holder.processtree import iter_instance_pids
from supervisor.holder.sock_diag import CLOSED_BY_PEER, ESTABLISHED, LISTENING

# The tcp_info fields with the milliseconds since data was last sent and received.
TCP_INFO_TIMES: Final = struct.Struct("=44xI4xI")
# The tcp_info fields with the number of data segments received and sent.
TCP_INFO_SEGMENTS: Final = struct.Struct("=152xII")
TCP_INFO_SEGMENT_SIZE: Final = struct.Struct("=16xI")  # The tcp_info field `tcpi_snd_mss`.
# The proxy's `streamSegmentSize`, and what the timestamp option leaves of it.
STREAM_SEGMENT_SIZES: Final = (1187, 1175)


class Wait(Enum):
    """The connections for which a stop waits."""

    FOR_BUSY = auto()
    FOR_ALL = auto()  # The service is behind the proxy, and a new instance has the new requests.
    BEFORE_RESTART = auto()  # It is behind the proxy, and new requests may be waiting.


class Connection(Struct, frozen=True, kw_only=True):
    """The state of a TCP socket.

    `unread` and `unsent` count bytes or, for a listening socket, connections. `received_ms` and
    `sent_ms` give the time since data was last received and sent.
    """

    inode: int
    unread: int
    unsent: int = 0
    received_ms: int = 0
    sent_ms: int = 0
    is_listening: bool = False
    awaits_first_response: bool = False  # Whether the socket has received data but never sent any.
    is_stream: bool = False  # Whether the proxy has marked it.
    is_loopback: bool = False  # Whether it arrived where this host's proxy connects.

    def delays_stop(self, wait: Wait) -> bool:
        if self.is_listening or wait is Wait.FOR_BUSY:
            return self.busy
        if wait is Wait.FOR_ALL:
            return True
        # Another host's connection may be the idle one of a client, instead of a proxy's.
        return not self.is_stream and (self.is_loopback or self.busy)

    @property
    def busy(self) -> bool:
        return (
            self.unread > 0
            or self.unsent > 0
            or self.awaits_first_response
            or self.received_ms < self.sent_ms
        )


def has_active_requests(pid: int, start_id: str, wait: Wait = Wait.FOR_BUSY) -> bool:
    """Return whether any process of the given start has a request in progress.

    This function blocks, so run it in a thread. Raise OSError if the kernel does not provide the
    information.
    """
    inodes = set[int]()
    for member_pid in iter_instance_pids(pid, start_id):
        with suppress(OSError):  # The process may have exited.
            # Each link target has the form `socket:[INODE]`.
            inodes |= {
                int(target[len("socket:[") : -1]) for target, _ in procfs.iter_sockets(member_pid)
            }
    return any(connection.delays_stop(wait) for connection in iter_connections(inodes))


def iter_connections(inodes: Collection[int]) -> Iterator[Connection]:
    """Yield the listening sockets and incoming connections among the given inodes."""
    entries = [
        candidate
        for candidate in sock_diag.iter_sockets(
            socket.IPPROTO_TCP, ESTABLISHED, CLOSED_BY_PEER, LISTENING, with_tcp_info=True
        )
        if candidate.inode in inodes
    ]
    listening_ports = {listener.port for listener in entries if listener.state == LISTENING}
    for entry in entries:
        if entry.state == LISTENING:
            yield Connection(inode=entry.inode, unread=entry.receive_queue, is_listening=True)
        elif entry.port in listening_ports:
            sent_ms, received_ms = TCP_INFO_TIMES.unpack_from(entry.tcp_info)
            (segment_size,) = TCP_INFO_SEGMENT_SIZE.unpack_from(entry.tcp_info)
            if len(entry.tcp_info) >= TCP_INFO_SEGMENTS.size:
                segments_received, segments_sent = TCP_INFO_SEGMENTS.unpack_from(entry.tcp_info)
                awaits_first_response = segments_received > 0 and segments_sent == 0
            else:  # The kernel does not report these counters.
                awaits_first_response = False
            yield Connection(
                inode=entry.inode,
                unread=entry.receive_queue,
                unsent=entry.send_queue,
                awaits_first_response=awaits_first_response,
                received_ms=received_ms,
                sent_ms=sent_ms,
                is_stream=segment_size in STREAM_SEGMENT_SIZES,
                is_loopback=is_loopback(entry.address),
            )
