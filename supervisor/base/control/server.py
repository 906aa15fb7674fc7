"""The server side of the control socket. See client.py for the wire format.

The socket is `<root>/sup/default/control.sock`, and only root and the supervisor's own user may
connect. A malformed or malicious frame closes its connection and has no other effect. This module
knows nothing about individual commands, which are listed in commands/table.py.
"""

from __future__ import annotations

import asyncio
from functools import partial
from pathlib import Path
from typing import Any, Final

from steadlib.errors import LimitError, SteadError
from steadlib.files import make_dirs
from steadlib.limits import CONTROL_FRAME_MAX, CONTROL_REQUEST_S
from steadlib.local_socket import bind, is_trusted_peer
from steadlib.server.listening import stop_listening
from steadlib.wire import decode_map
from supervisor.base.control.client import IDLE_TIMEOUT_S, LENGTH_PREFIX
from supervisor.base.control.conversation import RequestHandler, serve_request

# The limit on concurrent connections. Further connections are closed without being read.
CONTROL_CONNECTIONS: Final = 64


class ControlServer:
    """The server that listens on the control socket."""

    def __init__(self, path: Path, handler: RequestHandler) -> None:
        self.path = path
        self._handler = handler
        self._server: asyncio.Server | None = None
        self._connections: set[asyncio.Task[Any]] = set()

    async def start(self) -> None:
        make_dirs(self.path.parent)
        # The holder runs only one supervisor at a time, so any existing socket file is stale.
        listener = bind(self.path)
        self._server = await asyncio.start_unix_server(self._accept, sock=listener)

    async def close(self, timeout_s: float) -> None:
        """Stop listening, and wait up to `timeout_s` for pending responses to be sent."""
        self.path.unlink(missing_ok=True)
        if self._server is not None:
            await stop_listening(self._server)
        if self._connections:
            await asyncio.wait(self._connections, timeout=timeout_s)

    def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Start a task that serves a new connection.

        The task is created here because the task that asyncio would create prints a traceback when
        it is cancelled at shutdown.
        """
        is_full = len(self._connections) >= CONTROL_CONNECTIONS
        if is_full or not is_trusted_peer(writer.get_extra_info("socket")):
            writer.close()
            return
        task = asyncio.get_running_loop().create_task(self._serve(reader, writer))
        self._connections.add(task)
        task.add_done_callback(self._connections.discard)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # Make drain() wait until everything is sent. Any data that is still buffered when the
        # connection closes can then be discarded.
        writer.transport.set_write_buffer_limits(high=0)
        try:
            await self._handle_request(reader, writer)
        except ConnectionError, TimeoutError, asyncio.IncompleteReadError, SteadError:
            # The client disconnected, stopped reading or sent invalid data. Close only this
            # connection.
            pass
        finally:
            if writer.transport.get_write_buffer_size():
                writer.transport.abort()
            else:
                writer.close()

    async def _handle_request(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        async with asyncio.timeout(CONTROL_REQUEST_S):
            (size,) = LENGTH_PREFIX.unpack(await reader.readexactly(LENGTH_PREFIX.size))
            if size > CONTROL_FRAME_MAX:
                raise LimitError("request", f"is larger than {CONTROL_FRAME_MAX} bytes")
            request = decode_map(
                await reader.readexactly(size), subject="request", limit=CONTROL_FRAME_MAX
            )
        await serve_request(self._handler, request, partial(self._send, writer))

    async def _send(self, writer: asyncio.StreamWriter, data: bytes) -> None:
        """Send the data, or raise TimeoutError if the client stops reading."""
        writer.write(data)
        async with asyncio.timeout(IDLE_TIMEOUT_S):
            await writer.drain()
