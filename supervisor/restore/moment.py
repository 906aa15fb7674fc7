"""The moment that a person names. Pure.

Rules: a time without a zone is UTC, as in all commands. A time of day is that of today in its zone, never of yesterday: it may be the
reading of another clock. A local time that a zone has twice, or not at all, is refused. Fractions of a second are dropped.
"""

from __future__ import annotations

import math
import re
from datetime import UTC, datetime, time
from typing import Final

from hart.errors import UsageError
from hart.timing.time_zone import zone_of
from supervisor.duration import DAY, parse_duration

TIME_OF_DAY: Final = re.compile(r"(\d{1,2})(:\d\d.*)")
ZONE_NAME: Final = re.compile(r"(.+) ([A-Za-z][\w/+-]*)")
EXAMPLES: Final = "14:05 (UTC), 14:05+02:00, '14:05 Europe/Berlin', 2026-01-31T14:05, or an age such as 2h"


def parse_moment(text: str, wall_s: float) -> int:
    """Seconds since 1970. UsageError: it is no time, is ambiguous, or is in the future. FormatError: its zone is unknown."""
    text = text.strip()
    thing, now = f"--at {text[:60]}", datetime.fromtimestamp(wall_s, UTC)
    try:
        age_s = parse_duration(text)
        found = wall_s - age_s if age_s is not None else _time(text, now, thing).timestamp()
    except (ValueError, OverflowError):
        raise UsageError(thing, "is not a time", next=EXAMPLES) from None
    if found > wall_s:
        raise UsageError(thing, f"is in the future: it is {now:%Y-%m-%dT%H:%M} UTC", next=f"name the zone or the day: {EXAMPLES}")
    if found < 1:
        raise UsageError(thing, "is before 1970", next=EXAMPLES)
    return math.floor(found)


def _time(text: str, now: datetime, thing: str) -> datetime:
    named = ZONE_NAME.fullmatch(text)
    text, zone = (named[1], zone_of(named[2])) if named else (text, UTC)
    if DAY.fullmatch(text):
        raise UsageError(thing, "has no time of day", next=EXAMPLES)
    if of_day := TIME_OF_DAY.fullmatch(text):
        read = time.fromisoformat(f"{int(of_day[1]):02d}{of_day[2]}")
        found = datetime.combine(now.astimezone(read.tzinfo or zone).date(), read)
    else:
        found = datetime.fromisoformat(text)
    if found.tzinfo is not None:
        if named:
            raise UsageError(thing, "has two time zones", next=EXAMPLES)
        return found
    found = found.replace(tzinfo=zone)
    if found.utcoffset() != found.replace(fold=1).utcoffset():
        raise UsageError(thing, "is in the hour in which the clocks of that zone change", next=f"give the offset: {found.isoformat()}")
    return found
