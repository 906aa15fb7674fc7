"""Tests for job schedules: cron expressions, intervals and time zones.

The argument "it" is a placeholder for the name that error messages use.

An error's `next` is its suggested next step.
"""

from __future__ import annotations

import subprocess
import sys
from datetime import datetime
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.cli.duration import format_duration
from steadlib.errors import FormatError
from steadlib.schedules.schedule import (
    Schedule,
    advance_anchor,
    due_after,
    read,
    read_duration,
    to_table,
)


def to_timestamp(text: str, zone: str = "UTC") -> float:
    return datetime.fromisoformat(text).replace(tzinfo=ZoneInfo(zone)).timestamp()


def cron(expression: str, zone: str = "UTC") -> Schedule:
    schedule = read({"cron": expression, "time_zone": zone}, "it")
    assert schedule is not None
    return schedule


@pytest.mark.parametrize(
    ("expression", "zone", "after", "due"),
    [
        ("0 3 * * *", "UTC", "2026-03-01T03:00:00", "2026-03-02T03:00:00"),
        ("0 3 * * *", "Europe/Berlin", "2026-01-01T12:00:00", "2026-01-02T03:00:00"),
        # Daylight saving time skips 02:30 that night, but the job still runs once.
        ("30 2 * * *", "Europe/Berlin", "2026-03-28T12:00:00", "2026-03-29T03:00:00"),
        ("*/15 * * * *", "UTC", "2026-01-01T00:14:59", "2026-01-01T00:15:00"),
        ("@daily", "UTC", "2026-01-01T00:00:00", "2026-01-02T00:00:00"),
        ("@midnight", "UTC", "2026-01-01T00:00:00", "2026-01-02T00:00:00"),
        ("@annually", "UTC", "2026-01-01T00:00:00", "2027-01-01T00:00:00"),
        (" @daily\n", "UTC", "2026-01-01T00:00:00", "2026-01-02T00:00:00"),
        ("0 0 29 2 *", "UTC", "2026-01-01T00:00:00", "2028-02-29T00:00:00"),
    ],
)
def test_a_cron_expression_is_read_in_its_zone(
    expression: str, zone: str, after: str, due: str
) -> None:
    assert due_after(cron(expression, zone), to_timestamp(after, zone)) == to_timestamp(due, zone)


def test_job_runs_once_when_daylight_saving_time_repeats_an_hour() -> None:
    first = due_after(
        cron("30 2 * * *", "Europe/Berlin"), to_timestamp("2026-10-24T12:00:00", "Europe/Berlin")
    )
    second = due_after(cron("30 2 * * *", "Europe/Berlin"), first)
    assert second == to_timestamp("2026-10-26T02:30:00", "Europe/Berlin")


@pytest.mark.parametrize(
    ("now", "anchor"),
    [(100, 100), (159.9, 100), (160, 160), (1000, 1000)],
)
def test_missed_runs_are_coalesced(now: float, anchor: float) -> None:
    """A delay of less than one interval keeps the cadence.

    A longer delay restarts it. The anchor is the time from which the next run is computed.
    """
    assert advance_anchor(Schedule(every_s=60), due=100, now=now) == anchor


@pytest.mark.parametrize(
    ("text", "seconds"),
    [("90s", 90), ("15m", 900), ("1h30m", 5400), ("2d", 172_800), (7, 7), ("0.5s", 0.5)],
)
def test_duration_is_parsed(text: str | int, seconds: float) -> None:
    assert read_duration(text, "it") == seconds


@given(st.integers(0, 31_000_000) | st.sampled_from([0.5, 1.25, 1e-3]))
def test_formatted_duration_round_trips(seconds: float) -> None:
    assert read_duration(format_duration(seconds), "it") == seconds


@pytest.mark.parametrize(
    ("table", "message"),
    [
        ({"every": "15"}, "is not a duration"),
        ({"every": "15 m"}, "is not a duration"),
        ({"every": "-1m"}, "is not a duration"),
        ({"every": True}, "is not a duration"),
        ({"every": "0s"}, "is not between 1s and 366d"),
        ({"every": "400d"}, "is not between"),
        ({"every": float("nan")}, "is not a duration"),
        ({"every": "1m", "cron": "0 3 * * *"}, "every and cron cannot be used together"),
        ({"every": "1m", "time_zone": "UTC"}, "cannot be used with every"),
        ({"overlap": "skip"}, "requires every or cron"),
        ({"every": "1m", "overlap": "wait"}, "is not one of skip, queue, replace"),
        ({"cron": "0 3 * *"}, "must have five fields"),
        ({"cron": "0 0 3 * * *"}, "must have five fields"),
        ({"cron": "0 25 * * *"}, "is invalid: bad hour"),
        ({"cron": "0 0 30 2 *"}, "is invalid: bad day"),
        (
            {"cron": "0 3 * * *", "time_zone": "Mars/Olympus"},
            "is not in this host's time zone database",
        ),
        (
            {"cron": "0 3 * * *", "time_zone": "../../etc/passwd"},
            "is not in this host's time zone database",
        ),
        ({"cron": 3}, "must be strings"),
    ],
)
def test_invalid_schedule_is_rejected(table: dict[str, Any], message: str) -> None:
    with pytest.raises(FormatError, match=message):
        read(table, "it")


def test_schedule_round_trips_through_a_table() -> None:
    for table in (
        {"every": "1h30m", "overlap": "queue", "jitter": "5m"},
        {"cron": "0 3 * * *", "time_zone": "UTC", "overlap": "skip"},
    ):
        assert to_table(read(table, "it")) == table
    assert (read({}, "it"), to_table(None)) == (None, {})


@pytest.mark.parametrize("zone", ["UTC", "Etc/UTC"])
def test_utc_works_without_tzdata(zone: str) -> None:
    """Small containers have no tzdata."""
    table = {"cron": "0 3 * * *", "time_zone": zone}
    statement = (
        "from steadlib.schedules.schedule import due_after, read; "
        f"print(due_after(read({table}, 'it'), 0.0))"
    )
    code = f"import sys; sys.modules['tzdata'] = None; {statement}"
    result = subprocess.run(
        [sys.executable, "-c", code],
        env={"PYTHONTZPATH": ""},
        capture_output=True,
        text=True,
        check=True,
        timeout=60,
    )
    assert result.stdout == "10800.0\n"  # 03:00 on the first day of the epoch.


def test_unknown_time_zone_is_reported_when_evaluated_and_when_parsed() -> None:
    """Distributions have moved old zone names to the tzdata-legacy package."""
    with pytest.raises(
        FormatError, match="time zone 'US/Atlantis' is not in this host's time zone database"
    ) as evaluation_error:
        due_after(Schedule(cron="0 3 * * *", time_zone="US/Atlantis"), 0.0)
    with pytest.raises(
        FormatError, match="is not in this host's time zone database"
    ) as parse_error:
        cron("0 3 * * *", "US/Atlantis")
    assert "tzdata-legacy" in evaluation_error.value.next
    assert "tzdata-legacy" in parse_error.value.next
