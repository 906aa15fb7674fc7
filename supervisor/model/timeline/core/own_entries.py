"""Publish the events that only this host can observe: crashes, and who ran which command.

Each event is stored as an `Entry` of the event history. A host gossips its most recent entries to
the others in a ring record, called a fact:

    member/<id>/events     {"rows": [[id, at, kind, group, text, by, rollout, code], …]}
"""

from __future__ import annotations

from collections import deque
from hashlib import blake2b
from typing import Final

from steadlib.errors import InputError
from steadlib.limits import (
    FACT_NAME_MAX,
    FACT_REASON_MAX,
    GROUP_AUTHOR_MAX,
    RING_FACT_MAX,
    ROLLOUT_ID_MAX,
)
from steadlib.wire import decode_map, encode
from supervisor.base.text import coerce_timestamp, one_line, shorten_line
from supervisor.model.timeline.core.entry import Entry, EntryCode, EntryKind

FACT_NAME: Final = "events"
# The number of entries buffered until this host has written them to disk.
BUFFERED_ENTRIES_MAX: Final = 256
# The size limit of the fact in bytes. Every host stores one such fact for each host in the ring.
PUBLISHED_BYTES_MAX: Final = 1024


class OwnEntries:
    """A bounded buffer of the events that this host has observed."""

    def __init__(self) -> None:
        self._entries: deque[Entry] = deque(maxlen=BUFFERED_ENTRIES_MAX)
        self.recorded_count = 0

    def record(
        self,
        at: float,
        kind: EntryKind,
        text: str,
        *,
        group: str = "",
        by: str = "",
        rollout: str = "",
        code: EntryCode = EntryCode.INFO,
    ) -> None:
        """Add an event that occurred at the Unix time `at` and was caused by the user `by`."""
        self.recorded_count += 1
        entry_id = blake2b(
            f"{at} {self.recorded_count} {text}".encode(errors="replace"), digest_size=6
        ).hexdigest()
        text, by = shorten_line(text, FACT_REASON_MAX), one_line(by, GROUP_AUTHOR_MAX)
        self._entries.append(
            Entry(
                at=at,
                kind=str(kind),
                text=text,
                group=group,
                by=by,
                id=entry_id,
                rollout=one_line(rollout, ROLLOUT_ID_MAX),
                code=str(code),
            )
        )

    @property
    def entries(self) -> list[Entry]:
        return list(self._entries)

    def encode_fact(self) -> bytes:
        """Encode the fact with as many of the newest entries as fit in PUBLISHED_BYTES_MAX."""
        rows = list[list[object]]()
        for entry in reversed(self._entries):
            rows.append(
                [
                    entry.id,
                    entry.at,
                    entry.kind,
                    entry.group,
                    entry.text,
                    entry.by,
                    entry.rollout,
                    entry.code,
                ]
            )
            if len(rows) > 1 and len(encode({"rows": rows})) > PUBLISHED_BYTES_MAX:
                rows.pop()
                break
        return encode({"rows": rows})


def decode_entries(body: bytes) -> list[Entry]:
    """Parse the events published by another host, skipping invalid rows."""
    try:
        rows = decode_map(body, subject=FACT_NAME, limit=RING_FACT_MAX).get("rows")
    except InputError:
        return []
    if not isinstance(rows, list):
        return []
    entries = []
    for row in rows:
        if not isinstance(row, list) or len(row) < 8:
            continue
        entry_id, at, kind, group, text, author, rollout, code = row[:8]
        entries.append(
            Entry(
                id=one_line(entry_id, FACT_NAME_MAX),
                at=coerce_timestamp(at),
                kind=one_line(kind, FACT_NAME_MAX),
                group=one_line(group, 2 * FACT_NAME_MAX),
                text=shorten_line(text, FACT_REASON_MAX),
                by=one_line(author, GROUP_AUTHOR_MAX),
                rollout=one_line(rollout, ROLLOUT_ID_MAX),
                code=one_line(code, FACT_NAME_MAX),
            )
        )
    return entries
