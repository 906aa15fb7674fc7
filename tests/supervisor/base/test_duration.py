"""Tests for parsing durations, times and periods in options such as --since and --until."""

from __future__ import annotations

from datetime import UTC, datetime

import pytest

from steadlib.errors import UsageError
from supervisor.base.duration import normalize_time, parse_period, parse_time
from supervisor.features.restore.core.moment import parse_moment
from tests.support.errors import raises_error

NOW = datetime(2026, 11, 27, 12, tzinfo=UTC)


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("10m", "2026-11-27T11:50:00.000Z"),
        ("1h30m", "2026-11-27T10:30:00.000Z"),
        ("2d", "2026-11-25T12:00:00.000Z"),
        ("1w1s", "2026-11-20T11:59:59.000Z"),
        ("2026-11-27", "2026-11-27T00:00:00.000Z"),
        ("2026-11-27T01:00", "2026-11-27T01:00:00.000Z"),
        ("2026-11-27T01:00:00.5+02:00", "2026-11-26T23:00:00.500Z"),
        ("2026-11-27T01:00:00Z", "2026-11-27T01:00:00.000Z"),
        ("9:05", "2026-11-27T09:05:00.000Z"),
        (" 11:05 Europe/Berlin", "2026-11-27T10:05:00.000Z"),
        ("2026-07-01 Europe/Berlin", "2026-06-30T22:00:00.000Z"),
    ],
)
def test_relative_and_absolute_times_are_parsed(text: str, expected: str) -> None:
    """A timestamp copied from a log is valid input. The default time zone is UTC."""
    assert parse_time(text, NOW, option="--since") == datetime.fromisoformat(expected)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "10",
        "m",
        "yesterday",
        "10x",
        "-5m",
        "2026-13-01",
        "999999999w",
        "0001-01-01T00:00+23:00",
    ],
)
def test_invalid_time_is_rejected(text: str) -> None:
    with pytest.raises(UsageError, match="is not a valid time"):
        parse_time(text, NOW, option="--since")


@pytest.mark.parametrize(
    "text", ["10 min", "1m ago", "7:30 PM", "2026-11-20 7:30 a.m.", "last week"]
)
def test_word_after_an_invalid_time_is_not_reported_as_a_time_zone(text: str) -> None:
    with pytest.raises(UsageError, match="is not a valid time"):
        parse_time(text, NOW, option="--since")
    with pytest.raises(UsageError, match="is not a valid time"):
        parse_moment(text, NOW.timestamp())


def test_unknown_time_zone_error_suggests_a_correction() -> None:
    with raises_error("usage", thing="--since 11:05 europe/berlin") as caught:
        parse_time("11:05 europe/berlin", NOW, option="--since")
    # `next` is the error's suggested next step.
    assert "Europe/Berlin" in caught.value.next


def test_a_duration_counts_forward_for_a_deadline() -> None:
    # NOW is 12:00 UTC, and Berlin is one hour ahead of UTC in November.
    assert parse_time("2h", NOW, option="--until", forward=True) == NOW.replace(hour=14)
    assert parse_time("18:00 Europe/Berlin", NOW, option="--until", forward=True) == NOW.replace(
        hour=17
    )


@pytest.mark.parametrize(
    ("text", "expected"), [("10m", "10m"), ("11:05 Europe/Berlin", "2026-11-27T10:05:00+00:00")]
)
def test_times_are_normalized_to_a_form_that_all_versions_accept(text: str, expected: str) -> None:
    assert normalize_time(text, NOW, option="--since") == expected


def test_period_includes_its_entire_end_date() -> None:
    assert parse_period("2026-11-20", "2026-11-20", NOW) == (
        datetime(2026, 11, 20, tzinfo=UTC),
        datetime(2026, 11, 21, tzinfo=UTC),
    )
    # Daylight saving time ends on this day, so it ends at 23:00 UTC instead of 22:00 UTC.
    assert parse_period(None, "2026-10-25 Europe/Berlin", NOW)[1] == datetime(
        2026, 10, 25, 23, tzinfo=UTC
    ), "a day of 25 hours"
    assert parse_period(None, None, NOW) == (None, None)
    assert parse_period("2h", "1h", NOW) == (NOW.replace(hour=10), NOW.replace(hour=11))


@pytest.mark.parametrize(
    ("since", "until", "message"),
    [
        ("2026-11-27T13:00", None, "is in the future: the current time is 12:00 UTC"),
        ("2026-11-28", "2026-11-29", "is in the future"),
        ("1h", "2h", "--until 2h is before --since 1h"),
        ("2026-11-20T10:00", "2026-11-20T09:00", "is before"),
    ],
)
def test_future_or_reversed_period_is_rejected(since: str, until: str | None, message: str) -> None:
    """Empty output would wrongly suggest that nothing happened."""
    with pytest.raises(UsageError, match=message):
        parse_period(since, until, NOW)


def test_a_space_may_precede_the_z_of_utc() -> None:
    assert parse_time("2026-11-20 14:05 Z", NOW, option="--since") == datetime(
        2026, 11, 20, 14, 5, tzinfo=UTC
    )
