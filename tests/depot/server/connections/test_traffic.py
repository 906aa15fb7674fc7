"""Which connections the depot keeps, over real sockets."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path

import pytest

from steadlib import limits
from tests.support.depot.running_depot import RunningDepot, running_depot

STATUS = b"GET /v1/status HTTP/1.1\r\nHost: x\r\n\r\n"


async def read_answer(reader: asyncio.StreamReader) -> bytes:
    async with asyncio.timeout(60):
        return await reader.readuntil(b"\r\n\r\n")


async def is_closed(reader: asyncio.StreamReader) -> bool:
    async with asyncio.timeout(60):
        with suppress(ConnectionResetError):
            return await reader.read() == b""
    return True


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_later_request_that_never_ends_is_cut_as_the_first_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A client that has sent one request gets no more time for the head of the next; one that is
    only idle stays.
    """
    monkeypatch.setattr(limits, "HEADER_TIMEOUT_S", 1.0)
    async with running_depot(tmp_path) as depot:
        (idle, idle_out), (slow, slow_out) = [
            await asyncio.open_connection("127.0.0.1", depot.port) for _ in range(2)
        ]
        for reader, writer in ((idle, idle_out), (slow, slow_out)):
            writer.write(STATUS)
            assert b" 200 " in await read_answer(reader)
        idle_out.write(b"\r\n")  # an empty line between requests is none (RFC 9112, 2.2)
        slow_out.write(STATUS[:20])
        assert await is_closed(slow)
        idle_out.write(STATUS)
        assert b" 200 " in await read_answer(idle)
        for writer in (idle_out, slow_out):
            writer.close()


@pytest.mark.asyncio
async def test_a_request_under_way_is_not_idle(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An upload that takes its time is not closed because many others wait."""
    monkeypatch.setattr(limits, "HEADER_TIMEOUT_S", 1.0)
    monkeypatch.setattr(limits, "IDLE_CONNECTIONS_MAX", 0)
    monkeypatch.setattr(limits, "IDLE_GUARANTEED_S", 0.0)
    async with running_depot(tmp_path) as depot:
        token = await depot.token()
        head = (
            f"POST /v1/depot/origins HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}\r\n"
            "Content-Length: 15\r\n"
        )
        reader, writer = await asyncio.open_connection("127.0.0.1", depot.port)
        writer.write(STATUS + head.encode() + b"Expect: 100-continue\r\n\r\n")
        assert b" 200 " in await read_answer(reader)
        assert b" 100 " in await reader.readuntil(b"\r\n\r\n")  # now it is under way
        await another_is_closed(depot)
        writer.write(b'{"name":"acme"}')
        assert b" 201 " in await read_answer(reader)
        writer.close()


async def another_is_closed(depot: RunningDepot) -> None:
    """An idle connection is closed: so there was a look at all of them."""
    reader, writer = await asyncio.open_connection("127.0.0.1", depot.port)
    writer.write(STATUS)
    await read_answer(reader)
    assert await is_closed(reader)
    writer.close()
