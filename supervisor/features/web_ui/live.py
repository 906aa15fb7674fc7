"""Provide the new lines of a log to a page that follows it (see steadlib/web/static/live.js).

Every line is delivered once. If more lines have arrived than a page can take, a marker says so.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import msgspec
from aiohttp import web
from msgspec import Struct

from steadlib.cli.text_layout import SafeOutputDecoder
from steadlib.errors import NotFoundError, SteadError, UsageError
from steadlib.web.pages import in_order
from supervisor.features.web_base.context import PageContext, limit_wait
from supervisor.features.web_base.rendering import LOG_TEXT_MAX, render_json
from supervisor.features.web_ui.hosts import get_host_line
from supervisor.features.web_ui.log_position import LogPosition, reaches_back, select_unread
from supervisor.model.messages.logs import GetLogs, LogQuery, StreamedLine

LOG_LINES: Final = 200  # The number of log lines with which a page starts.
# The numbers of lines to request in turn, until they include the last one that the page has shown.
# A page cannot hold more than the largest number of short lines.
WINDOW_SIZES: Final = (LOG_LINES, 1000, 5000)
GAP_MARKER: Final = "[Some lines are omitted here. Filter or download the log to see them.]\n"


class LogUpdate(Struct, frozen=True, kw_only=True):
    """The response to a page's request for new lines.

    `unfinished` is a last line that has no line end yet, and replaces the previous such line. The
    page passes `position` with its next request.
    """

    text: str = ""
    unfinished: str = ""
    position: str = ""
    error: str = ""


async def send_new_lines(context: PageContext, member: str, service: str) -> web.Response:
    """Respond with the lines that follow the position in the query parameter `after`."""
    position = _parse_position(context.query("after"))
    try:
        async with limit_wait(get_host_line(context.host, member).name):
            update = await read_update(context, member, service, position)
    except SteadError as error:
        update = LogUpdate(error=f"{error.describe()}.")
    return render_json(update)


def _parse_position(text: str) -> LogPosition | None:
    try:
        return msgspec.json.decode(text or "null", type=LogPosition | None)
    except msgspec.DecodeError:
        raise UsageError("the position in the log", "is invalid", next="reload the page") from None


async def read_update(
    context: PageContext, member: str, service: str, position: LogPosition | None
) -> LogUpdate:
    """Return the lines after a position, or the last lines if there is no position."""
    for size in WINDOW_SIZES:
        window = await _fetch_last_lines(context, member, service, size)
        is_continuous = len(window) < size or reaches_back(window, position)
        if is_continuous:
            break
    unfinished = [window.pop()] if window and not window[-1].raw.endswith(b"\n") else []
    unread, next_position = select_unread(window, position)
    text = _decode(unread)
    if len(text) > LOG_TEXT_MAX:
        text = GAP_MARKER + text[-LOG_TEXT_MAX:]
    elif not is_continuous:
        text = GAP_MARKER + text
    return LogUpdate(
        text=text,
        unfinished=_decode(unfinished),
        position=msgspec.json.encode(next_position).decode(),
    )


async def _fetch_last_lines(
    context: PageContext, member: str, service: str, count: int
) -> list[StreamedLine]:
    with suppress(NotFoundError):  # There is no output yet.
        parts = context.stream_reply(GetLogs(service, LogQuery(most=count)), on=member)
        return [line async for part in parts for line in GetLogs.read_part(part)]
    return []


def _decode(lines: Sequence[StreamedLine]) -> str:
    raw = b"".join(line.raw.removesuffix(b"\n") + b"\n" for line in lines)
    return str(in_order(SafeOutputDecoder().feed(raw)))
