"""The moment of a restore, which is a Unix time on the data host's clock, or LATEST."""

from __future__ import annotations

import math
from datetime import UTC, datetime
from typing import Final

LATEST: Final = math.inf


def describe_later_files(backup_id: str) -> str:
    return f"with the newer ones that backup {backup_id} still has unchanged"


def describe_missing_files(since: float, until: float, *, is_partial: bool) -> str:
    period = f"between {describe_moment(since)} and {describe_moment(until)}"
    if is_partial:
        return f"files written {period} may be missing, because the next backup is incomplete"
    return f"the files written {period} are missing, because no backup has them"


def describe_moment(moment: float) -> str:
    """Format a moment for people, in a form that `--at` accepts."""
    text = f"{datetime.fromtimestamp(moment, UTC):%Y-%m-%d %H:%M:%S.%f}"[:-3]
    return f"{text.removesuffix('.000')} UTC"
