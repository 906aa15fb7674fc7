"""Find the archived files with which a standby reaches the end of the archive.

Each promotion begins a new *timeline*. Its *history* file lists the position at which each earlier
timeline has ended. The segment in which a timeline begins also has the log before that position.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from supervisor.backups.log_rules import SEGMENT_SIZE

HISTORY_LINE: Final = re.compile(r"(?m)^(\d+)\t([0-9A-F]+)/([0-9A-F]+)")
SEGMENTS_IN_4_GIB: Final = 2**32 // SEGMENT_SIZE


class Position(Struct, frozen=True):
    timeline: int
    lsn: int


def name_segment(timeline: int, number: int) -> str:
    high, low = divmod(number, SEGMENTS_IN_4_GIB)
    return f"{timeline:08X}{high:08X}{low:08X}"


def name_history(timeline: int) -> str:
    return f"{timeline:08X}.history"


def parse_history(text: str) -> dict[int, int]:
    """Return the position at which each earlier timeline has ended."""
    lines = HISTORY_LINE.findall(text)
    return {int(timeline): int(high, 16) * 2**32 + int(low, 16) for timeline, high, low in lines}


def shorten_history(text: str, timeline: int) -> str:
    """Return the history of an earlier timeline."""
    lines = (line for line in text.splitlines(keepends=True) if HISTORY_LINE.match(line))
    return "".join(line for line in lines if int(line.split()[0]) < timeline)


def list_segments(
    start: Position, timeline: int, last: int, ends: Mapping[int, int]
) -> list[str] | None:
    """Return the segments from `start` to the segment `last` of a timeline with the history `ends`.

    Return None if that timeline does not contain `start`.
    """
    if start.timeline != timeline and ends.get(start.timeline, -1) < start.lsn:
        return None
    names = []
    for number in range(start.lsn // SEGMENT_SIZE, last + 1):
        outlasting = (earlier for earlier, end in ends.items() if end // SEGMENT_SIZE > number)
        names.append(name_segment(min(outlasting, default=timeline), number))
    return names
