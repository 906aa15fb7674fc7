"""Tests for accepting connections on real loopback sockets."""

from __future__ import annotations

import asyncio
import errno
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest

from steadlib import limits
from steadlib.server import listener
from steadlib.server.connection_slots import ConnectionSlot, ConnectionSlots, Refusal
from steadlib.server.listener import Listener
from steadlib.server.sockets import create_listening_socket
from steadlib.server.tls import TlsFiles
from tests.support.certificates.loopback import needs_openssl, self_signed
from tests.support.waiting import DEADLINE_S

pytestmark = pytest.mark.asyncio


class Greeter(asyncio.Protocol):
    """A protocol that sends "hello", and releases its connection slot when it is closed."""

    def __init__(self, slot: ConnectionSlot) -> None:
        self._slot = slot

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        transport.write(b"hello")

    def connection_lost(self, exc: BaseException | None) -> None:
        self._slot.release()


@dataclass
class RunningServer:
    """A listener with its clients and a record of the connections that it refused."""

    listener: Listener
    address: tuple[str, int]
    refused: list[Refusal]
    clients: list[asyncio.StreamWriter]

    async def read_greeting(self) -> bytes:
        """Connect a new client, keep it open, and return the greeting (empty if refused)."""
        reader, writer = await asyncio.open_connection(*self.address)
        self.clients.append(writer)
        async with asyncio.timeout(20):
            return await reader.read(5)


@asynccontextmanager
async def start_server(
    max_connections: int, tls: TlsFiles | None = None
) -> AsyncIterator[RunningServer]:
    async def connect() -> type[Greeter]:
        return Greeter

    listening, refused = create_listening_socket(socket.AF_INET, ("127.0.0.1", 0)), list[Refusal]()
    acceptor = Listener(
        [listening],
        connect,
        ConnectionSlots(max_connections),
        refused.append,
        tls.create_context if tls else None,
    )
    server = RunningServer(acceptor, listening.getsockname(), refused, [])
    try:
        yield server
    finally:
        await acceptor.close()
        for client in server.clients:
            client.close()


async def test_a_connection_beyond_the_limit_is_closed_until_another_one_ends() -> None:
    async with start_server(max_connections=2) as server:
        assert [await server.read_greeting() for _ in range(3)] == [b"hello", b"hello", b""]
        assert server.refused == [Refusal.FULL]
        server.clients[0].close()
        async with asyncio.timeout(20):
            while not await server.read_greeting():
                pass


async def test_a_connection_that_is_accepted_while_the_server_closes_is_closed() -> None:
    """Its task is cancelled before the first step, so nothing in that task can close it."""
    async with start_server(max_connections=2) as server:
        with socket.create_connection(server.address) as client:
            client.settimeout(DEADLINE_S)
            server.listener._accept(server.listener._sockets[0])
            assert len(server.listener._handshakes) == 1
            await server.listener.close()
            assert await asyncio.to_thread(client.recv, 1) == b""


@needs_openssl
async def test_stalled_tls_handshake_releases_its_slot(
    tmp_path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The clients never start TLS. If the first kept its slot, the second refusal would be FULL."""
    monkeypatch.setattr(limits, "TLS_HANDSHAKE_TIMEOUT_S", 0.1)
    async with start_server(max_connections=1, tls=self_signed(tmp_path, "server")) as server:
        for _ in range(2):
            assert await server.read_greeting() == b""
        assert server.refused == [Refusal.HANDSHAKE] * 2


async def test_accept_pauses_and_retries_when_out_of_file_descriptors(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Retrying immediately would spin at full CPU."""
    monkeypatch.setattr(listener, "ACCEPT_PAUSE_S", 0.01)
    tries = 0

    class ExhaustedSocket:
        """A listening socket whose first three accept calls fail with EMFILE."""

        def __init__(self, real: socket.socket) -> None:
            self.fileno, self.close, self._real = real.fileno, real.close, real

        def accept(self) -> tuple[socket.socket, tuple[str, int]]:
            nonlocal tries
            tries += 1
            if tries <= 3:
                raise OSError(errno.EMFILE, "too many open files")
            return self._real.accept()

    async with start_server(max_connections=2) as server:
        server.listener._pause()
        server.listener._sockets = [ExhaustedSocket(server.listener._sockets[0])]
        server.listener._resume()
        assert await server.read_greeting() == b"hello"
        assert tries >= 4
