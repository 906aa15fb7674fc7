"""Parse the target time of `stead rollout restore --at` and `stead restore --at`."""

from __future__ import annotations

import math
from datetime import UTC, datetime

from steadlib.errors import UsageError
from supervisor.base.duration import EXAMPLES, is_date, parse_time


def parse_moment(text: str, now_s: float) -> int:
    """Return the time as a Unix timestamp in whole seconds."""
    return math.floor(parse_exact_moment(text, now_s))


def parse_exact_moment(text: str, now_s: float) -> float:
    """Return the time as a Unix timestamp.

    Raise UsageError unless the text specifies an exact time in the past.
    """
    subject = f"--at {text.strip()[:60]}"
    now = datetime.fromtimestamp(now_s, UTC)
    moment = parse_time(text, now, option="--at")
    if is_date(text):
        raise UsageError(subject, "has no time of day", next=f"use {EXAMPLES}")
    if moment > now:
        raise UsageError(
            subject,
            f"is in the future: the current time is {now:%Y-%m-%dT%H:%M} UTC",
            next=f"specify the time zone or the date: {EXAMPLES}",
        )
    if moment.timestamp() < 1:
        raise UsageError(subject, "is before 1970", next=f"use {EXAMPLES}")
    return moment.timestamp()
