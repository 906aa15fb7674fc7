"""Tests for closing slow and idle connections, using real sockets."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from pathlib import Path

import pytest

from steadlib import limits
from tests.support.depot.running_depot import RunningDepot, running_depot

STATUS_REQUEST = b"GET /v1/status HTTP/1.1\r\nHost: x\r\n\r\n"


async def read_headers(reader: asyncio.StreamReader) -> bytes:
    async with asyncio.timeout(60):
        return await reader.readuntil(b"\r\n\r\n")


async def is_closed(reader: asyncio.StreamReader) -> bool:
    async with asyncio.timeout(60):
        with suppress(ConnectionResetError):
            return await reader.read() == b""
    return True


@pytest.mark.slow
@pytest.mark.asyncio
async def test_header_timeout_also_applies_to_later_requests_on_a_connection(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A keep-alive connection that is merely idle stays open."""
    monkeypatch.setattr(limits, "HEADER_TIMEOUT_S", 1.0)
    async with running_depot(tmp_path) as depot:
        (idle, idle_out), (slow, slow_out) = [
            await asyncio.open_connection("127.0.0.1", depot.port) for _ in range(2)
        ]
        for reader, writer in ((idle, idle_out), (slow, slow_out)):
            writer.write(STATUS_REQUEST)
            assert b" 200 " in await read_headers(reader)
        idle_out.write(b"\r\n")  # An empty line does not start a request (RFC 9112, 2.2).
        slow_out.write(STATUS_REQUEST[:20])
        assert await is_closed(slow)
        idle_out.write(STATUS_REQUEST)
        assert b" 200 " in await read_headers(idle)
        for writer in (idle_out, slow_out):
            writer.close()


@pytest.mark.asyncio
async def test_connection_with_a_request_in_progress_is_not_closed_as_idle(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A slow upload must survive when there are too many idle connections."""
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
        writer.write(STATUS_REQUEST + head.encode() + b"Expect: 100-continue\r\n\r\n")
        assert b" 200 " in await read_headers(reader)
        assert b" 100 " in await reader.readuntil(b"\r\n\r\n")  # The request is in progress.
        await wait_for_idle_sweep(depot)
        writer.write(b'{"name":"acme"}')
        assert b" 201 " in await read_headers(reader)
        writer.close()


async def wait_for_idle_sweep(depot: RunningDepot) -> None:
    """Open an idle connection and wait until the server's periodic sweep closes it."""
    reader, writer = await asyncio.open_connection("127.0.0.1", depot.port)
    writer.write(STATUS_REQUEST)
    await read_headers(reader)
    assert await is_closed(reader)
    writer.close()
