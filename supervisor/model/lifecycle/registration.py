"""Decide the next step in registering a service with a load balancer or draining it.

- A target receives requests once the load balancer finds it healthy. A host's turn in a rollout
  does not end before then.
- A target is drained once the load balancer no longer lists it. The process is sent its stop signal
  at that point, or when a deadline expires.
- A request is repeated only after it has had time to take effect, because the load balancer's
  listing may be several seconds old.

The caller supplies the time.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Final

from msgspec import Struct

# The minimum and maximum polling interval while a registration is changing. Polling slows down to
# the rate of the load balancer's health checks.
BALANCER_POLL_S: Final = (1.0, 10.0)

REPEAT_REQUEST_S: Final = 15.0  # The time that a request gets to take effect before it is repeated.


class TargetState(StrEnum):
    """The state of a service in one load balancer."""

    ABSENT = "not registered"
    INITIAL = "initial"  # The target is registered but has not been checked yet.
    HEALTHY = "healthy"
    UNHEALTHY = "unhealthy"
    DRAINING = "draining"
    # The target is registered, but the load balancer sends no traffic to any such target.
    UNUSED = "unused"
    UNAVAILABLE = "unavailable"  # The load balancer cannot determine the state.


class TargetReading(Struct, frozen=True):
    """A target's state, with the load balancer's human-readable reason."""

    state: TargetState
    reason: str = ""

    def __str__(self) -> str:
        return f"{self.state}: {self.reason}" if self.reason else str(self.state)


class RegistrationStep(StrEnum):
    REGISTER = "register"
    DEREGISTER = "deregister"
    WAIT = "wait"
    DONE = "over"  # The target is receiving requests, or has been drained.
    GIVE_UP = "give up"


class LoadBalancerResult(Struct, frozen=True):
    """The result of a call to a load balancer.

    If `responded` is false, the load balancer did not respond and the target's state is unknown.
    `recheck_s` is the delay until the next check. If it is None, a failure is retried with backoff
    and a success is not checked again.
    """

    ok: bool
    reason: str
    responded: bool = True
    recheck_s: float | None = None
    is_unhealthy: bool = False  # Whether the target fails the load balancer's health check.


def next_register_step(
    reading: TargetReading, *, since_request_s: float | None
) -> RegistrationStep:
    """Return the next step in registering a service that is ready.

    `since_request_s` is the time since the request, or None if none has been sent.
    """
    match reading.state:
        case TargetState.HEALTHY | TargetState.UNUSED:
            return RegistrationStep.DONE
        case TargetState.ABSENT | TargetState.DRAINING if (
            since_request_s is None or since_request_s >= REPEAT_REQUEST_S
        ):
            return RegistrationStep.REGISTER
        case _:
            return RegistrationStep.WAIT


def next_deregister_step(
    reading: TargetReading | None, *, since_request_s: float | None, remaining_s: float
) -> RegistrationStep:
    """Return the next step in deregistering a service that is about to stop.

    The reading is None if the load balancer did not respond. `remaining_s` is the time until the
    deadline.
    """
    # Deregister even an unlisted target, because the listing may predate the last registration.
    if since_request_s is None:
        return RegistrationStep.DEREGISTER
    if reading is not None and reading.state is TargetState.ABSENT:
        return RegistrationStep.DONE
    if remaining_s <= 0:
        return RegistrationStep.GIVE_UP
    request_was_lost = reading is not None and reading.state is not TargetState.DRAINING
    if request_was_lost and since_request_s >= REPEAT_REQUEST_S:
        return RegistrationStep.DEREGISTER
    return RegistrationStep.WAIT


def get_poll_delay(waited_s: float) -> float:
    """Return the polling delay after the state has been unchanged for `waited_s`."""
    minimum, maximum = BALANCER_POLL_S
    return min(maximum, max(minimum, waited_s / 4))
