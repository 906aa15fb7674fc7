"""Convert arbitrary values to forms that are safe for JSON, msgpack and terminals."""

from __future__ import annotations

import datetime as dt
import sys
from collections.abc import Mapping
from typing import Any, Final

OMISSION: Final = " ... "


def to_serializable(value: Any) -> Any:
    """Make a TOML value serializable as JSON or msgpack by converting dates to strings."""
    if isinstance(value, Mapping):
        return {str(key): to_serializable(item) for key, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [to_serializable(item) for item in value]
    return value.isoformat() if isinstance(value, (dt.date, dt.time)) else value


def one_line(text: object, max_bytes: int) -> str:
    """Convert untrusted text to a single printable line of limited length in bytes.

    Return an empty string if the value is not a string.
    """
    if not isinstance(text, str):
        return ""
    line = (
        text
        if text.isprintable()
        else "".join(char if char.isprintable() else " " for char in text)
    )
    return line.encode(errors="replace")[:max_bytes].decode(errors="ignore").strip()


def shorten_line(text: object, max_bytes: int) -> str:
    """Return `one_line`, but omit the middle of a long text. Errors often end with their cause."""
    data = one_line(text, sys.maxsize).encode()
    if len(data) <= max_bytes:
        return data.decode()
    kept = max_bytes - len(OMISSION)
    start, end = data[: kept - kept // 2], data[-(kept // 2) :]
    return OMISSION.join(part.decode(errors="ignore") for part in (start, end))


def coerce_timestamp(value: object) -> float:
    """Return an untrusted value as a Unix time, or 0 if it is not a valid timestamp."""
    # 1e11 seconds is after the year 5000.
    return float(value) if isinstance(value, (int, float)) and 0 <= value < 1e11 else 0.0


def flatten_table(table: Mapping[str, Any], prefix: str = "") -> dict[str, Any]:
    """Flatten nested tables into a dictionary with dotted keys, keeping empty tables."""
    flattened: dict[str, Any] = {}
    for key, value in table.items():
        dotted = f"{prefix}{key}"
        if isinstance(value, Mapping) and value:
            flattened |= flatten_table(value, f"{dotted}.")
        else:
            flattened[dotted] = value
    return flattened


def quote_log_lines(lines: list[str]) -> list[str]:
    """Format the last lines of a log as a clause for a message.

    Return a list that contains the clause, or an empty list if there are no lines.
    """
    return [f"last lines: {' | '.join(lines)}"] if lines else []
