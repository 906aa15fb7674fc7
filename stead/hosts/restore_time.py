"""Parse and format the moment of a restore: a Unix time on the data host's clock, or LATEST."""

from __future__ import annotations

import math
from datetime import UTC, datetime
from typing import Final

from supervisor.features.restore.core.moment import parse_exact_moment

LATEST: Final = math.inf


def parse_at(text: str, now_s: float) -> float:
    return LATEST if text == "latest" else parse_exact_moment(text, now_s)


def format_at(moment: float | None) -> str:
    """Return the value of `--at` that means the same moment at any later time."""
    if moment is None:
        return ""
    if moment == LATEST:
        return "latest"
    return datetime.fromtimestamp(moment, UTC).isoformat().replace("+00:00", "Z")


def describe_moment(moment: float) -> str:
    """Format a moment for people, in a form that `--at` accepts."""
    text = f"{datetime.fromtimestamp(moment, UTC):%Y-%m-%d %H:%M:%S.%f}"[:-3]
    return f"{text.removesuffix('.000')} UTC"
