"""Compute the delay before restarting a failed service, and summarize its failures.

The delay doubles with each consecutive failure, from `min_s` up to `max_s`, with jitter. The
failure count, which is kept in supervisor/model/lifecycle/state.py, is reset after `cooldown_s` of
uptime. After CRASH_LOOP_FAILURES failures, the service is reported as crash-looping but the delays
stay the same.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from steadlib.backoff import compute_backoff_s
from steadlib.cli.duration import describe_duration
from steadlib.errors import UsageError
from steadlib.limits import BACKOFF_COOLDOWN_S

BACKOFF_MIN_S: Final = 1.0  # The first restart happens within a second.
# When a dependency such as a database recovers, the service is back within a minute.
BACKOFF_MAX_S: Final = 60.0


class RestartBackoff(Struct, frozen=True, kw_only=True):
    """The initial delay, maximum delay and uptime that resets the backoff, in seconds."""

    min_s: float = BACKOFF_MIN_S
    max_s: float = BACKOFF_MAX_S
    cooldown_s: float = BACKOFF_COOLDOWN_S

    def __post_init__(self) -> None:
        if not 0 < self.min_s <= self.max_s or self.cooldown_s <= 0:
            raise UsageError(
                f"back-off from {self.min_s} s to {self.max_s} s, cooldown {self.cooldown_s} s",
                "values must be greater than zero, and the minimum must not exceed the maximum",
                next=(
                    "--service-min-backoff-period 1 --service-max-backoff-period 60 "
                    "--service-restart-cooldown-period 300"
                ),
            )


def get_restart_delay(policy: RestartBackoff, failures: int, random_fraction: float) -> float:
    """Return the delay in seconds after one or more consecutive failures.

    `random_fraction` is a random number in [0, 1).
    """
    return compute_backoff_s(failures, policy.min_s, policy.max_s, random_fraction)


class Failure(Struct, frozen=True):
    """One of several consecutive failures. `at` is in seconds on the state machine's clock."""

    at: float
    reason: str


def summarize_failures(count: int, recent: Sequence[Failure]) -> str:
    """Summarize consecutive failures, as in "exited with code 1, 5 times in 40 s".

    `count` is the total number, and `recent` holds the most recent failures, oldest first.
    """
    latest_reason = recent[-1].reason
    if count < 2:
        return latest_reason
    span = f" in {describe_duration(round(recent[-1].at - recent[0].at))}"
    if len(recent) < count:
        span = f", the last {len(recent)}{span}"
    if all(failure.reason == latest_reason for failure in recent):
        return f"{latest_reason}, {count} times{span}"
    return f"{latest_reason}; {count} failures in a row{span}"
