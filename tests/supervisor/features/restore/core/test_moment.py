"""Tests of parsing the time in `stead rollout restore --at`."""

from __future__ import annotations

from datetime import datetime

import pytest

from steadlib.errors import UsageError
from supervisor.base import clock
from supervisor.features.restore.core.moment import parse_moment

NOW = datetime.fromisoformat("2026-10-25T14:30:00.7Z").timestamp()


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("14:05", "2026-10-25T14:05:00Z"),
        ("9:05:30", "2026-10-25T09:05:30Z"),
        ("15:05+01:00", "2026-10-25T14:05:00Z"),
        ("15:05 Europe/Berlin", "2026-10-25T14:05:00Z"),
        ("00:05+10:00", "2026-10-25T14:05:00Z"),  # It is already the next day in that zone.
        ("2026-10-24 15:05 Europe/Berlin", "2026-10-24T13:05:00Z"),
        ("2026-10-24T15:05:00Z", "2026-10-24T15:05:00Z"),
        ("2h", "2026-10-25T12:30:00Z"),
    ],
)
def test_time_is_parsed_and_defaults_to_utc(text: str, expected: str) -> None:
    assert clock.format_timestamp(parse_moment(text, NOW)) == expected


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("15:05", "is in the future: the current time is 2026-10-25T14:30 UTC"),
        ("02:30 Europe/Berlin", "daylight saving time change"),
        ("2026-03-29T02:30 Europe/Berlin", "daylight saving time change"),
        ("14:05Z Europe/Berlin", "two time zones"),
        ("2026-10-24", "no time of day"),
        ("25:00", "is not a valid time"),
        ("yesterday", "is not a valid time"),
        ("1960-01-01T00:00", "before 1970"),
    ],
)
def test_invalid_or_ambiguous_time_is_rejected(text: str, cause: str) -> None:
    with pytest.raises(UsageError, match=cause):
        parse_moment(text, NOW)
