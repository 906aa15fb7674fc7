"""Server-sent events for refreshing pages and following logs.

A change event does not say what has changed. The browser reloads the page, so the operator's
current permissions apply. Each stream ends after STREAM_LIFETIME_S seconds, and the browser then
reconnects.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, Final

from aiohttp import web

from steadlib.cli.text_layout import SafeOutputDecoder
from steadlib.errors import NotFoundError
from supervisor.features.gateway.streaming_response import StreamingResponse
from supervisor.model.messages.logs import GetLogs, LogQuery

if TYPE_CHECKING:
    from supervisor.features.web_base.context import PageContext

# The lifetime of an event stream. The browser reconnects automatically.
STREAM_LIFETIME_S: Final = 600.0
LOG_LINES: Final = 200  # The number of log lines shown on a page.
# The minimum interval between events, since a large rollout changes constantly.
MIN_INTERVAL_S: Final = 1.0
KEEPALIVE_S: Final = 15.0
RETRY_LATER: Final = b"retry: 10000\n\n"  # The browser's reconnection delay, in milliseconds.
HEADERS: Final = {"Content-Type": "text/event-stream", "X-Accel-Buffering": "no"}


async def stream_changes(context: PageContext) -> web.StreamResponse:
    """Send an event whenever the state of the ring changes."""
    response = await StreamingResponse.open(context.request, HEADERS)
    changed = context.host.changed
    change_count = changed.count
    # The client has disconnected, or STREAM_LIFETIME_S has elapsed.
    with suppress(ConnectionError, TimeoutError):
        async with asyncio.timeout(STREAM_LIFETIME_S):
            while True:
                previous_count = change_count
                change_count = await changed.wait_for_change_since(previous_count, KEEPALIVE_S)
                if change_count != previous_count:
                    await response.send(b"event: changed\ndata:\n\n")
                else:
                    await response.send(b": alive\n\n")  # A comment keeps the connection open.
                await asyncio.sleep(MIN_INTERVAL_S)
    return response


async def stream_log(context: PageContext, member: str, service: str) -> web.StreamResponse:
    """Stream the last lines of a service's log, followed by new lines.

    An error results in an HTTP error status, which stops the browser from reconnecting.
    """
    stream = None
    with suppress(NotFoundError):
        stream = await context.call(
            GetLogs(service, LogQuery(most=LOG_LINES, follow=True)), on=member
        )
    if not isinstance(stream, AsyncGenerator):  # There is no output yet.
        response = await StreamingResponse.open(context.request, HEADERS)
        await response.send(RETRY_LATER)
        return response
    async with aclosing(stream):
        response = await StreamingResponse.open(context.request, HEADERS)
        decoder = SafeOutputDecoder()
        with suppress(ConnectionError, TimeoutError):
            async with asyncio.timeout(STREAM_LIFETIME_S):
                async for part in stream:
                    text = "".join(decoder.feed(line.raw) for line in GetLogs.read_part(part))
                    await response.send(f"event: lines\ndata: {json.dumps(text)}\n\n".encode())
    return response
