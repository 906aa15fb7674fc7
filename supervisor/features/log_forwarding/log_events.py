"""Convert log lines into batches for CloudWatch Logs.

According to the AWS documentation for PutLogEvents, a batch must be in chronological order and is
limited to 1,048,576 bytes, 10,000 events and a span of 24 hours.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import Any, Final, TypedDict

from steadlib.limits import KIB
from supervisor.service.logs.reader import TIMESTAMP_LENGTH, has_timestamp, strip_timestamp

# The maximum size of a message. AWS accepts 1 MiB, but less in some regions.
CLOUDWATCH_LINE_MAX: Final = 256 * KIB
BATCH_BYTES_MAX: Final = 1_048_576
EVENT_OVERHEAD: Final = 26  # The overhead in bytes that AWS adds for each event.
BATCH_EVENTS_MAX: Final = 10_000
BATCH_SPAN_MS: Final = 24 * 3_600_000
JOURNAL_PREFIX: Final = b'{"at": "'  # The prefix of every line in the decision journal.


class LogEvent(TypedDict):
    timestamp: int
    message: str


def build_batch(lines: Iterable[bytes], default_ms: int) -> tuple[list[LogEvent], int]:
    """Return the events for one API call and the number of lines that they cover.

    A line without a timestamp inherits that of the previous line, or `default_ms` if it is the
    first.
    """
    events: list[LogEvent] = []
    size = earliest_ms = latest_ms = 0
    timestamp_ms = default_ms
    for line in lines:
        timestamp_ms = parse_timestamp_ms(line) or timestamp_ms
        text = strip_timestamp(line).removesuffix(b"\n").decode(errors="replace")
        message = truncate_message(text) or " "  # AWS rejects empty messages.
        size += len(message.encode()) + EVENT_OVERHEAD
        if events:
            earliest_ms = min(earliest_ms, timestamp_ms)
            latest_ms = max(latest_ms, timestamp_ms)
        else:
            earliest_ms = latest_ms = timestamp_ms
        if (
            size > BATCH_BYTES_MAX
            or len(events) == BATCH_EVENTS_MAX
            or latest_ms - earliest_ms >= BATCH_SPAN_MS
        ):
            break
        events.append({"timestamp": timestamp_ms, "message": message})
    # Lines can be out of order if the clock was set back.
    return sorted(events, key=lambda event: event["timestamp"]), len(events)


def describe_rejected_events(response: Mapping[str, Any], count: int) -> str:
    """Describe the events that AWS dropped from an accepted batch, or return "" if none.

    `count` is the number of events in the batch.
    """
    rejected = response.get("rejectedLogEventsInfo") or {}
    # Events that are too old are at the start of the batch.
    too_old = max(
        rejected.get("tooOldLogEventEndIndex", 0), rejected.get("expiredLogEventEndIndex", 0)
    )
    # Events that are too new are at the end.
    too_new = count - rejected.get("tooNewLogEventStartIndex", count)
    parts = []
    if too_old:
        parts.append(f"{too_old} too old for CloudWatch")
    if too_new:
        parts.append(f"{too_new} with timestamps in the future (check this host's clock)")
    if not parts:
        return ""
    return f"{too_old + too_new} of {count} lines were rejected: {', '.join(parts)}"


def truncate_message(message: str) -> str:
    """Truncate a message to the maximum size of an event."""
    data = message.encode()
    if len(data) <= CLOUDWATCH_LINE_MAX:
        return message
    return data[:CLOUDWATCH_LINE_MAX].decode(errors="ignore")


def parse_timestamp_ms(line: bytes) -> int:
    """Return a line's timestamp in milliseconds since the epoch, or 0 if it has none."""
    if has_timestamp(line):
        text = line[:TIMESTAMP_LENGTH]
    elif line.startswith(JOURNAL_PREFIX):
        text = line[len(JOURNAL_PREFIX) :].partition(b'"')[0]
    else:
        return 0
    try:
        return int(datetime.fromisoformat(text.decode()).astimezone(UTC).timestamp() * 1000)
    except ValueError, OverflowError:
        return 0
