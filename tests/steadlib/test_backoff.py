"""Tests for exponential backoff with jitter."""

from __future__ import annotations

import pytest

from steadlib.backoff import compute_backoff_s


@pytest.mark.parametrize(
    ("failures", "full_delay"),
    [(1, 1), (2, 2), (3, 4), (4, 8), (5, 16), (6, 32), (7, 60), (8, 60), (10_000, 60)],
)
def test_delay_doubles_up_to_the_maximum_and_jitter_removes_up_to_half(
    failures: int, full_delay: float
) -> None:
    assert compute_backoff_s(failures, initial_s=1, max_s=60) == full_delay
    assert compute_backoff_s(failures, initial_s=1, max_s=60, jitter=0.5) == full_delay * 0.75
    assert (
        full_delay / 2
        < compute_backoff_s(failures, initial_s=1, max_s=60, jitter=0.999)
        < full_delay
    )
