"""Update windows, the weekly periods in which a rollout may begin to update a member.

    mon-fri 09:00-17:00 Europe/Berlin
    daily 22:00-04:00 UTC
    sat,sun 00:00-24:00 UTC

- A time zone is validated when the user sets it and whenever it is used. The parser accepts unknown
  zones, because other hosts may know them.
- A window belongs to the day on which it opens. If it spans midnight, it closes on the next day.
- Times are local. A time that daylight saving time skips is shifted forward by the length of the
  gap. For a repeated time, the first occurrence is used.
- Windows never delay a rollback.

The caller supplies the time.
"""

from __future__ import annotations

import datetime as dt
import re
from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from steadlib.errors import FormatError
from steadlib.schedules.time_zone import find_time_zone

DAYS: Final = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
# Matches "mon-fri 09:00-17:00 Europe/Berlin". The time zone is optional.
WINDOW_PATTERN: Final = re.compile(
    r"(?P<days>\S+) (?P<since_hour>\d\d):(?P<since_minute>\d\d)"
    r"-(?P<until_hour>\d\d):(?P<until_minute>\d\d)(?: (?P<zone>[\w+/-]{1,64}))?",
    re.ASCII,
)
EXAMPLE_HINT: Final = 'for example "mon-fri 09:00-17:00 Europe/Berlin" or "daily 22:00-04:00 UTC"'
MINUTES_PER_DAY: Final = 24 * 60
REGIONAL_ZONES: Final = {"EST": "America/New_York", "MST": "America/Denver"}
# The number of days to search ahead. A weekly window opens within eight days, or a week later if
# daylight saving time skips its hour.
LOOKAHEAD_DAYS: Final = 16


class Window(Struct, frozen=True):
    """A weekly update window.

    `days` holds weekday numbers, where Monday is 0. `since` and `until` are minutes after midnight.
    If `until` is not later than `since`, the window closes on the next day.
    """

    days: tuple[int, ...]
    since: int
    until: int
    zone: str = "UTC"

    @classmethod
    def parse(cls, text: str) -> Window:
        """Parse a window, or raise a FormatError that includes an example.

        The time zone is not validated here. Use `find_time_zone` to check that this host knows it.
        """
        match = WINDOW_PATTERN.fullmatch(text.strip())
        if match is None:
            raise FormatError(f"window {text!r}", "is not DAYS HH:MM-HH:MM ZONE", next=EXAMPLE_HINT)
        since_minute = int(match["since_minute"])
        until_minute = int(match["until_minute"])
        since = int(match["since_hour"]) * 60 + since_minute
        until = int(match["until_hour"]) * 60 + until_minute
        are_minutes_valid = since_minute < 60 and until_minute < 60
        is_within_day = since < MINUTES_PER_DAY and until <= MINUTES_PER_DAY
        if not are_minutes_valid or not is_within_day or since == until:
            raise FormatError(
                f"window {text!r}",
                "has an invalid time of day or a length of zero",
                next=EXAMPLE_HINT,
            )
        return cls(parse_days(match["days"], text), since, until, match["zone"] or "UTC")

    def __str__(self) -> str:
        return (
            f"{format_days(self.days)} "
            f"{format_time_of_day(self.since)}-{format_time_of_day(self.until)} {self.zone}"
        )

    def get_period(self, day: dt.date) -> tuple[float, float] | None:
        """Return the start and end as Unix times, or None if it does not open on `day`."""
        if day.weekday() not in self.days:
            return None
        closing_day = day if self.until > self.since else day + dt.timedelta(days=1)
        since = to_timestamp(day, self.since, self.zone)
        until = to_timestamp(closing_day, self.until, self.zone)
        if since >= until:
            # Daylight saving time skips the opening time and has shifted it past the closing time.
            since = min(since, first_timestamp_after_gap(day, self.since, self.zone))
        return since, until


def parse_days(text: str, window_text: str) -> tuple[int, ...]:
    if text.lower() == "daily":
        return tuple(range(7))
    days: set[int] = set()
    for part in text.lower().split(","):
        first, dash, last = part.partition("-")
        if first not in DAYS or (dash and last not in DAYS):
            raise FormatError(
                f"window {window_text!r}", f"{part!r} is not a day of the week", next=EXAMPLE_HINT
            )
        begin = DAYS.index(first)
        end = DAYS.index(last) if dash else begin
        if end < begin:  # The range wraps around the end of the week, as in "sat-mon".
            end += 7
        days.update(day % 7 for day in range(begin, end + 1))
    return tuple(sorted(days))


def format_days(days: Sequence[int]) -> str:
    if len(days) == 7:
        return "daily"
    if len(days) > 2 and days[-1] - days[0] == len(days) - 1:
        return f"{DAYS[days[0]]}-{DAYS[days[-1]]}"
    return ",".join(DAYS[day] for day in days)


def format_time_of_day(minutes: int) -> str:
    return f"{minutes // 60:02d}:{minutes % 60:02d}"


def describe_missing_dst(zone: str) -> str:
    """Return a warning for a fixed-offset zone often mistaken for local time, or ""."""
    regional_zone = REGIONAL_ZONES.get(zone)
    if not regional_zone:
        return ""
    return (
        f"time zone {zone} does not observe daylight saving time, so it differs from "
        f"{regional_zone} in summer"
    )


def to_timestamp(day: dt.date, minutes: int, zone: str) -> float:
    """Convert a local date and minutes after midnight to a Unix time."""
    date = day + dt.timedelta(days=minutes // MINUTES_PER_DAY)
    local = dt.datetime(
        date.year,
        date.month,
        date.day,
        minutes % MINUTES_PER_DAY // 60,
        minutes % 60,
        tzinfo=find_time_zone(zone),
    )
    return local.timestamp()


def first_timestamp_after_gap(day: dt.date, minutes: int, zone: str) -> float:
    """Return the first Unix time at which the local clock shows at least this time.

    Daylight saving time may skip the exact time.
    """
    local = dt.datetime.combine(day, dt.time()) + dt.timedelta(minutes=minutes)
    timezone = find_time_zone(zone)
    # For a skipped time, `fold=1` gives a timestamp before the gap. Search from there by minute.
    earliest = int(local.replace(tzinfo=timezone, fold=1).timestamp())
    minutes_after = range(earliest, earliest + MINUTES_PER_DAY * 60, 60)
    return float(
        next(
            at
            for at in minutes_after
            if dt.datetime.fromtimestamp(at, timezone).replace(tzinfo=None) >= local
        )
    )


def list_periods(window: Window, now_s: float) -> list[tuple[float, float]]:
    """Return a window's (start, end) periods in order, beginning with yesterday."""
    today = dt.datetime.fromtimestamp(now_s, find_time_zone(window.zone)).date()
    periods = (
        window.get_period(today + dt.timedelta(days=day)) for day in range(-1, LOOKAHEAD_DAYS)
    )
    return [(start, end) for start, end in filter(None, periods) if start < end]


def next_opening(windows: Sequence[Window], now_s: float) -> float:
    """Return the Unix time at which a window next opens, or `now_s` if one is open."""
    if any(
        since <= now_s < until for window in windows for since, until in list_periods(window, now_s)
    ):
        return now_s
    return min(
        since for window in windows for since, _ in list_periods(window, now_s) if since > now_s
    )


def explain_closed_windows(windows: Sequence[Window], now_s: float) -> str:
    """Return why the windows block an update now, or "" if they do not."""
    try:
        opening = next_opening(windows, now_s) if windows else now_s
    except FormatError as error:
        return f"this host cannot evaluate the update windows: {error}"
    if opening <= now_s:
        return ""
    next_window = next(
        window
        for window in windows
        if any(since == opening for since, _ in list_periods(window, now_s))
    )
    at = dt.datetime.fromtimestamp(opening, find_time_zone(next_window.zone)).strftime(
        "%Y-%m-%dT%H:%M"
    )
    return (
        f"outside the update windows ({'; '.join(map(str, windows))}); "
        f"the next window opens at {at} {next_window.zone}"
    )
