"""Tests for the backoff with which a crashed supervisor is restarted.

A supervisor is "attached" once it has taken over the services. It counts as working if it has
then run for five seconds or was killed from outside. `compute_restart_backoff()` returns the new
failure count and the delay in seconds.
"""

from __future__ import annotations

import signal

import pytest

from supervisor.holder.supervisor_child import compute_restart_backoff


@pytest.mark.parametrize("failures", [0, 1, 7])
@pytest.mark.parametrize(
    ("signum", "uptime_s"),
    [
        (signal.SIGKILL, 0.1),  # A manual kill -9 or the OOM killer.
        (signal.SIGTERM, 0.1),
        (signal.SIGSEGV, 5.0),
        (None, 5.0),
    ],
)
def test_working_supervisor_restarts_immediately(
    signum: int | None, uptime_s: float, failures: int
) -> None:
    """The signal and the number of earlier failures do not matter."""
    assert compute_restart_backoff(failures, attached=True, signum=signum, uptime_s=uptime_s) == (
        0,
        0.0,
    )


@pytest.mark.parametrize(
    ("attached", "signum", "uptime_s"),
    [
        (False, None, 0.1),
        (False, None, 100.0),  # Startup hangs and then fails.
        (False, signal.SIGKILL, 0.1),  # Out of memory during startup.
        (True, None, 4.9),  # An error shortly after attaching.
        (True, signal.SIGSEGV, 0.1),
    ],
)
@pytest.mark.parametrize(
    ("failures", "wait_s"),
    [(0, 0), (1, 0.5), (2, 1), (3, 2), (4, 4), (5, 8), (6, 16), (7, 30), (8, 30), (10_000, 30)],
)
def test_repeated_startup_failures_back_off_exponentially(
    attached: bool, signum: int | None, uptime_s: float, failures: int, wait_s: float
) -> None:
    """The first retry is immediate, and the delay is capped at 30 seconds."""
    assert compute_restart_backoff(
        failures, attached=attached, signum=signum, uptime_s=uptime_s
    ) == (failures + 1, wait_s)
