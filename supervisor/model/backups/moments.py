"""The moment of a restore, which is a Unix time on the data host's clock, or LATEST."""

from __future__ import annotations

import math
from datetime import UTC, datetime
from typing import Final

LATEST: Final = math.inf


def describe_moment(moment: float) -> str:
    """Format a moment for people, in a form that `--at` accepts."""
    text = f"{datetime.fromtimestamp(moment, UTC):%Y-%m-%d %H:%M:%S.%f}"[:-3]
    return f"{text.removesuffix('.000')} UTC"
