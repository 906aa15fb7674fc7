"""Tests for a single HTTP server connection with a mock transport."""

from __future__ import annotations

import asyncio
from typing import Any, cast
from unittest.mock import Mock

import pytest
from aiohttp import web

from steadlib.server.connection import HttpConnection
from steadlib.server.connection_slots import ConnectionSlot


@pytest.mark.asyncio
async def test_header_timer_runs_while_the_first_request_is_incomplete() -> None:
    """Data can arrive with the end of the TLS handshake, before aiohttp starts waiting.

    Without the timer, such a client could hold its connection forever.
    """

    async def handler(_: web.BaseRequest) -> web.Response:
        return web.Response()

    loop = asyncio.get_running_loop()
    connection = HttpConnection(web.Server(handler), cast(ConnectionSlot, Mock()), loop=loop)
    transport: Any = Mock(spec=asyncio.Transport)
    connection.connection_made(transport)
    connection.data_received(b"GET / HT")
    assert connection.awaiting_headers_since is not None
    connection.data_received(b"TP/1.1\r\nHost: a\r\n\r\n")
    assert connection.awaiting_headers_since is None
    connection.connection_lost(None)
