"""Tests for maintenance windows, which restrict when updates may start.

`explain_closed_windows(windows, now)` returns "" if updates are allowed at that time. An error's
`next` is its hint.
"""

import datetime as dt
from zoneinfo import ZoneInfoNotFoundError

import pytest

from steadlib.errors import FormatError
from supervisor.model.spec import windows
from supervisor.model.spec.windows import Window, explain_closed_windows, next_opening


def raise_zone_not_found(name: str) -> dt.tzinfo:
    raise ZoneInfoNotFoundError(name)


def to_timestamp(text: str) -> float:
    return dt.datetime.fromisoformat(text).timestamp()


@pytest.mark.parametrize(
    "text",
    [
        "mon-fri 09:00-17:00 Europe/Berlin",
        "daily 22:00-04:00 UTC",
        "sat,sun 00:00-24:00 UTC",
        "tue,thu 12:30-12:45 UTC",
    ],
)
def test_window_round_trips(text: str) -> None:
    assert str(Window.parse(text)) == text


@pytest.mark.parametrize(
    "text",
    [
        "",
        "mon",
        "mon 9-17",
        "mon 09:00-25:00 UTC",
        "mon 09:60-10:00 UTC",
        "foo 09:00-10:00 UTC",
        "mon 10:00-10:00",
    ],
)
def test_invalid_window_is_rejected_with_an_example(text: str) -> None:
    with pytest.raises(FormatError) as caught:
        Window.parse(text)
    assert "mon-fri 09:00-17:00" in str(caught.value.next)


def test_unknown_time_zone_parses_but_keeps_the_window_closed() -> None:
    """Other hosts may know the zone, so it must not be treated as UTC."""
    window = Window.parse("daily 00:00-24:00 Mars/Olympus")
    assert "Mars/Olympus" in explain_closed_windows([window], 0.0)


@pytest.mark.parametrize(
    ("typed", "suggestion"),
    [("europe/berlin", "Europe/Berlin"), ("utc", "UTC"), ("EUROPE/BERLIN", "Europe/Berlin")],
)
def test_miscapitalized_time_zone_gets_a_suggestion(typed: str, suggestion: str) -> None:
    with pytest.raises(FormatError) as caught:
        windows.find_time_zone(typed)
    assert caught.value.next == f"did you mean {suggestion}?"


def test_abbreviation_without_dst_gets_a_warning() -> None:
    """In summer, EST differs from New York time by one hour."""
    assert "America/New_York" in windows.describe_missing_dst("EST")
    assert (
        windows.describe_missing_dst("Europe/Berlin") == windows.describe_missing_dst("UTC") == ""
    )


def test_utc_works_without_tzdata(monkeypatch: pytest.MonkeyPatch) -> None:
    """A host without tzdata can use UTC windows and can still parse all others."""
    monkeypatch.setattr("zoneinfo.ZoneInfo", raise_zone_not_found)
    assert explain_closed_windows([Window.parse("daily 00:00-24:00 UTC")], 0.0) == ""
    assert "Europe/Berlin" in explain_closed_windows(
        [Window.parse("mon-fri 09:00-17:00 Europe/Berlin")], 0.0
    )


@pytest.mark.parametrize(
    ("text", "moment", "is_open"),
    [
        ("mon-fri 09:00-17:00 UTC", "2026-11-27T09:00+00:00", True),  # a Friday
        ("mon-fri 09:00-17:00 UTC", "2026-11-27T17:00+00:00", False),
        ("mon-fri 09:00-17:00 UTC", "2026-11-28T12:00+00:00", False),
        ("mon-fri 09:00-17:00 Europe/Berlin", "2026-11-27T08:30+00:00", True),
        # An overnight window belongs to the day on which it starts.
        ("fri 22:00-04:00 UTC", "2026-11-28T03:59+00:00", True),
        ("fri 22:00-04:00 UTC", "2026-11-27T03:00+00:00", False),
        ("fri-mon 00:00-24:00 UTC", "2026-11-29T12:00+00:00", True),
        # Daylight saving time skips this half hour, so the window opens an hour later.
        ("daily 02:15-02:45 Europe/Berlin", "2026-03-29T01:20+00:00", True),
        # 02:40 occurs twice on this day, and the window is open the first time.
        ("daily 02:30-03:30 Europe/Berlin", "2026-10-25T00:40+00:00", True),
    ],
)
def test_window_is_evaluated_in_its_own_time_zone(text: str, moment: str, is_open: bool) -> None:
    """The start is inclusive and the end is exclusive."""
    assert (explain_closed_windows([Window.parse(text)], to_timestamp(moment)) == "") is is_open


def test_updates_are_always_allowed_without_windows() -> None:
    assert explain_closed_windows([], 0.0) == ""


def test_closed_window_reports_the_next_opening() -> None:
    """The time is shown in the window's own time zone."""
    windows = [
        Window.parse("mon-fri 09:00-17:00 Europe/Berlin"),
        Window.parse("sun 12:00-13:00 UTC"),
    ]
    reason = explain_closed_windows(windows, to_timestamp("2026-11-28T10:00+00:00"))
    assert "2026-11-29T12:00 UTC" in reason
    assert next_opening(windows, to_timestamp("2026-11-29T14:00+00:00")) == to_timestamp(
        "2026-11-30T09:00+01:00"
    )


def test_a_window_that_begins_in_a_skipped_hour_opens_after_it() -> None:
    """On that Sunday, clocks jump from 02:00 to 03:00."""
    windows = [Window.parse("sun 02:30-03:15 Europe/Berlin")]
    assert next_opening(windows, to_timestamp("2027-03-28T00:00+01:00")) == to_timestamp(
        "2027-03-28T03:00+02:00"
    )
    assert explain_closed_windows(windows, to_timestamp("2027-03-28T03:10+02:00")) == ""
    assert explain_closed_windows(windows, to_timestamp("2027-03-28T03:15+02:00")) != ""


def test_weekly_window_skipped_by_dst_opens_a_week_later() -> None:
    """The hour from 02:00 to 03:00 does not exist on March 28, so the search must look beyond a
    week.
    """
    windows = [Window.parse("sun 02:00-03:00 Europe/Berlin")]
    for day in range(22, 30):
        assert next_opening(windows, to_timestamp(f"2027-03-{day}T12:00+01:00")) == to_timestamp(
            "2027-04-04T02:00+02:00"
        )
