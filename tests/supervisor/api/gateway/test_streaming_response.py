"""Responses that last: what becomes of them when their client leaves, does not read, or sends
slowly.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncGenerator, Mapping
from pathlib import Path
from typing import Any

import pytest

from steadlib.wire import encode
from supervisor.api.gateway import connection, request_body, streaming_response
from supervisor.base.control.client import ProgressCallback
from tests.support.gateway.control_client import operator
from tests.support.gateway.fake_host import FakeHost
from tests.support.gateway.running_gateway import get, raw, served
from tests.support.waiting import until_async

pytestmark = pytest.mark.asyncio
DEADLINE_S = 20.0


def sent(found: FakeHost, *, body: bytes | None = None, length: int | None = None) -> bytes:
    """A request for the log of a service."""
    body = (
        encode({"id": "0" * 32, "on": "", "request": {"command": "logs"}}) if body is None else body
    )
    head = (
        "POST /v1/control HTTP/1.1\r\nHost: localhost\r\n"
        f"Authorization: Bearer {operator(found)}\r\n"
    )
    return (
        f"{head}Content-Length: {len(body) if length is None else length}\r\n\r\n".encode() + body
    )


def stream(
    found: FakeHost, monkeypatch: pytest.MonkeyPatch, part: bytes
) -> tuple[asyncio.Event, asyncio.Event]:
    """Let this host send such parts. With an empty one it waits for ever. The events: it has begun,
    and it has ended.
    """
    begun, ended = asyncio.Event(), asyncio.Event()

    async def parts() -> AsyncGenerator[bytes]:
        try:
            begun.set()
            while part:
                yield part
            await asyncio.Event().wait()
        finally:
            ended.set()

    async def answer(_: Mapping[str, Any], __: ProgressCallback) -> AsyncGenerator[bytes]:
        return parts()

    monkeypatch.setattr(found.remote, "handle_raw_call", answer)
    return begun, ended


async def test_a_command_ends_with_the_connection_of_its_reader(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also where there is nothing to send, as for the log of a quiet service on a page."""
    monkeypatch.setattr("supervisor.base.control.conversation.KEEPALIVE_S", 10 * DEADLINE_S)
    async with served(tmp_path) as (found, made):
        begun, ended = stream(found, monkeypatch, b"")
        _, writer = await asyncio.open_connection(*made.address)
        writer.write(sent(found))
        async with asyncio.timeout(DEADLINE_S):
            await begun.wait()
            writer.close()
            await ended.wait()


async def test_a_client_that_does_not_read_loses_its_connection(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(streaming_response, "IDLE_TIMEOUT_S", 0.2)
    async with served(tmp_path) as (found, made):
        _, ended = stream(found, monkeypatch, bytes(1_000_000))
        with socket.create_connection(made.address) as silent:
            silent.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            silent.sendall(sent(found))
            async with asyncio.timeout(DEADLINE_S):
                await ended.wait()
                await until_async("the connection is closed", lambda: not made._connections)


async def test_a_request_that_does_not_arrive_is_no_bug(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(request_body, "CONTROL_REQUEST_S", 0.1)
    async with served(tmp_path) as (found, made):
        answer = await raw(made, sent(found, body=b"half", length=100))
        assert answer.startswith(b"HTTP/1.1 408 ")
        assert b"was not received within" in answer
        assert "bug" not in found.journal.path.read_text()


async def test_lasting_responses_leave_places_for_health_checks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "LONG_LIVED_MAX", 2)
    async with served(tmp_path) as (found, made):
        begun, ended = stream(found, monkeypatch, b"")
        readers = []
        for _ in range(2):
            begun.clear()
            _, writer = await asyncio.open_connection(*made.address)
            writer.write(sent(found))
            async with asyncio.timeout(DEADLINE_S):
                await begun.wait()
            readers.append(writer)
        refused = await raw(made, sent(found))
        assert refused.startswith(b"HTTP/1.1 503 ")
        assert b"the limit of 2" in refused
        assert (await get(made, "/"))[0] == 200
        readers[0].close()
        async with asyncio.timeout(DEADLINE_S):
            await ended.wait()
        begun.clear()
        _, writer = await asyncio.open_connection(*made.address)
        writer.write(sent(found))
        async with asyncio.timeout(DEADLINE_S):
            await begun.wait()
        for left in (readers[1], writer):
            left.close()
