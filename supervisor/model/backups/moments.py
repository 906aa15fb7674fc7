"""The moment of a restore, which is a Unix time on the data host's clock, or LATEST."""

from __future__ import annotations

import math
from datetime import UTC, datetime
from typing import Final

LATEST: Final = math.inf


def describe_later_files(backup_id: str, since: float, until: float) -> str:
    """Describe the files that a later backup adds to the one of `since`, for the moment `until`."""
    return (
        f"with the newer ones from backup {backup_id}; a file written "
        f"{_describe_period(since, until)} is missing or older if it was changed again or deleted "
        "before that backup"
    )


def describe_missing_files(since: float, until: float, *, is_partial: bool) -> str:
    period = _describe_period(since, until)
    if is_partial:
        return f"files written {period} may be missing, because the next backup is incomplete"
    return f"the files written {period} are missing, because no later backup continues this one"


def _describe_period(since: float, until: float) -> str:
    return f"between {describe_moment(since)} and {describe_moment(until)}"


def describe_moment(moment: float) -> str:
    """Format a moment for people, in a form that `--at` accepts."""
    text = f"{datetime.fromtimestamp(moment, UTC):%Y-%m-%d %H:%M:%S.%f}"[:-3]
    return f"{text.removesuffix('.000')} UTC"
