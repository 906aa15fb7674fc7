"""Find the log lines that a page has not shown yet.

A host can only be asked for the last lines of a log, so a page polls for a *window* of them, and
passes the *position* up to which it has read. A line is identified by its stream, its timestamp
and its number among that stream's lines with this timestamp. The log has two streams, because the
instances of a service alternate during updates.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from msgspec import Struct

from supervisor.model.messages.logs import StreamedLine


class LineKey(NamedTuple):
    at: str
    number: int


class LogPosition(Struct, frozen=True, kw_only=True):
    """The last line that was read from each stream.

    `since` is the timestamp of the first line that was read. It applies to all other streams.
    """

    since: str
    last_lines: Mapping[str, LineKey]


def number_lines(window: Sequence[StreamedLine]) -> list[LineKey]:
    counts = Counter[tuple[str, str]]()
    keys = []
    for line in window:
        counts[line.stream, line.at] += 1
        keys.append(LineKey(line.at, counts[line.stream, line.at]))
    return keys


def reaches_back(window: Sequence[StreamedLine], position: LogPosition | None) -> bool:
    """Return whether a part of a log starts early enough to continue from a position.

    It must start before the position's timestamp, or its lines would get the wrong numbers.
    """
    if position is None:
        return window[0].at != window[-1].at
    latest = max((key.at for key in position.last_lines.values()), default=position.since)
    return window[0].at < latest


def select_unread(
    window: Sequence[StreamedLine], position: LogPosition | None
) -> tuple[list[StreamedLine], LogPosition | None]:
    """Return the lines of a window that follow a position, and the position after them."""
    if not window:
        return [], position
    keys = number_lines(window)
    since = position.since if position is not None else window[0].at
    last_read = position.last_lines if position is not None else {}
    # The order in the file counts where it is known, because the clock can be set back.
    read_until = {
        line.stream: index
        for index, (line, key) in enumerate(zip(window, keys, strict=True))
        if last_read.get(line.stream) == key
    }
    unread = []
    last_lines = dict(last_read)
    for index, (line, key) in enumerate(zip(window, keys, strict=True)):
        if line.stream in read_until:
            is_unread = index > read_until[line.stream]
        else:
            is_unread = position is None or key > last_read.get(line.stream, LineKey(since, 0))
        if is_unread:
            unread.append(line)
            last_lines[line.stream] = key
    return unread, LogPosition(since=since, last_lines=last_lines)
