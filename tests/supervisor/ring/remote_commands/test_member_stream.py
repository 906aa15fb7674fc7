"""Tests for remote commands over real TCP connections, including disconnects and wrong keys."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Mapping
from contextlib import aclosing, asynccontextmanager
from typing import Any

import pytest

from steadlib.errors import TrustError, UnavailableError
from steadlib.wire import encode
from supervisor.base.control.client import LENGTH_PREFIX, ProgressCallback
from supervisor.base.control.conversation import RequestHandler
from supervisor.base.control.progress import Progress, RolloutEvent, get_event
from supervisor.gossip.keys.keyring import Keyring
from supervisor.gossip.membership.members import RingMember
from supervisor.ring.remote_commands import member_stream
from supervisor.ring.remote_commands.member_stream import MemberStream, run_on_member, serve
from tests.support.gateway.fake_host import FakeRing

pytestmark = pytest.mark.asyncio
KEYS = Keyring("prod", bytes(32))
DEADLINE_S = 20.0


@asynccontextmanager
async def serving_member(
    handler: RequestHandler, keys: Keyring = KEYS
) -> AsyncIterator[tuple[RingMember, asyncio.Event]]:
    """Serve commands with `handler`, and yield the member and an event that is set on
    disconnect.
    """
    disconnected = asyncio.Event()

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        (size,) = LENGTH_PREFIX.unpack(await reader.readexactly(LENGTH_PREFIX.size))
        await serve(await reader.readexactly(size), lambda: keys, reader, writer, handler)
        disconnected.set()

    async with await asyncio.start_server(accept, "127.0.0.1", 0) as server:
        yield (
            FakeRing().add_member(number=7, name="h2", address=server.sockets[0].getsockname()),
            disconnected,
        )


async def stream_forever(_: Mapping[str, Any], __: ProgressCallback) -> AsyncGenerator[int]:
    async def parts() -> AsyncGenerator[int]:
        for number in range(3):
            yield number
        await asyncio.Event().wait()

    return parts()


@pytest.mark.parametrize("read_count", [0, 1, 3])
async def test_closing_the_stream_cancels_the_remote_command(
    read_count: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("supervisor.base.control.conversation.KEEPALIVE_S", 0.05)
    async with asyncio.timeout(DEADLINE_S), serving_member(stream_forever) as (peer, disconnected):
        received = []
        async with aclosing(await run_on_member(peer, lambda: KEYS, {}, print)) as parts:
            while len(received) < read_count:
                received.append(await anext(parts))
        assert received == [*range(read_count)]
        await disconnected.wait()


async def test_empty_stream_is_supported() -> None:
    async def stream_nothing(_: Mapping[str, Any], __: ProgressCallback) -> AsyncGenerator[int]:
        async def parts() -> AsyncGenerator[int]:
            for number in range(0):
                yield number

        return parts()

    async with asyncio.timeout(DEADLINE_S), serving_member(stream_nothing) as (peer, _):
        assert [part async for part in await run_on_member(peer, lambda: KEYS, {}, print)] == []


async def test_member_with_another_key_is_reported_as_unavailable() -> None:
    async def fail_if_called(_: Mapping[str, Any], __: ProgressCallback) -> None:
        raise AssertionError

    async with (
        asyncio.timeout(DEADLINE_S),
        serving_member(fail_if_called, Keyring("prod", b"o" * 32)) as (peer, disconnected),
    ):
        with pytest.raises(UnavailableError, match="without accepting the command"):
            await run_on_member(peer, lambda: KEYS, {}, print)
        await disconnected.wait()


async def test_response_from_another_ring_closes_the_connection() -> None:
    """The connection must be closed explicitly, without relying on the garbage collector."""
    disconnected = asyncio.Event()

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        # Purpose 3 marks a command frame, so only the ring's name is wrong.
        frame = Keyring("other", bytes(32)).seal(b"", purpose=3, nonce=bytes(24))
        writer.write(LENGTH_PREFIX.pack(len(frame)) + frame)
        await reader.read()
        writer.close()
        disconnected.set()

    async with (
        asyncio.timeout(DEADLINE_S),
        await asyncio.start_server(accept, "127.0.0.1", 0) as server,
    ):
        peer = FakeRing().add_member(number=7, name="h2", address=server.sockets[0].getsockname())
        with pytest.raises(TrustError) as caught:
            await run_on_member(peer, lambda: KEYS, {}, print)
        await disconnected.wait()
        # The traceback still references the connection, so it was not garbage collected.
        assert caught.value.__traceback__ is not None


async def test_caller_that_does_not_read_is_disconnected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(member_stream, "IDLE_TIMEOUT_S", 0.2)

    async def stream_large_parts(
        _: Mapping[str, Any], __: ProgressCallback
    ) -> AsyncGenerator[bytes]:
        async def parts() -> AsyncGenerator[bytes]:
            while True:
                yield bytes(1_000_000)

        return parts()

    async with (
        asyncio.timeout(DEADLINE_S),
        serving_member(stream_large_parts) as (peer, disconnected),
    ):
        stream = MemberStream(
            lambda: KEYS, *await asyncio.open_connection(*peer.address), is_initiator=True
        )
        await stream.greet()
        await stream.send(encode({}))
        await disconnected.wait()
        stream.close()


async def test_progress_events_reach_the_calling_member() -> None:
    event, received = RolloutEvent(state="halted", host="h1"), list[str]()

    async def report(_: Mapping[str, object], on_progress: ProgressCallback) -> None:
        on_progress(Progress("any words", event))

    async with asyncio.timeout(DEADLINE_S), serving_member(report) as (peer, _):
        await run_on_member(peer, lambda: KEYS, {}, received.append)
    assert [(message, get_event(message)) for message in received] == [("any words", event)]
