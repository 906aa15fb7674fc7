"""Tests for the delay before restarting a failed service, and for failure summaries."""

from __future__ import annotations

import pytest

from steadlib.errors import UsageError
from supervisor.model.lifecycle.restart_backoff import (
    Failure,
    RestartBackoff,
    get_restart_delay,
    summarize_failures,
)


def test_delay_doubles_up_to_the_maximum_with_jitter() -> None:
    policy = RestartBackoff(min_s=2, max_s=7, cooldown_s=300)
    assert [
        get_restart_delay(policy, failures, random_fraction=0.0) for failures in (1, 2, 3, 4)
    ] == [2, 4, 7, 7]
    # Jitter shortens the delay by up to half, so a fraction of 0.5 takes a quarter off 2 s.
    assert get_restart_delay(policy, failures=1, random_fraction=0.5) == 1.5


@pytest.mark.parametrize(
    ("min_s", "max_s", "cooldown_s"), [(0, 60, 300), (5, 1, 300), (1, 60, 0), (-1, 2, 3)]
)
def test_invalid_backoff_policy_is_rejected(min_s: float, max_s: float, cooldown_s: float) -> None:
    """A back-off of 0, Habitat's default, would restart a failing service in a hot loop."""
    with pytest.raises(UsageError):
        RestartBackoff(min_s=min_s, max_s=max_s, cooldown_s=cooldown_s)


FIRST_FAILURE = Failure(at=0, reason="exited with code 1")


@pytest.mark.parametrize(
    ("count", "recent", "expected"),
    [
        (1, [FIRST_FAILURE], "exited with code 1"),
        (
            5,
            [Failure(10.0 * number, "exited with code 1") for number in range(5)],
            "exited with code 1, 5 times in 40 s",
        ),
        (
            3,
            [FIRST_FAILURE, FIRST_FAILURE, Failure(at=6.4, reason="ended by SIGSEGV")],
            "ended by SIGSEGV; 3 failures in a row in 6 s",
        ),
        (
            40,
            [FIRST_FAILURE, Failure(at=60, reason=FIRST_FAILURE.reason)],
            "exited with code 1, 40 times, the last 2 in 1 min",
        ),
        (
            40,
            [FIRST_FAILURE, Failure(at=60, reason="ended by SIGSEGV")],
            "ended by SIGSEGV; 40 failures in a row, the last 2 in 1 min",
        ),
    ],
)
def test_consecutive_failures_are_summarized_in_one_sentence(
    count: int, recent: list[Failure], expected: str
) -> None:
    """The time span covers only the failures that are still recorded."""
    assert summarize_failures(count, recent) == expected
