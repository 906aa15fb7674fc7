"""Tests for sanitizing untrusted values for display."""

from __future__ import annotations

import pytest

from supervisor.base.text import coerce_timestamp, one_line


@pytest.mark.parametrize(
    ("value", "line"), [("a\nb\x1b[2J", "a b [2J"), ("ééé", "éé"), (None, ""), (7, "")]
)
def test_one_line_sanitizes_truncates_and_drops_non_strings(value: object, line: str) -> None:
    max_bytes = 5 if value == "ééé" else 9  # Each "é" takes two bytes, so only two fit in five.
    assert one_line(value, max_bytes) == line


@pytest.mark.parametrize(
    ("value", "seconds"),
    [(7, 7.0), (1.5, 1.5), (-1, 0.0), (1e12, 0.0), (float("nan"), 0.0), ("7", 0.0), (None, 0.0)],
)
def test_invalid_timestamp_is_coerced_to_zero(value: object, seconds: float) -> None:
    assert coerce_timestamp(value) == seconds
