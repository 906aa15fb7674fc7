"""Parse and format durations.

Users write `90s`, `1h30m` or `2d`, and messages show `1 h 30 min`.
"""

from __future__ import annotations

import re
from itertools import pairwise
from typing import Final

UNITS: Final = {"s": 1, "m": 60, "h": 3600, "d": 86_400, "w": 604_800}
# One number with its unit, such as `1h` or `2.5s`.
DURATION_PART: Final = re.compile(r"(\d{1,9}(?:\.\d{1,9})?)([smhdw])")


def parse_duration(text: str) -> float | None:
    """Return a duration in seconds, or None if the text is not a valid duration."""
    parts = DURATION_PART.findall(text)
    if not parts or "".join(number + unit for number, unit in parts) != text:
        return None
    return float(sum(float(number) * UNITS[unit] for number, unit in parts))


def format_duration(seconds: float) -> str:
    """Format seconds in the syntax that `parse_duration` accepts."""
    if seconds <= 0 or seconds != int(seconds):
        return f"{seconds:.9f}".rstrip("0").rstrip(".") + "s"
    remaining = int(seconds)
    text = ""
    for unit in "dhms":
        count, remaining = divmod(remaining, UNITS[unit])
        if count:
            text += f"{count}{unit}"
    return text


def describe_duration(seconds: float) -> str:
    """Format a duration for a message.

    A duration below ten seconds has one decimal place. A longer one shows its two largest units.
    """
    if seconds < 9.95:  # Anything larger would be rounded to 10.0.
        return f"{max(0.0, seconds):.1f}".removesuffix(".0") + " s"
    total_s = round(seconds)
    units = (("d", 86_400), ("h", 3600), ("min", 60), ("s", 1))
    for (unit, unit_s), (smaller_unit, smaller_unit_s) in pairwise(units):
        if total_s >= unit_s:
            count, remainder_s = divmod(total_s, unit_s)
            smaller_count = remainder_s // smaller_unit_s
            if smaller_count:
                return f"{count} {unit} {smaller_count} {smaller_unit}"
            return f"{count} {unit}"
    return f"{total_s} s"
