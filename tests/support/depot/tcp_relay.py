"""A connection to a server that can be cut, or carry nothing."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress


class Line:
    """Forwards a port of this host to another one."""

    def __init__(self, target: int) -> None:
        self.port = 0
        self._target = target
        self._carries = asyncio.Event()
        self._carries.set()
        self._open = set[asyncio.StreamWriter]()
        self._server: asyncio.Server | None = None

    async def connect(self) -> None:
        self._server = await asyncio.start_server(self._forward, "127.0.0.1", self.port)
        self.port = self._server.sockets[0].getsockname()[1]

    async def cut(self) -> None:
        """Connections are refused, and open ones end."""
        assert self._server is not None
        self._server.close()
        for writer in self._open:
            writer.transport.abort()

    @asynccontextmanager
    async def silent(self) -> AsyncIterator[None]:
        """Connections are accepted, and carry nothing."""
        self._carries.clear()
        try:
            yield
        finally:
            self._carries.set()

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            there, back = await asyncio.open_connection("127.0.0.1", self._target)
            self._open |= {writer, back}
            await asyncio.gather(self._copy(reader, back), self._copy(there, writer))
            self._open -= {writer, back}

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while block := await reader.read(65536):
                await self._carries.wait()
                writer.write(block)
                await writer.drain()
        writer.close()
