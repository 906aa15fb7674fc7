"""Tests of the target time of `stead restore --at` and `stead restore --before-release`."""

import pytest

from stead.cli.project.backup import parse_target
from stead.hosts import restore_time
from steadlib.errors import UsageError

NOW = 1_800_000_000.5


@pytest.mark.parametrize("text", ["10m", "latest", "2026-07-01T14:05:30.000251 Europe/Berlin"])
def test_formatted_time_parses_to_same_time_a_day_later(text):
    """A retried restore must have the same target, even if the user gave a relative time."""
    moment = restore_time.parse_at(text, NOW)
    assert restore_time.parse_at(restore_time.format_at(moment), NOW + 86400) == moment


def test_fractions_of_a_second_are_kept():
    assert restore_time.parse_at("2026-07-01T14:05:30.25", NOW) % 1 == 0.25


@pytest.mark.parametrize(
    ("at", "release"),
    [("", None), ("2999-01-01T00:00", None), ("5m", "3"), (None, ""), (None, "v2")],
)
def test_invalid_or_ambiguous_target_is_rejected(at, release):
    with pytest.raises(UsageError):
        parse_target(at, release)
