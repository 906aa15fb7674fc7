"""An aiohttp connection handler with the limits that all of Stead's servers share.

The handler records how long it has been idle or waiting for complete headers, so that
idle_connections.py can close it. A client that reads a response too slowly is disconnected.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final

from aiohttp import web

from steadlib import limits
from steadlib.server.connection_slots import ConnectionSlot

# The limit per request. Browsers send about twenty fields, and proxies add more.
HEADER_FIELDS: Final = 100


class HttpConnection(web.RequestHandler):
    """The handler of one HTTP connection. Its timestamps use the event loop's clock.

    `on_disconnect` is called when the client disconnects, because aiohttp may continue to process
    the request.
    """

    __slots__ = (
        "_slot",
        "awaiting_headers_since",
        "idle_since",
        "on_disconnect",
    )

    def __init__(self, server: web.Server, slot: ConnectionSlot, **options: Any) -> None:
        super().__init__(
            server,
            access_log=None,  # type: ignore[arg-type]  # None disables the access log
            auto_decompress=False,
            max_line_size=limits.HTTP_HEADER_LINE_MAX,
            max_field_size=limits.HTTP_HEADER_LINE_MAX,
            max_headers=HEADER_FIELDS,
            **options,
        )
        self._slot = slot

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        # When the connection opened, or when the first byte of incomplete headers arrived.
        self.awaiting_headers_since: float | None = self._loop.time()
        self.idle_since: float | None = None  # When the last request finished.
        self.on_disconnect: Callable[[], None] | None = None
        super().connection_made(transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        self._slot.release()
        super().connection_lost(exc)
        if self.on_disconnect is not None:
            self.on_disconnect()

    def data_received(self, data: bytes) -> None:
        super().data_received(data)
        # The first request's headers can arrive in parts before aiohttp starts to wait for them, so
        # also check that it has parsed a request.
        has_complete_headers = not self._is_awaiting_headers and self._request_count
        if has_complete_headers:
            self.awaiting_headers_since = None
        elif self.awaiting_headers_since is None and data.strip(b"\r\n"):
            # Some clients send an empty line after a body, which does not begin a request.
            self.awaiting_headers_since = self._loop.time()

    async def finish_response(
        self, request: web.BaseRequest, resp: web.StreamResponse, start_time: float | None
    ) -> tuple[Any, bool]:
        """Send the response, and abort the connection if the client reads too slowly."""
        transport = self.transport
        try:
            transfer_s = (resp.content_length or 0) / limits.SERVER_DOWNLOAD_RATE_MIN
            async with asyncio.timeout(limits.DOWNLOAD_GRACE_S + transfer_s):
                return await super().finish_response(request, resp, start_time)
        except TimeoutError:
            if transport is not None:
                transport.abort()
            return resp, True  # True tells aiohttp that the connection was reset.

    @property
    def _is_awaiting_headers(self) -> bool:
        """Whether aiohttp is waiting for the headers of the next request."""
        waiter = self._waiter
        return waiter is not None and not waiter.done()
