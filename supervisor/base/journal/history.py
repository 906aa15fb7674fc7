"""Parse the journal, filter it by service and collapse repeated entries.

The journal is the supervisor's log of its decisions and their reasons.
The history of a service includes the entries about the service itself, about its group
(configuration and files) and about the supervisor as a whole. Unreadable lines are counted and
skipped, because a power failure can truncate the journal in the middle of a line.

A repeating sequence of entries, such as a crash loop, is shown once, with the number of repetitions
and the time of the first. Entries that differ only in the numbers in their messages count as equal.

This module performs no I/O.
"""

from __future__ import annotations

import json
import re
from collections.abc import Container, Iterable, Mapping, Sequence
from typing import Final

import msgspec
from msgspec import Struct

from supervisor.base.journal.redaction import restore_values

# The key that holds the setting values redacted from an entry's message (see redaction.py).
VALUES_KEY: Final = "values"
SUPERVISOR_SUBJECT: Final = "supervisor"  # The subject of entries that apply to all services.
# The longest cycle that is detected. This covers one iteration of a crash loop (waiting,
# initializing, spawning, starting, stopping, finishing, backoff) and one more entry.
MAX_CYCLE_LENGTH: Final = 8
MIN_REPETITIONS: Final = 3  # The minimum number of repetitions for a cycle to be collapsed.
NUMBER_PATTERN: Final = re.compile(r"\d+(?:\.\d+)?")  # Matches `3` and `1.5`.


class JournalEntry(Struct, frozen=True, kw_only=True):
    """A parsed line of the journal.

    `at` is the stored ISO 8601 timestamp in UTC, which sorts correctly as a string. `data` holds
    the line's remaining keys.
    """

    at: str
    kind: str
    subject: str
    message: str = msgspec.field(name="because")
    data: Mapping[str, object]

    @property
    def state(self) -> str:
        return str(self.data.get("state", ""))


class JournalLine(Struct, frozen=True, kw_only=True):
    """A journal entry prepared for display.

    If the entry starts a collapsed cycle, `repetitions` is the number of repetitions,
    `cycle_length` is the number of entries in the cycle, and `since` is the time of the first
    repetition.
    """

    entry: JournalEntry
    repetitions: int = msgspec.field(name="turns", default=1)
    cycle_length: int = msgspec.field(name="length", default=1)
    since: str = ""


def parse(lines: Iterable[bytes], *, restore: bool = True) -> tuple[list[JournalEntry], int]:
    """Parse journal lines, and return the entries in order and the count of invalid lines.

    If `restore` is true, put redacted setting values back into the messages. Do this only for users
    who may see those values.
    """
    entries: list[JournalEntry] = []
    invalid_count = 0
    for raw in lines:
        # A power failure leaves NUL bytes in place of unsynced lines.
        line = raw.rpartition(b"\0")[2]
        if raw and not line.strip():
            continue
        try:
            record = json.loads(line)
        except ValueError, RecursionError:
            invalid_count += 1
            continue
        if not isinstance(record, dict):
            invalid_count += 1
            continue
        fields = [record.get(key) for key in ("at", "kind", "subject", "because")]
        if not all(isinstance(field, str) for field in fields):
            invalid_count += 1
            continue
        at, kind, subject, message = map(str, fields)
        if restore and isinstance(values := record.get(VALUES_KEY), dict):
            message = restore_values(message, values)
        data = {
            key: value
            for key, value in record.items()
            if key not in ("at", "kind", "subject", "because", VALUES_KEY)
        }
        entries.append(JournalEntry(at=at, kind=kind, subject=subject, message=message, data=data))
    return entries, invalid_count


def entry_to_dict(entry: JournalEntry) -> dict[str, object]:
    """Convert an entry to a dictionary in the journal's storage format."""
    return {
        "at": entry.at,
        "kind": entry.kind,
        "subject": entry.subject,
        "because": entry.message,
        **entry.data,
    }


def find_last_release(lines: Iterable[bytes], service: str, states: Container[str]) -> str:
    """Return the release that the service ran when it was last in one of the given states.

    Return an empty string if no entry records such a release.
    """
    quoted_name = json.dumps(service).encode()
    entries, _ = parse(line for line in lines if quoted_name in line)
    for entry in reversed(entries):
        if entry.subject == service and entry.state in states and entry.data.get("release"):
            return str(entry.data["release"])
    return ""


def filter_entries(
    entries: Iterable[JournalEntry], service: str | None, *, since: str = "", horizon: str = ""
) -> list[JournalEntry]:
    """Return the entries that are relevant to a service, or all entries if it is None.

    These are the entries about the service and its group, plus the supervisor's entries that follow
    the first of them.

    Entries older than `since` are omitted. An entry dated after `horizon` was written by a clock
    that was running ahead, so it is treated as if it had the time of the preceding entry.
    """
    recent: list[JournalEntry] = []
    written_at = ""
    for entry in entries:
        if not horizon or entry.at <= horizon:
            written_at = entry.at
        if written_at >= since:
            recent.append(entry)
    if service is None:
        return recent
    group_prefix = f"{service}."
    has_started = False
    relevant: list[JournalEntry] = []
    for entry in recent:
        is_about_service = entry.subject == service or entry.subject.startswith(group_prefix)
        has_started = has_started or is_about_service
        if is_about_service or (has_started and entry.subject == SUPERVISOR_SUBJECT):
            relevant.append(entry)
    return relevant


def _find_cycle(signatures: Sequence[object], start: int) -> tuple[int, int]:
    """Return the length and repetitions of the shortest cycle at `start`, or (1, 1) if none."""
    for length in range(1, MAX_CYCLE_LENGTH + 1):
        cycle = signatures[start : start + length]
        repetitions = 1
        next_start = start + length
        while signatures[next_start : next_start + length] == cycle:
            repetitions += 1
            next_start += length
        if repetitions >= MIN_REPETITIONS:
            return length, repetitions
    return 1, 1


def collapse_cycles(entries: Sequence[JournalEntry]) -> list[JournalLine]:
    """Replace each cycle that repeats at least MIN_REPETITIONS times with its last repetition.

    If several cycle lengths match, use the shortest.
    """
    signatures = [
        (entry.kind, entry.subject, entry.state, NUMBER_PATTERN.sub("#", entry.message))
        for entry in entries
    ]
    lines: list[JournalLine] = []
    index = 0
    while index < len(entries):
        length, repetitions = _find_cycle(signatures, index)
        if repetitions == 1:
            lines.append(JournalLine(entry=entries[index]))
            index += 1
            continue
        last_start = index + (repetitions - 1) * length
        first_entry, *other_entries = entries[last_start : last_start + length]
        lines.append(
            JournalLine(
                entry=first_entry,
                repetitions=repetitions,
                cycle_length=length,
                since=entries[index].at,
            )
        )
        lines += [JournalLine(entry=entry) for entry in other_entries]
        index += repetitions * length
    return lines
