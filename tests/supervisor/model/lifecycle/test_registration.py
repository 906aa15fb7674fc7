"""Tests for registering a service with an external load balancer and deregistering it."""

import pytest

from supervisor.model.lifecycle.registration import (
    REPEAT_REQUEST_S,
    RegistrationStep,
    TargetReading,
    TargetState,
    get_poll_delay,
    next_deregister_step,
    next_register_step,
)

REGISTER, DEREGISTER, WAIT, DONE, GIVE_UP = RegistrationStep


@pytest.mark.parametrize(
    ("state", "first_step", "step_after_1s", "step_at_retry"),
    [
        (TargetState.ABSENT, REGISTER, WAIT, REGISTER),
        (TargetState.DRAINING, REGISTER, WAIT, REGISTER),
        (TargetState.INITIAL, WAIT, WAIT, WAIT),
        (TargetState.UNHEALTHY, WAIT, WAIT, WAIT),
        (TargetState.UNAVAILABLE, WAIT, WAIT, WAIT),
        (TargetState.HEALTHY, DONE, DONE, DONE),
        (TargetState.UNUSED, DONE, DONE, DONE),
    ],
)
def test_a_ready_service_is_registered_until_the_balancer_finds_it_healthy(
    state, first_step, step_after_1s, step_at_retry
):
    """A registration that the balancer does not show yet is repeated later, not at once."""
    reading = TargetReading(state)
    assert [
        next_register_step(reading, since_request_s=elapsed_s)
        # None means that no request has been sent yet.
        for elapsed_s in (None, 1.0, REPEAT_REQUEST_S)
    ] == [first_step, step_after_1s, step_at_retry]


@pytest.mark.parametrize(
    ("state", "step_after_1s", "step_at_retry", "step_at_deadline"),
    [
        (TargetState.ABSENT, DONE, DONE, DONE),
        (TargetState.DRAINING, WAIT, WAIT, GIVE_UP),
        (TargetState.HEALTHY, WAIT, DEREGISTER, GIVE_UP),
        (None, WAIT, WAIT, GIVE_UP),  # The state is unknown.
    ],
)
def test_a_stopping_service_waits_until_it_is_drained_or_the_deadline_passes(
    state, step_after_1s, step_at_retry, step_at_deadline
):
    """The first step is always to deregister, regardless of the state that the balancer reports."""
    reading = None if state is None else TargetReading(state)
    assert next_deregister_step(reading, since_request_s=None, remaining_s=0.0) is DEREGISTER
    assert next_deregister_step(reading, since_request_s=1.0, remaining_s=9.0) is step_after_1s
    assert (
        next_deregister_step(reading, since_request_s=REPEAT_REQUEST_S, remaining_s=9.0)
        is step_at_retry
    )
    assert (
        next_deregister_step(reading, since_request_s=REPEAT_REQUEST_S, remaining_s=0.0)
        is step_at_deadline
    )


def test_poll_delay_grows_over_time():
    """The delay is a quarter of the time waited, between 1 s and 10 s."""
    assert [get_poll_delay(waited_s) for waited_s in (0.0, 20.0, 600.0)] == [1.0, 5.0, 10.0]
