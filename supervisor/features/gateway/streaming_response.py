"""Streaming HTTP responses for command replies, logs and events.

A client that stops reading for IDLE_TIMEOUT_S seconds is disconnected.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Protocol, Self, cast

from aiohttp import web

from supervisor.base.control.client import IDLE_TIMEOUT_S


class LongLivedConnection(Protocol):
    """A connection whose time limit can be lifted, as implemented in connection.py."""

    def lift_time_limit(self) -> None: ...


class StreamingResponse(web.StreamResponse):
    """A long-lived response. A handler calls `open`, then `send`, and finally returns it."""

    @classmethod
    async def open(cls, request: web.BaseRequest, headers: Mapping[str, str]) -> Self:
        """Start the response, or raise LimitError if too many are already open."""
        response = cls(headers={"Server": "stead", "Cache-Control": "no-store", **headers})
        response.force_close()
        cast("LongLivedConnection", request.protocol).lift_time_limit()
        await response.prepare(request)
        return response

    async def send(self, data: bytes) -> None:
        """Send data to the client.

        Raise ConnectionError if the client has disconnected, or TimeoutError if it has stopped
        reading.
        """
        try:
            async with asyncio.timeout(IDLE_TIMEOUT_S):
                await self.write(data)
        except TimeoutError:
            transport = self._req.transport if self._req is not None else None
            if transport is not None:
                transport.abort()  # Otherwise, finishing the response would wait for the client.
            raise
