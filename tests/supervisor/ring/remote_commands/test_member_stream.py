"""Commands between two members over real connections: what becomes of these when a side leaves, is
silent, or is another one.
"""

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
async def member(
    answer: RequestHandler, keys: Keyring = KEYS
) -> AsyncIterator[tuple[RingMember, asyncio.Event]]:
    """One that carries out commands with `answer`. The event: its caller's connection has ended."""
    ended = asyncio.Event()

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        (size,) = LENGTH_PREFIX.unpack(await reader.readexactly(LENGTH_PREFIX.size))
        await serve(await reader.readexactly(size), lambda: keys, reader, writer, answer)
        ended.set()

    async with await asyncio.start_server(accept, "127.0.0.1", 0) as listening:
        yield FakeRing().meet(7, "h2", address=listening.sockets[0].getsockname()), ended


async def endless(_: Mapping[str, Any], __: ProgressCallback) -> AsyncGenerator[int]:
    async def parts() -> AsyncGenerator[int]:
        for number in range(3):
            yield number
        await asyncio.Event().wait()

    return parts()


@pytest.mark.parametrize("wanted", [0, 1, 3])
async def test_a_reader_that_leaves_ends_the_command_there(
    wanted: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("supervisor.base.control.conversation.KEEPALIVE_S", 0.05)
    async with asyncio.timeout(DEADLINE_S), member(endless) as (other, ended):
        found = []
        async with aclosing(await run_on_member(other, lambda: KEYS, {}, print)) as parts:
            while len(found) < wanted:
                found.append(await anext(parts))
        assert found == [*range(wanted)]
        await ended.wait()


async def test_a_log_without_lines_is_a_stream_too() -> None:
    async def empty(_: Mapping[str, Any], __: ProgressCallback) -> AsyncGenerator[int]:
        async def parts() -> AsyncGenerator[int]:
            for number in range(0):
                yield number

        return parts()

    async with asyncio.timeout(DEADLINE_S), member(empty) as (other, _):
        assert [part async for part in await run_on_member(other, lambda: KEYS, {}, print)] == []


async def test_a_member_with_another_key_is_left_at_once() -> None:
    async def never(_: Mapping[str, Any], __: ProgressCallback) -> None:
        raise AssertionError

    async with (
        asyncio.timeout(DEADLINE_S),
        member(never, Keyring("prod", b"o" * 32)) as (other, ended),
    ):
        with pytest.raises(UnavailableError, match="does not accept remote commands"):
            await run_on_member(other, lambda: KEYS, {}, print)
        await ended.wait()


async def test_a_member_that_answers_in_another_ring_loses_its_caller() -> None:
    """Its connection ends with the error, not with the garbage collector."""
    ended = asyncio.Event()

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        frame = Keyring("other", bytes(32)).seal(b"", purpose=3, nonce=bytes(24))
        writer.write(LENGTH_PREFIX.pack(len(frame)) + frame)
        await reader.read()
        writer.close()
        ended.set()

    async with (
        asyncio.timeout(DEADLINE_S),
        await asyncio.start_server(accept, "127.0.0.1", 0) as listening,
    ):
        other = FakeRing().meet(7, "h2", address=listening.sockets[0].getsockname())
        with pytest.raises(TrustError) as caught:
            await run_on_member(other, lambda: KEYS, {}, print)
        await ended.wait()
        assert caught.value.__traceback__ is not None  # which would have kept the connection


async def test_a_caller_that_does_not_read_is_left(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(member_stream, "IDLE_TIMEOUT_S", 0.2)

    async def large(_: Mapping[str, Any], __: ProgressCallback) -> AsyncGenerator[bytes]:
        async def parts() -> AsyncGenerator[bytes]:
            while True:
                yield bytes(1_000_000)

        return parts()

    async with asyncio.timeout(DEADLINE_S), member(large) as (other, ended):
        stream = MemberStream(
            lambda: KEYS, *await asyncio.open_connection(*other.address), is_initiator=True
        )
        await stream.greet()
        await stream.send(encode({}))
        await ended.wait()
        stream.close()


async def test_progress_events_reach_the_calling_member() -> None:
    event, received = RolloutEvent(state="halted", host="h1"), list[str]()

    async def report(_: Mapping[str, object], say: ProgressCallback) -> None:
        say(Progress("any words", event))

    async with asyncio.timeout(DEADLINE_S), member(report) as (other, _):
        await run_on_member(other, lambda: KEYS, {}, received.append)
    assert [(message, get_event(message)) for message in received] == [("any words", event)]
