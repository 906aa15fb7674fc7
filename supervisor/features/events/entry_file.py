"""Store the event timeline in `<root>/sup/default/events.jsonl`, using blocking I/O."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from steadlib.limits import MIB
from supervisor.base.rotating_file import RotatingFile
from supervisor.model.timeline.core.entry import Entry, parse

# The file is rotated at this size, which holds about 7,000 events. One older file is kept.
EVENTS_MAX: Final = 1 * MIB


def append(path: Path, entries: Iterable[Entry]) -> None:
    """Append entries, or raise OSError."""
    RotatingFile(path, EVENTS_MAX).append(b"".join(entry.to_json_line() for entry in entries))


def read(path: Path) -> Iterator[Entry]:
    """Return the undamaged entries, newest first."""
    return filter(None, map(parse, RotatingFile(path, EVENTS_MAX).read(newest_first=True)))
