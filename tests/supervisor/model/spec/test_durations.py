"""Tests for the format of durations in service spec files.

The files must stay compatible with Habitat, older versions of Stead and manual edits.
"""

from __future__ import annotations

from typing import Any

import pytest

from hart.toml import dumps
from supervisor.model.spec.durations import decode_durations, encode_durations
from supervisor.model.spec.spec import ServiceSpec


@pytest.mark.parametrize(
    ("seconds", "table"),
    [
        ({"health_check_interval": 30.0}, {"health_check_interval": {"secs": 30, "nanos": 0}}),
        ({"health_check_interval": 2}, {"health_check_interval": {"secs": 2, "nanos": 0}}),
        (
            {"health_check_interval": 1.14},
            {"health_check_interval": {"secs": 1, "nanos": 140_000_000}},
        ),
        ({"shutdown_timeout": 9.0}, {"shutdown_timeout": 9}),
        ({"shutdown_timeout": 9}, {"shutdown_timeout": 9}),
        ({"shutdown_timeout": 8.5}, {"shutdown_timeout": 9, "shutdown_timeout_exact": 8.5}),
    ],
)
def test_durations_are_stored_in_habitat_format(
    seconds: dict[str, Any], table: dict[str, Any]
) -> None:
    assert encode_durations(seconds) == table
    assert encode_durations(table) == table
    assert decode_durations(table) == seconds


@pytest.mark.parametrize(
    "value", [True, -1.0, float("nan"), float("inf"), "30", {"secs": "30"}, {"secs": 1.5}]
)
def test_invalid_duration_is_left_unchanged(value: object) -> None:
    for key in ("health_check_interval", "shutdown_timeout"):
        assert (
            # Compare as strings, because NaN does not equal itself.
            str(encode_durations({key: value}))
            == str(decode_durations({key: value}))
            == str({key: value})
        )


def test_exact_value_is_ignored_once_the_rounded_value_changes() -> None:
    """Older versions of Stead update `shutdown_timeout` but leave `shutdown_timeout_exact`
    unchanged.
    """
    # The exact value 8.5 rounds up to 9, so it applies only in the first case.
    for timeout, expected in ((9, 8.5), (12, 12), (12.5, 12.5)):
        table = {"ident": "t/web", "shutdown_timeout": timeout, "shutdown_timeout_exact": 8.5}
        spec = ServiceSpec.parse(dumps(table), thing="it")
        assert spec.shutdown_timeout_s == expected
        assert spec.other == {}  # The exact value is not kept as an unknown key.
    assert encode_durations({"shutdown_timeout": 12.5, "shutdown_timeout_exact": 8.5}) == {
        "shutdown_timeout": 13,
        "shutdown_timeout_exact": 12.5,
    }
