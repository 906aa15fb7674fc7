"""Serve the holder's control socket with non-blocking I/O.

The supervisor is the main client of this socket.

Only the holder's user and root may connect, which is checked with SO_PEERCRED. A connection is
closed if the client sends an invalid request or an overlong line, or stops reading. Other
connections are not affected. The requests are implemented in `main.py`.
"""

from __future__ import annotations

import os
import socket
import struct
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple

from steadlib.limits import LISTEN_MAX, MIB, UNIX_SOCKET_PATH_MAX
from supervisor.holder import protocol
from supervisor.holder.loop import Loop

# Enough for the supervisor, its successor and some command-line tools.
HOLDER_CONNECTIONS: Final = 8
# The maximum number of bytes buffered for a slow client, which is several full `list` replies.
HOLDER_SEND_BUFFER_MAX: Final = 1 * MIB
CREDENTIALS = struct.Struct("3i")  # struct ucred: PID, UID and GID.


class Reply(NamedTuple):
    """The reply to a request."""

    fields: Mapping[str, object]
    fds_to_send: Sequence[int] = ()  # These descriptors are sent with the reply.
    fds_to_close: Sequence[int] = ()  # These descriptors are closed afterwards.


# A request handler. It takes the request's type, its fields and the attached descriptors.
RequestHandler = Callable[[str, Mapping[str, object], list[int]], Reply]


class HolderServer:
    """The server for the holder's Unix socket.

    `handle_request(kind, message, fds)` is called for each request and returns the reply. The
    descriptors that arrived with the request are closed afterwards, unless the callback removes
    them from the list. `initial_events()` returns the events to send to each new connection.
    """

    def __init__(
        self,
        path: str,
        loop: Loop,
        handle_request: RequestHandler,
        initial_events: Callable[[], list[protocol.Event]],
        log_message: Callable[[str], None],
    ) -> None:
        self._loop = loop
        self._handle_request = handle_request
        self._initial_events = initial_events
        self._log_message = log_message
        self._peers: set[_Peer] = set()
        self._listener = listen(path, socket.SOCK_STREAM)
        loop.watch(self._listener.fileno(), self._accept)

    def broadcast(self, event: protocol.Event) -> None:
        """Send an event to every connection."""
        for peer in list(self._peers):
            peer.send(event)

    def flush(self) -> None:
        """Try to send any buffered output without blocking, before the holder exits."""
        for peer in list(self._peers):
            peer.flush()

    def _accept(self) -> None:
        try:
            connection, _ = self._listener.accept()
        except OSError:
            # Either the client has disconnected, or no descriptor is free and a later iteration
            # will retry.
            return
        _, uid, _ = CREDENTIALS.unpack(
            connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, CREDENTIALS.size)
        )
        if uid not in (0, os.geteuid()) or len(self._peers) >= HOLDER_CONNECTIONS:
            self._log_message(
                f"refused a connection from uid {uid} ({len(self._peers)} connections are open)"
            )
            connection.close()
            return
        connection.setblocking(False)
        peer = _Peer(connection, self._loop, self._receive, self._peers.discard)
        self._peers.add(peer)
        for event in self._initial_events():
            peer.send(event)

    def _receive(self, peer: _Peer, line: bytes, fds: list[int]) -> None:
        try:
            request_id, kind, message = protocol.decode_request(line)
        except ValueError as error:
            self._log_message(f"closed a connection that sent an invalid request: {error}")
            peer.close()
            return
        reply = self._handle_request(kind, message, fds)
        peer.send({"id": request_id, **reply.fields}, reply.fds_to_send)
        for fd in reply.fds_to_close:
            os.close(fd)


class _Peer:
    """A client connection with its input and output buffers."""

    def __init__(
        self,
        connection: socket.socket,
        loop: Loop,
        receive: Callable[[_Peer, bytes, list[int]], None],
        on_close: Callable[[_Peer], None],
    ) -> None:
        self._connection = connection
        self._loop = loop
        self._receive = receive
        self._on_close = on_close
        self._partial_line = b""
        self._fds: list[int] = []  # The descriptors received with the current, incomplete line.
        self._unsent = bytearray()
        self._is_open = True
        loop.watch(connection.fileno(), self._handle_io)

    def send(self, message: Mapping[str, object], sockets: Sequence[int] = ()) -> None:
        """Send a message. `sockets` are attached only if no earlier output is still buffered."""
        if not self._is_open:
            return
        try:
            line = protocol.encode(message)
        except ValueError as error:
            # The event is too long. After reconnecting, the client gets the current state from
            # `list`.
            if "id" not in message:
                self.close()
                return
            line = protocol.encode(
                {"id": message["id"], "ok": False, "error": f"the response is too long: {error}"}
            )
        if sockets and not self._unsent:
            with suppress(OSError):
                sent = socket.send_fds(self._connection, [line], sockets)
                line = line[sent:]
        self._unsent += line
        self.flush()

    def flush(self) -> None:
        try:
            while self._is_open and self._unsent:
                sent = self._connection.send(self._unsent)
                del self._unsent[:sent]
        except BlockingIOError:
            if len(self._unsent) > HOLDER_SEND_BUFFER_MAX:
                self.close()
        except OSError:
            self.close()
        if self._is_open:
            self._loop.watch(self._connection.fileno(), self._handle_io, writing=bool(self._unsent))

    def close(self) -> None:
        if self._is_open:
            self._is_open = False
            self._loop.unwatch(self._connection.fileno())
            self._connection.close()
            self._drop_fds()
            self._on_close(self)

    def _handle_io(self) -> None:
        self.flush()
        try:
            data = self._read() if self._is_open else b""
        except BlockingIOError:
            return
        except OSError:
            data = b""
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        if not data or len(self._partial_line) > protocol.MAX_LINE:
            self.close()
        for line in lines:
            if self._is_open:
                self._receive(self, line, self._fds)
                self._drop_fds()

    def _read(self) -> bytes:
        data, fds, _, _ = socket.recv_fds(
            self._connection, 64 * 1024, LISTEN_MAX, socket.MSG_CMSG_CLOEXEC
        )
        self._fds += fds
        return data

    def _drop_fds(self) -> None:
        """Close the received descriptors that the request handler did not take."""
        while self._fds:
            os.close(self._fds.pop())


def listen(path: str, kind: socket.SocketKind) -> socket.socket:
    """Listen on a Unix socket that only this user and root can access, or raise OSError.

    An existing socket file is replaced. Since the caller holds the lock, that file is stale.
    """
    listener = socket.socket(socket.AF_UNIX, kind | socket.SOCK_NONBLOCK)
    with suppress(FileNotFoundError):
        os.unlink(path)  # noqa: PTH108  Importing pathlib costs memory.
    umask = os.umask(0o177)
    try:
        with short_path(path) as address:
            listener.bind(address)
    finally:
        os.umask(umask)
    listener.listen(HOLDER_CONNECTIONS)
    return listener


@contextmanager
def short_path(path: str) -> Iterator[str]:
    """Yield an equivalent path that is short enough for a Unix socket address.

    Raise OSError if the parent directory cannot be opened.
    """
    directory, name = os.path.split(path)
    dir_fd = os.open(directory, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield (
            path
            if len(os.fsencode(path)) <= UNIX_SOCKET_PATH_MAX
            else f"/proc/self/fd/{dir_fd}/{name}"
        )
    finally:
        os.close(dir_fd)
