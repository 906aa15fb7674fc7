"""Search a service's log by text and time range, for display or download.

Lines are redacted before they are searched (see commands/services/reading.py), so a search cannot
be used to confirm a hidden value.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from datetime import UTC, datetime
from typing import Final

from aiohttp import web

from steadlib.cli.text_layout import SafeOutputDecoder
from steadlib.errors import ErrorCode, NotFoundError, SteadError
from supervisor.base import clock
from supervisor.base.control.names import parse_service_name
from supervisor.base.duration import parse_period
from supervisor.features.gateway.streaming_response import StreamingResponse
from supervisor.features.web_base.context import PageContext
from supervisor.features.web_base.rendering import LOG_TEXT_MAX
from supervisor.features.web_ui.hosts import get_host_line
from supervisor.model.messages.logs import GetLogs, LogQuery

SHOWN_LINES_MAX: Final = 1000  # The maximum number of lines on the page.
# The number of lines searched at the end of the time range. This takes about one second of CPU
# time.
SEARCHED_LINES_MAX: Final = 50_000
SEARCH_S: Final = 20.0  # This must be shorter than a connection's time limit.
FIELDS: Final = ("text", "since", "until")


async def show(context: PageContext, member: str, name: str) -> tuple[str, dict[str, object]]:
    """Return the template name and values for the results of a search in a service's log."""
    filters = {field: context.query(field) for field in FIELDS}
    host_line = get_host_line(context.host, member)
    limit = SEARCHED_LINES_MAX if filters["text"] else SHOWN_LINES_MAX
    lines = deque[str](maxlen=SHOWN_LINES_MAX)
    read_count = 0
    match_count = 0
    notes: list[str] = []
    failed = False
    try:
        async with (
            asyncio.timeout(SEARCH_S),
            aclosing(_search_lines(context, member, name, limit)) as parts,
        ):
            async for count, matches in parts:
                read_count += count
                match_count += len(matches)
                lines += (
                    SafeOutputDecoder().feed(raw if raw.endswith(b"\n") else raw + b"\n")
                    for raw in matches
                )
    except TimeoutError:
        notes.append(
            f"The search timed out after {SEARCH_S:g} s, before reaching the newest lines. "
            "Choose a shorter time range."
        )
    except SteadError as error:
        failed = True
        next_step = f". Next: {error.next}" if error.next else ""
        notes.append(f"{error.describe()}{next_step}")
    _trim_to_page_size(lines)
    is_limit_reached = read_count >= limit
    if is_limit_reached and filters["text"]:
        notes.append(
            f"Only the last {limit:,} lines in this time range were searched. "
            "Download the log to search all lines."
        )
    if len(lines) < match_count or (is_limit_reached and not filters["text"]):
        notes.append(f"Showing the last {len(lines):,} lines. Download the log to get all lines.")
    return "logs.html", {
        "host": host_line,
        "service": name,
        "asked": filters,  # The search form's current values.
        "log": "".join(lines),
        "count": match_count,
        "notes": notes,
        "failed": failed,
    }


def _trim_to_page_size(lines: deque[str]) -> None:
    """Drop the oldest lines until at most LOG_TEXT_MAX characters remain."""
    size = sum(map(len, lines))
    while size > LOG_TEXT_MAX:
        size -= len(lines.popleft())


async def download(context: PageContext, member: str, name: str) -> web.StreamResponse:
    """Stream all matching lines as a file download.

    An error before the first line produces an error page. A later error is written as the last line
    of the file.
    """
    service_name, _group = parse_service_name(name)
    timestamp = clock.format_timestamp(clock.wall()).replace(":", "")
    headers = {
        "Content-Type": "text/plain; charset=utf-8",
        "Content-Disposition": f'attachment; filename="{service_name}-{timestamp}.log"',
        "X-Content-Type-Options": "nosniff",
    }
    async with aclosing(_search_lines(context, member, name, max_lines=None)) as parts:
        first_part = await anext(parts, None)
        first_batch = first_part[1] if first_part else []
        response = await StreamingResponse.open(context.request, headers)
        with suppress(ConnectionError, TimeoutError):  # The client has disconnected.
            await response.send(b"".join(first_batch))
            try:
                async for _, matches in parts:
                    await response.send(b"".join(matches))
            except SteadError as error:
                await response.send(f"\nstead: this download is incomplete: {error}\n".encode())
    return response


async def _search_lines(
    context: PageContext, member: str, name: str, max_lines: int | None
) -> AsyncGenerator[tuple[int, list[bytes]]]:
    """Yield the number of lines read and the matching lines for each batch of the log."""
    time_range = parse_period(
        context.query("since"),
        context.query("until"),
        datetime.fromtimestamp(clock.wall(), UTC),
        prefix="",
    )
    since, until = (limit.timestamp() if limit else None for limit in time_range)
    search_text = context.query("text").casefold()
    request = GetLogs(name, LogQuery(most=max_lines, since=since, until=until))
    try:
        async with aclosing(context.stream_reply(request, on=member)) as parts:
            async for part in parts:
                lines = request.read_part(part)
                matches = [
                    line.raw
                    for line in lines
                    if search_text in line.raw.decode(errors="replace").casefold()
                ]
                yield len(lines), matches
    except NotFoundError as error:
        if error.error_code != ErrorCode.EMPTY_LOG:  # An empty log is not an error.
            raise
