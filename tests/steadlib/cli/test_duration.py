"""Tests for parsing and formatting durations."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.cli.duration import describe_duration, format_duration, parse_duration


@given(st.integers(0, 10**9) | st.floats(0, 1000).map(lambda seconds: round(seconds, 3)))
def test_formatted_duration_round_trips(seconds: float) -> None:
    assert parse_duration(format_duration(seconds)) == pytest.approx(seconds)


@pytest.mark.parametrize(
    ("seconds", "text"),
    [
        (-1, "0 s"),
        (0.04, "0 s"),
        (6, "6 s"),
        (9.94, "9.9 s"),
        (9.96, "10 s"),
        (59.6, "1 min"),
        (119, "1 min 59 s"),
        (7199, "1 h 59 min"),
        (9900, "2 h 45 min"),
        (172_800, "2 d"),
        (180_000, "2 d 2 h"),
    ],
)
def test_described_duration_has_at_most_two_units(seconds: float, text: str) -> None:
    assert describe_duration(seconds) == text
