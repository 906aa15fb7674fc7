"""Tests of building CloudWatch Logs batches within the limits of PutLogEvents.

`build_batch` returns the events and the number of lines that it consumed.
"""

from __future__ import annotations

import json

from supervisor.features.log_forwarding.cloudwatch import (
    ServiceReading,
    format_metric_line,
)
from supervisor.features.log_forwarding.log_events import (
    BATCH_BYTES_MAX,
    BATCH_EVENTS_MAX,
    CLOUDWATCH_LINE_MAX,
    EVENT_OVERHEAD,
    build_batch,
    describe_rejected_events,
    parse_timestamp_ms,
)

TIMESTAMP = b"2026-01-31T12:00:00.001Z "
TIMESTAMP_MS = 1769860800001


def test_line_without_a_timestamp_inherits_the_previous_one() -> None:
    """An empty line becomes a space, because AWS rejects empty messages."""
    events, count = build_batch(
        [b"rest\n", TIMESTAMP + b"one\n", b"two\n", TIMESTAMP + b"\n"], default_ms=TIMESTAMP_MS - 7
    )
    assert [(event["timestamp"] - TIMESTAMP_MS, event["message"]) for event in events] == [
        (-7, "rest"),
        (0, "one"),
        (0, "two"),
        (0, " "),
    ]
    assert count == 4


def test_timestamp_is_parsed_from_json_journal_lines() -> None:
    assert parse_timestamp_ms(b'{"at": "2026-01-31T12:00:00Z", "kind": "x"}\n') == TIMESTAMP_MS - 1
    assert parse_timestamp_ms(b'{"at": "never"}\n') == 0


def test_events_are_sorted_by_timestamp() -> None:
    """Lines can be out of order after the clock was set back."""
    later = TIMESTAMP.replace(b"12:00:00", b"12:00:05")
    events, count = build_batch([later + b"a\n", TIMESTAMP + b"b\n", b"c\n"], default_ms=0)
    assert ([event["message"] for event in events], count) == (["b", "c", "a"], 3)


def test_batch_respects_the_count_size_and_24_hour_limits() -> None:
    assert (
        build_batch([TIMESTAMP + b"x\n"] * (BATCH_EVENTS_MAX + 5), default_ms=0)[1]
        == BATCH_EVENTS_MAX
    )
    events, count = build_batch([TIMESTAMP + "é".encode() * 5000 + b"\n"] * 200, default_ms=0)
    assert count == len(events) == BATCH_BYTES_MAX // (10_000 + EVENT_OVERHEAD)
    next_day = TIMESTAMP.replace(b"-01-31T", b"-02-01T")
    assert build_batch([TIMESTAMP + b"a\n", next_day + b"b\n"], default_ms=0)[1] == 1


def test_oversized_line_is_truncated_without_blocking_later_lines() -> None:
    events, count = build_batch(
        [TIMESTAMP + b"x" * (2 * BATCH_BYTES_MAX) + b"\n", TIMESTAMP + b"next\n"], default_ms=0
    )
    assert ([len(event["message"]) for event in events], count) == ([CLOUDWATCH_LINE_MAX, 4], 2)


def test_a_metric_line_names_its_metrics_and_dimensions() -> None:
    reading = ServiceReading(group="web.default", up=True, ready=True, healthy=False, restarts=5)
    document = json.loads(
        format_metric_line(reading, ring="prod", host="h1", at_ms=TIMESTAMP_MS, restarts_before=3)
    )
    directive = document["_aws"]["CloudWatchMetrics"][0]
    assert {metric["Name"]: document[metric["Name"]] for metric in directive["Metrics"]} == {
        "up": 1,
        "ready": 1,
        "healthy": 0,
        "restarts": 2,
    }
    assert [document[name] for name in directive["Dimensions"][-1]] == ["prod", "web.default", "h1"]


def test_lines_that_aws_drops_from_an_accepted_call_are_counted() -> None:
    """AWS reports the rejected ranges as indexes into the sorted batch."""
    assert describe_rejected_events({"nextSequenceToken": "1"}, count=9) == ""
    rejections = {
        "tooOldLogEventEndIndex": 2,
        "expiredLogEventEndIndex": 3,
        "tooNewLogEventStartIndex": 7,
    }
    assert describe_rejected_events({"rejectedLogEventsInfo": rejections}, count=9) == (
        "5 of 9 lines were rejected: 3 too old for CloudWatch, 2 with timestamps in the future "
        "(check this host's clock)"
    )
