"""Job schedules, given as an `every` interval or as a cron expression with a time zone.

- The next run is computed from the anchor, which is the last due time, whether or not a run started
  then. The first anchor is the time at which the job was loaded.
- If several runs were missed because of downtime or a long run, a single run catches up.
- Cron expressions have five fields and behave as in Debian's cron, including when the clocks
  change.
- A time zone is validated when it is set and on every use, because distributions remove zones from
  their data.

Times are Unix timestamps.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from enum import StrEnum
from typing import Any, Final

from cronsim import CronSim, CronSimError

from steadlib.cli.duration import format_duration, parse_duration
from steadlib.errors import FormatError
from steadlib.fields import is_seconds
from steadlib.limits import JOB_EVERY_MAX_S
from steadlib.schedules.time_zone import find_time_zone

# The shortest interval. Anything that runs more often should be a service.
JOB_EVERY_MIN_S: Final = 1.0
TRIGGER_KEYS: Final = frozenset({"every", "cron"})  # The spec file keys that define a schedule.
# These keys require one of the keys in `TRIGGER_KEYS`.
OPTION_KEYS: Final = frozenset({"time_zone", "overlap", "jitter"})
KEYS: Final = TRIGGER_KEYS | OPTION_KEYS
CRON_SHORTCUTS: Final = {  # The shortcuts from crontab(5), except @reboot.
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


class Overlap(StrEnum):
    """The action to take if a run is due while the previous run is still active."""

    SKIP = "skip"  # Skip the new run.
    QUEUE = "queue"  # Start the new run after the previous one. At most one run waits.
    REPLACE = "replace"  # Stop the previous run.


@dataclass(frozen=True, slots=True, kw_only=True)
class Schedule:
    """A job's schedule, defined by either `every_s` or `cron`.

    Each run is delayed randomly by up to `jitter_s`, so that a hundred hosts do not start at once.
    """

    every_s: float | None = None
    cron: str = ""
    time_zone: str = "UTC"
    overlap: Overlap = Overlap.SKIP
    jitter_s: float = 0.0

    def __str__(self) -> str:
        if self.every_s is not None:
            return f"every {format_duration(self.every_s)}"
        return f"cron {self.cron} ({self.time_zone})"


def read(table: Mapping[str, Any], thing: str) -> Schedule | None:
    """Parse the keys `every`, `cron`, `time_zone`, `overlap` and `jitter`.

    Return None if neither `every` nor `cron` is set. Raise a FormatError that names the key if a
    value is invalid.
    """
    every, cron = table.get("every"), table.get("cron")
    if every is None and cron is None:
        if unusable_keys := sorted(OPTION_KEYS & set(table)):
            raise FormatError(
                thing, f"{unusable_keys[0]} requires every or cron", key=unusable_keys[0]
            )
        return None
    if every is not None and cron is not None:
        raise FormatError(thing, "every and cron cannot be used together", key="every")
    zone = table.get("time_zone", "UTC")
    overlap = table.get("overlap", "skip")
    if overlap not in list(Overlap):
        raise FormatError(
            thing, f"overlap {overlap!r} is not one of {', '.join(Overlap)}", key="overlap"
        )
    jitter_s = read_duration(table.get("jitter", 0), f"{thing}: jitter", key="jitter")
    if every is not None:
        if "time_zone" in table:
            raise FormatError(thing, "time_zone cannot be used with every", key="time_zone")
        every_s = _read_interval(every, thing)
        return Schedule(every_s=every_s, overlap=Overlap(overlap), jitter_s=jitter_s)
    if not isinstance(cron, str) or not isinstance(zone, str):
        raise FormatError(thing, "cron and time_zone must be strings")
    schedule = Schedule(
        cron=CRON_SHORTCUTS.get(cron.strip(), cron),
        time_zone=zone,
        overlap=Overlap(overlap),
        jitter_s=jitter_s,
    )
    validate_cron_schedule(schedule, thing)
    return schedule


def _read_interval(every: object, subject: str) -> float:
    """Return the seconds for the value of `every`, or raise FormatError if it is out of range."""
    every_s = read_duration(every, f"{subject}: every", key="every")
    if not JOB_EVERY_MIN_S <= every_s <= JOB_EVERY_MAX_S:
        raise FormatError(
            f"{subject}: every {every!r}",
            f"is not between {format_duration(JOB_EVERY_MIN_S)} and "
            f"{format_duration(JOB_EVERY_MAX_S)}",
            key="every",
        )
    return every_s


def to_table(schedule: Schedule | None) -> dict[str, str]:
    """Convert a schedule to the table that `read` accepts."""
    if schedule is None:
        return {}
    if schedule.every_s is not None:
        table = {"every": format_duration(schedule.every_s)}
    else:
        table = {"cron": schedule.cron, "time_zone": schedule.time_zone}
    table["overlap"] = str(schedule.overlap)
    if schedule.jitter_s:
        table["jitter"] = format_duration(schedule.jitter_s)
    return table


def read_duration(value: object, subject: str, *, key: str = "") -> float:
    """Return the seconds for a number or a string such as `90s`, `1h30m` or `2d`."""
    if is_seconds(value, JOB_EVERY_MAX_S):
        return float(value)
    seconds = parse_duration(value) if isinstance(value, str) else None
    if seconds is None:
        raise FormatError(
            f"{subject} {value!r}",
            "is not a duration",
            next="use a duration such as 90s, 15m, 1h30m or 2d",
            key=key,
        )
    return seconds


def validate_cron_schedule(schedule: Schedule, subject: str) -> None:
    """Raise FormatError if a cron schedule is invalid, never due or in an unknown zone."""
    if len(schedule.cron.split()) != 5:
        raise FormatError(
            f"{subject}: cron {schedule.cron!r}",
            "must have five fields",
            next='use an expression such as --cron "0 3 * * *" (daily at 03:00)',
            key="cron",
        )
    try:
        find_time_zone(schedule.time_zone)
    except FormatError as error:
        raise FormatError(
            f"{subject}: time_zone {schedule.time_zone!r}",
            error.cause,
            next=error.next,
            key="time_zone",
        ) from None
    try:
        due_after(schedule, anchor=0.0)  # This parses the expression and looks for any due time.
    except FormatError as error:
        raise FormatError(
            f"{subject}: {error.thing}",
            error.cause,
            next='use an expression such as --cron "0 3 * * *" (daily at 03:00)',
            key="cron",
        ) from None


def due_after(schedule: Schedule, anchor: float) -> float:
    """Return the first due time after `anchor`.

    Raise FormatError if the time zone is unknown on this host.
    """
    if schedule.every_s is not None:
        return anchor + schedule.every_s
    zone = find_time_zone(schedule.time_zone)
    try:
        times: Iterator[datetime] = CronSim(schedule.cron, datetime.fromtimestamp(anchor, zone))
        return next(times).timestamp()
    except CronSimError as error:
        raise FormatError(f"cron {schedule.cron!r}", f"is invalid: {error}".lower()) from None
    except StopIteration, OverflowError, ValueError, OSError:
        # The next run would be after the year 9999.
        raise FormatError(f"cron {schedule.cron!r}", "never matches any date") from None


def advance_anchor(schedule: Schedule, due: float, now: float) -> float:
    """Return the anchor after handling `due`, which is `now` if more runs were missed."""
    return due if due_after(schedule, due) > now else now
