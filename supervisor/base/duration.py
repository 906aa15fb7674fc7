"""Parse the values of the `--since`, `--until` and `--at` options.

A value is either a duration such as `1h30m`, or an ISO 8601 date, time of day, or date and time. It
is in UTC unless it is followed by an offset or a time zone name. A time of day refers to the
current date in its time zone. A local time that is ambiguous or does not exist because of a
daylight saving transition is rejected.
"""

from __future__ import annotations

import re
from datetime import UTC, datetime, time, timedelta, tzinfo
from typing import Final

from steadlib.cli.duration import UNITS, parse_duration
from steadlib.errors import FormatError, UsageError
from steadlib.schedules.time_zone import find_time_zone

__all__ = [
    "EXAMPLES",
    "UNITS",
    "is_date",
    "normalize_time",
    "parse_duration",
    "parse_past_time",
    "parse_period",
    "parse_time",
]

DATE_PATTERN: Final = re.compile(r"\d{4}-?\d{2}-?\d{2}")  # Matches `2026-01-31` and `20260131`.
# Matches `9:05` and `14:05:30+02:00`.
TIME_OF_DAY_PATTERN: Final = re.compile(r"(?P<hour>\d{1,2})(?P<rest>:\d\d.*)")
# Matches `14:05 Europe/Berlin`. A final `am`, `pm` or `Z` is not a zone name.
ZONE_NAME_PATTERN: Final = re.compile(r"(?P<time>.+) (?![AaPp][Mm]$|Z$)(?P<zone>[A-Za-z][\w/+-]*)")
EXAMPLES: Final = (
    "a duration such as 10m or 2h30m, 14:05 (UTC), 14:05+02:00, '14:05 Europe/Berlin', or "
    "2026-01-31T14:05"
)


def parse_time(text: str, now: datetime, *, option: str, forward: bool = False) -> datetime:
    """Return the time in UTC, or raise UsageError.

    A duration counts back from `now`, unless `forward` is set.
    """
    return _read_time(text, now, option, forward=forward).astimezone(UTC)


def is_date(text: str) -> bool:
    """Return whether the text names a whole day."""
    return DATE_PATTERN.fullmatch(_split_zone(text.strip())[0]) is not None


def normalize_time(text: str, now: datetime, *, option: str) -> str:
    """Return a duration or an ISO 8601 time, which does not depend on the host's time zone."""
    if parse_duration(text) is not None:
        return text
    return parse_time(text, now, option=option).isoformat()


def _read_time(text: str, now: datetime, option: str, *, forward: bool = False) -> datetime:
    """Return the time in the zone in which it was given."""
    text = text.strip()
    subject = f"{option} {text[:60]}"
    try:
        if (seconds := parse_duration(text)) is not None:
            return now + timedelta(seconds=seconds if forward else -seconds)
        moment = _read_calendar_time(text, now, subject)
        moment.astimezone(UTC)  # This raises OverflowError near the limits of the datetime range.
    except ValueError, OverflowError:
        raise UsageError(subject, "is not a valid time", next=f"use {EXAMPLES}") from None
    return moment


def _split_zone(text: str) -> tuple[str, str]:
    match = ZONE_NAME_PATTERN.fullmatch(text)
    return (match["time"], match["zone"]) if match else (text, "")


def _find_zone(name: str, subject: str) -> tzinfo:
    try:
        return find_time_zone(name or "UTC")
    except FormatError as error:
        raise UsageError(subject, f"{error.thing} {error.cause}", next=error.next) from None


def _read_calendar_time(text: str, now: datetime, subject: str) -> datetime:
    # The time is parsed before the zone, so that "10 min" is not reported as an unknown zone.
    text, zone_name = _split_zone(text)
    match = TIME_OF_DAY_PATTERN.fullmatch(text)
    parsed: time | datetime
    if match:
        hour = int(match["hour"])
        parsed = time.fromisoformat(f"{hour:02d}{match['rest']}")
    else:
        parsed = datetime.fromisoformat(text)
    if parsed.tzinfo is not None and zone_name:
        raise UsageError(subject, "has two time zones", next=f"use {EXAMPLES}")
    zone = parsed.tzinfo or _find_zone(zone_name, subject)
    if isinstance(parsed, time):
        parsed = datetime.combine(now.astimezone(zone).date(), parsed)
    moment = parsed.replace(tzinfo=zone)
    if moment.utcoffset() != moment.replace(fold=1).utcoffset():
        raise UsageError(
            subject,
            "is ambiguous or does not exist because of a daylight saving time change",
            next=f"specify the UTC offset: {moment.isoformat()}",
        )
    return moment


def parse_past_time(text: str, now: datetime, *, option: str) -> datetime:
    """Parse a time like `parse_time`, but raise UsageError if it is in the future.

    A query for a future time would return nothing, which would suggest that nothing had happened.
    """
    moment = parse_time(text, now, option=option)
    if moment > now:
        utc_offset = now.astimezone().isoformat()[-6:]  # An example is "+02:00".
        cause = f"is in the future: the current time is {now.astimezone(UTC):%H:%M} UTC"
        raise UsageError(
            f"{option} {text}",
            cause,
            next=(
                "times default to UTC; for this host's local time, add the offset: "
                f"2026-01-31T10:00{utc_offset}"
            ),
        )
    return moment


def parse_period(
    since: str | None, until: str | None, now: datetime, *, prefix: str = "--"
) -> tuple[datetime | None, datetime | None]:
    """Parse `--since` and `--until` into a (start, end) tuple.

    A date without a time includes the whole day. Raise UsageError if the period is empty or starts
    in the future.
    """
    begin = parse_past_time(since, now, option=f"{prefix}since") if since else None
    end = None
    if until:
        whole_day = timedelta(days=1 if is_date(until) else 0)
        end = (_read_time(until, now, f"{prefix}until") + whole_day).astimezone(UTC)
    if begin is not None and end is not None and end <= begin:
        raise UsageError(
            f"{prefix}until {until}",
            f"is before {prefix}since {since}",
            next="choose an end after the start; a duration such as 2h means 2 hours ago",
        )
    return begin, end
