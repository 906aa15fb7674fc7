"""Accept a server's connections, subject to its connection limits.

asyncio's own server has no connection limit and does not count TLS handshakes. This listener
immediately closes an excess connection without reading from it. A handshake has a timeout and does
not delay other connections. If file descriptors run out, accepting pauses briefly.

`ConnectionSlots` decides which connections to admit. idle_connections.py closes slow and idle ones.
"""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from ssl import SSLContext
from typing import Final

from steadlib import limits
from steadlib.server.connection_slots import ConnectionSlot, ConnectionSlots, Refusal

# The number of connections accepted per event loop iteration, so that other tasks can run.
ACCEPTS_PER_ITERATION: Final = 16
ACCEPT_PAUSE_S: Final = 1.0
OUT_OF_RESOURCES: Final = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)

# A protocol factory. The protocol must release its slot when the connection is lost.
type ProtocolFactory = Callable[[ConnectionSlot], asyncio.BaseProtocol]


class Listener:
    """A listener that accepts connections until it is closed.

    `get_protocol_factory` returns the protocol factory, and `tls` returns the TLS context for the
    next connection.
    """

    def __init__(
        self,
        sockets: Sequence[socket.socket],
        get_protocol_factory: Callable[[], Awaitable[ProtocolFactory]],
        slots: ConnectionSlots,
        on_refused: Callable[[Refusal], None],
        tls: Callable[[], SSLContext] | None = None,
    ) -> None:
        self._sockets = sockets
        self._get_protocol_factory = get_protocol_factory
        self._slots = slots
        self._on_refused = on_refused
        self._get_tls_context = tls
        self._handshakes: dict[asyncio.Task[None], tuple[socket.socket, ConnectionSlot]] = {}
        self._loop = asyncio.get_running_loop()
        self._resume_timer: asyncio.TimerHandle | None = None
        self._resume()

    def _resume(self) -> None:
        for sock in self._sockets:
            self._loop.add_reader(sock, self._accept, sock)

    def _pause(self) -> None:
        for sock in self._sockets:
            self._loop.remove_reader(sock)

    def _accept(self, listening: socket.socket) -> None:
        for _ in range(ACCEPTS_PER_ITERATION):
            try:
                connection, address = listening.accept()
            except BlockingIOError, InterruptedError, ConnectionAbortedError:
                return
            except OSError as error:
                if error.errno not in OUT_OF_RESOURCES:
                    raise
                self._pause()
                self._resume_timer = self._loop.call_later(ACCEPT_PAUSE_S, self._resume)
                return
            slot = self._slots.acquire(address[0])
            if isinstance(slot, Refusal):
                connection.close()
                self._on_refused(slot)
                continue
            connection.setblocking(False)
            task = self._loop.create_task(self._set_up_connection(connection, slot))
            self._handshakes[task] = connection, slot
            task.add_done_callback(self._handshakes.pop)

    async def _set_up_connection(self, connection: socket.socket, slot: ConnectionSlot) -> None:
        try:
            await self._loop.connect_accepted_socket(
                partial(await self._get_protocol_factory(), slot),
                connection,
                ssl=self._get_tls_context() if self._get_tls_context else None,
                ssl_handshake_timeout=limits.TLS_HANDSHAKE_TIMEOUT_S
                if self._get_tls_context
                else None,
            )
        except BaseException as error:
            connection.close()
            slot.release()
            if not isinstance(error, OSError):
                raise
            # ssl.SSLError is an OSError. The peer does not support TLS, is too slow or is not
            # trusted.
            self._on_refused(Refusal.HANDSHAKE)

    async def close(self) -> None:
        """Stop accepting connections, and cancel pending handshakes."""
        if self._resume_timer is not None:
            self._resume_timer.cancel()
        self._pause()
        sockets, self._sockets = self._sockets, ()
        for sock in sockets:
            sock.close()
        pending = dict(self._handshakes)
        for task in pending:
            task.cancel()
        await asyncio.gather(*pending, return_exceptions=True)
        # A task that is cancelled before it starts does not close its connection.
        for connection, slot in pending.values():
            connection.close()
            slot.release()
