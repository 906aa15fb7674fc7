"""Tests of streaming responses when the client disconnects, stops reading or sends slowly."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncGenerator, Mapping
from pathlib import Path
from typing import Any

import pytest

from steadlib.wire import encode
from supervisor.base.control.client import ProgressCallback
from supervisor.features.gateway import connection, request_body, streaming_response
from tests.support.gateway.control_client import create_operator_token
from tests.support.gateway.fake_host import FakeHost
from tests.support.gateway.running_gateway import get, send_raw, serve_gateway
from tests.support.waiting import until_async

pytestmark = pytest.mark.asyncio
DEADLINE_S = 20.0


def build_request(host: FakeHost, *, body: bytes | None = None, length: int | None = None) -> bytes:
    """Build a raw HTTP request for a service's log."""
    body = (
        encode({"id": "0" * 32, "on": "", "request": {"command": "logs"}}) if body is None else body
    )
    head = (
        "POST /v1/control HTTP/1.1\r\nHost: localhost\r\n"
        f"Authorization: Bearer {create_operator_token(host)}\r\n"
    )
    return (
        f"{head}Content-Length: {len(body) if length is None else length}\r\n\r\n".encode() + body
    )


def patch_stream(
    host: FakeHost, monkeypatch: pytest.MonkeyPatch, part: bytes
) -> tuple[asyncio.Event, asyncio.Event]:
    """Make the host stream `part` endlessly, or block if `part` is empty.

    Return two events that are set when the stream starts and ends.
    """
    started, ended = asyncio.Event(), asyncio.Event()

    async def parts() -> AsyncGenerator[bytes]:
        try:
            started.set()
            while part:
                yield part
            await asyncio.Event().wait()
        finally:
            ended.set()

    async def handle_call(_: Mapping[str, Any], __: ProgressCallback) -> AsyncGenerator[bytes]:
        return parts()

    monkeypatch.setattr(host.remote, "handle_raw_call", handle_call)
    return started, ended


async def test_command_is_cancelled_when_the_client_disconnects(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This must work even while there is nothing to send, as with the log of an idle service."""
    monkeypatch.setattr("supervisor.base.control.conversation.KEEPALIVE_S", 10 * DEADLINE_S)
    async with serve_gateway(tmp_path) as (host, gateway):
        started, ended = patch_stream(host, monkeypatch, part=b"")
        _, writer = await asyncio.open_connection(*gateway.address)
        writer.write(build_request(host))
        async with asyncio.timeout(DEADLINE_S):
            await started.wait()
            writer.close()
            await ended.wait()


async def test_a_client_that_does_not_read_loses_its_connection(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(streaming_response, "IDLE_TIMEOUT_S", 0.2)
    async with serve_gateway(tmp_path) as (host, gateway):
        _, ended = patch_stream(host, monkeypatch, bytes(1_000_000))
        with socket.create_connection(gateway.address) as silent:
            silent.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
            silent.sendall(build_request(host))
            async with asyncio.timeout(DEADLINE_S):
                await ended.wait()
                await until_async("the connection is closed", lambda: not gateway._connections)


async def test_incomplete_request_body_returns_408(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(request_body, "CONTROL_REQUEST_S", 0.1)
    async with serve_gateway(tmp_path) as (host, gateway):
        response = await send_raw(gateway, build_request(host, body=b"half", length=100))
        assert response.startswith(b"HTTP/1.1 408 ")
        assert b"was not received within" in response
        assert "bug" not in host.journal.path.read_text()


async def test_stream_limit_leaves_connections_free_for_health_checks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(connection, "LONG_LIVED_MAX", 2)
    async with serve_gateway(tmp_path) as (host, gateway):
        started, ended = patch_stream(host, monkeypatch, part=b"")
        readers = []
        for _ in range(2):
            started.clear()
            _, writer = await asyncio.open_connection(*gateway.address)
            writer.write(build_request(host))
            async with asyncio.timeout(DEADLINE_S):
                await started.wait()
            readers.append(writer)
        refused = await send_raw(gateway, build_request(host))
        assert refused.startswith(b"HTTP/1.1 503 ")
        assert b"the limit of 2" in refused
        assert (await get(gateway, "/"))[0] == 200
        # Closing one stream makes room for another.
        readers[0].close()
        async with asyncio.timeout(DEADLINE_S):
            await ended.wait()
        started.clear()
        _, writer = await asyncio.open_connection(*gateway.address)
        writer.write(build_request(host))
        async with asyncio.timeout(DEADLINE_S):
            await started.wait()
        for open_writer in (readers[1], writer):
            open_writer.close()
