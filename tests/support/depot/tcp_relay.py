"""A TCP relay that simulates network failures between a client and a server."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress


class TcpRelay:
    """A relay from a free loopback port to the port `target`."""

    def __init__(self, target: int) -> None:
        self.port = 0
        self._target = target
        self._forwarding = asyncio.Event()
        self._forwarding.set()
        self._writers = set[asyncio.StreamWriter]()
        self._server: asyncio.Server | None = None

    async def connect(self) -> None:
        """Start or resume accepting connections."""
        self._server = await asyncio.start_server(self._forward, "127.0.0.1", self.port)
        self.port = self._server.sockets[0].getsockname()[1]

    async def cut(self) -> None:
        """Abort open connections and refuse new ones."""
        assert self._server is not None
        self._server.close()
        for writer in self._writers:
            writer.transport.abort()

    @asynccontextmanager
    async def stalled(self) -> AsyncIterator[None]:
        """Accept connections but forward no data until the block exits."""
        self._forwarding.clear()
        try:
            yield
        finally:
            self._forwarding.set()

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            server_reader, server_writer = await asyncio.open_connection("127.0.0.1", self._target)
            self._writers |= {writer, server_writer}
            await asyncio.gather(
                self._copy(reader, server_writer), self._copy(server_reader, writer)
            )
            self._writers -= {writer, server_writer}

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while block := await reader.read(65536):
                await self._forwarding.wait()
                writer.write(block)
                await writer.drain()
        writer.close()
