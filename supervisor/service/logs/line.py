"""Parse log lines and format them as text or JSON.

The holder prefixes each line with a UTC timestamp. A line without a timestamp, such as a
continuation or a line written by another program, inherits that of the previous line. Timestamps
share one format, so they are compared as strings. A line that is a JSON object remains an object in
JSON output.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from datetime import UTC, datetime

from supervisor.service.logs.reader import TIMESTAMP_LENGTH, has_timestamp, strip_timestamp


@dataclass(frozen=True, slots=True)
class LogLine:
    """One line of a log.

    `at` is the timestamp as written in the log, or empty if it is unknown. `stream` is `run` or the
    name of a hook. `raw` includes the timestamp and the newline.
    """

    at: str
    stream: str
    raw: bytes
    # The sort key, which equals `at` unless the clock was running ahead.
    sorted_at: str = field(default="", compare=False)

    @property
    def text(self) -> str:
        return strip_timestamp(self.raw).removesuffix(b"\n").decode(errors="replace")


def parse_log_lines(
    raw_lines: Iterable[bytes], stream: str, latest_timestamp: str = ""
) -> Iterator[LogLine]:
    """Parse raw lines into `LogLine` objects.

    `latest_timestamp` is the latest plausible timestamp. If it is given, a line with a later
    timestamp is sorted with the line before it.
    """
    at = sorted_at = ""
    for raw in raw_lines:
        if has_timestamp(raw):
            at = raw[:TIMESTAMP_LENGTH].decode(errors="replace")
            if not latest_timestamp or at <= latest_timestamp:
                sorted_at = at
        yield LogLine(at, stream, raw, sorted_at)


def filter_by_time(lines: Iterable[LogLine], since: str, until: str) -> Iterator[LogLine]:
    """Select the lines from `since` up to but not including `until`.

    An empty string means that there is no bound.
    """
    return (
        line for line in lines if line.sorted_at >= since and (not until or line.sorted_at < until)
    )


def format_log_timestamp(unix_time: float) -> str:
    """Format a Unix time in the holder's timestamp format."""
    time = datetime.fromtimestamp(unix_time, UTC)
    return time.strftime("%Y-%m-%dT%H:%M:%S") + f".{time.microsecond // 1000:03d}Z"


def format_as_json(line: LogLine, service: str) -> str:
    """Format a line as a JSON object with `at`, `service`, `stream` and `text`.

    If the line is itself a JSON object, it is included as `data` instead of `text`.
    """
    value = {"at": line.at or None, "service": service, "stream": line.stream}
    text = line.text
    data = _parse_json_object(text)
    return json.dumps(
        {**value, "text": text} if data is None else {**value, "data": data}, ensure_ascii=False
    )


def format_as_text(line: LogLine, *, with_stream: bool) -> bytes:
    """Format a line as in the log, adding the stream after the timestamp if `with_stream`."""
    raw = line.raw if line.raw.endswith(b"\n") else line.raw + b"\n"
    return raw if not with_stream else f"{line.at} {line.stream}: ".encode() + strip_timestamp(raw)


def _parse_json_object(text: str) -> dict[str, object] | None:
    if not text.startswith("{"):
        return None
    try:
        value = json.loads(text, parse_constant=_reject_constant)
    except ValueError, RecursionError:
        return None
    return value if isinstance(value, dict) else None


def _reject_constant(name: str) -> None:
    raise ValueError(f"{name} is not JSON")


class LineSplitter:
    """An incremental line splitter that buffers up to `max_bytes` bytes of an incomplete line."""

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self._incomplete_line = b""

    @property
    def buffered_bytes(self) -> int:
        """The number of buffered bytes of the incomplete line."""
        return len(self._incomplete_line)

    def feed(self, block: bytes) -> list[bytes]:
        *complete, self._incomplete_line = (self._incomplete_line + block).split(b"\n")
        lines = [line + b"\n" for line in complete]
        if len(self._incomplete_line) > self._max_bytes:
            lines.append(self._incomplete_line + b"\n")
            self._incomplete_line = b""
        return lines
