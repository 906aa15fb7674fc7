"""Look up time zones by name in this host's time zone database."""

from __future__ import annotations

import datetime as dt
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError, available_timezones

from steadlib.errors import FormatError

UTC_NAMES: Final = frozenset({"UTC", "Etc/UTC"})  # The names for UTC in /etc/timezone and TZ.
UNKNOWN_ZONE_HINT: Final = (
    "use a name such as Europe/Berlin; if the name is correct, run apt-get install tzdata "
    "(tzdata-legacy for old names such as US/Pacific)"
)


def find_time_zone(name: str) -> dt.tzinfo:
    """Return the named time zone, or raise FormatError if it is unknown.

    UTC works even without a time zone database.
    """
    if name in UTC_NAMES:
        return dt.UTC
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError, OSError:
        suggestion = next(
            (
                candidate
                for candidate in sorted({*UTC_NAMES, *available_timezones()})
                if candidate.lower() == name.lower()
            ),
            "",
        )
        raise FormatError(
            f"time zone {name!r}",
            "is not in this host's time zone database",
            next=f"did you mean {suggestion}?" if suggestion else UNKNOWN_ZONE_HINT,
        ) from None
