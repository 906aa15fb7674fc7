"""Tests for splitting, parsing and formatting log lines."""

from __future__ import annotations

import json
from datetime import UTC, datetime

from supervisor.service.logs.line import (
    LineSplitter,
    LogLine,
    filter_by_time,
    format_as_json,
    format_as_text,
    parse_log_lines,
)

NOW = datetime(2026, 11, 27, 12, 0, 0, tzinfo=UTC)
RAW_LINES = [
    b"rest\n",
    b"2026-11-27T01:00:00.000Z a\n",
    b"tail of a\n",
    b"2026-11-27T02:00:00.000Z b\n",
]


def test_line_without_timestamp_inherits_previous_one() -> None:
    lines = list(parse_log_lines(RAW_LINES, "run"))
    # Compare the hour of each timestamp.
    assert [line.at[11:13] for line in lines] == ["", "01", "01", "02"]
    assert [line.text for line in lines] == ["rest", "a", "tail of a", "b"]
    assert [
        line.text for line in filter_by_time(lines, since="2026-11-27T01:00:00.000Z", until="")
    ] == [
        "a",
        "tail of a",
        "b",
    ]
    assert [
        line.text
        for line in filter_by_time(
            lines, since="2026-11-27T00:59", until="2026-11-27T02:00:00.000Z"
        )
    ] == ["a", "tail of a"]


def test_json_format_emits_one_object_per_line() -> None:
    """A line that is a valid JSON object is embedded as `data`. Any other line becomes `text`."""
    at = "2026-11-27T01:00:00.000Z"

    def to_json(text: bytes) -> dict[str, object]:
        return json.loads(
            format_as_json(LogLine(at, "run", at.encode() + b" " + text + b"\n"), "web")
        )

    assert to_json(b'{"level": "warn", "n": 1}') == {
        "at": at,
        "service": "web",
        "stream": "run",
        "data": {"level": "warn", "n": 1},
    }
    for text in (b'{"broken', b"[1]", b'{"n": NaN}', b"{" * 50_000, b"plain \xff"):
        assert to_json(text)["text"] == text.decode(errors="replace")


def test_text_format_optionally_adds_stream_name() -> None:
    line = list(parse_log_lines(RAW_LINES, "init"))[1]
    assert format_as_text(line, with_stream=False) == RAW_LINES[1]
    assert format_as_text(line, with_stream=True) == b"2026-11-27T01:00:00.000Z init: a\n"


def test_splitter_buffers_partial_lines_up_to_limit() -> None:
    # A partial line of more than 8 bytes is emitted without waiting for its newline.
    splitter = LineSplitter(8)
    assert [splitter.feed(block) for block in (b"ab", b"c\nd\nef", b"g\n", b"x" * 9, b"y\n")] == [
        [],
        [b"abc\n", b"d\n"],
        [b"efg\n"],
        [b"xxxxxxxxx\n"],
        [b"y\n"],
    ]
