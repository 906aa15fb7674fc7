"""Tests for planning a drain: the steps and timeouts that precede a service's stop signal."""

from __future__ import annotations

import pytest

from steadlib.errors import FormatError
from steadlib.limits import DRAIN_TIMEOUT_S
from supervisor.model.lifecycle.drain import (
    DRAIN_POLL_S,
    Drain,
    DrainSettings,
    DrainStep,
    parse_drain_settings,
    plan_drain,
)
from supervisor.model.lifecycle.events import ServicePlan

# All four steps: leave the load balancer, run the pre-stop hook, wait 2 s for the news to propagate
# to other hosts, and poll the `drained` hook until no clients remain.
FULL_PLAN = ServicePlan(balancer=True, pre_stop=True, drained=True, drain_s=2.0)


def start_drain(plan: ServicePlan, *, was_ready: bool = True, propagation_s: float = 0.0) -> Drain:
    drain = plan_drain(plan, was_ready=was_ready, propagation_s=propagation_s, now=10.0)
    assert drain is not None
    return drain


def test_drain_includes_only_applicable_steps() -> None:
    routed = plan_drain(FULL_PLAN, was_ready=True, propagation_s=0, now=10, is_behind_proxy=True)
    assert routed is not None
    assert routed.remaining_steps == tuple(DrainStep)
    assert set(start_drain(FULL_PLAN).remaining_steps) == set(DrainStep) - {DrainStep.REQUESTS}
    assert plan_drain(ServicePlan(), was_ready=True, propagation_s=0.0, now=10.0) is None
    assert start_drain(FULL_PLAN, was_ready=False).remaining_steps == (DrainStep.PRE_STOP,)
    assert start_drain(ServicePlan(), propagation_s=1.0).remaining_steps == (DrainStep.PROPAGATE,)
    # An explicit delay of 0 overrides the propagation time.
    assert plan_drain(ServicePlan(drain_s=0.0), was_ready=True, propagation_s=1.0, now=10.0) is None


def test_delay_runs_from_the_start_and_timeout_bounds_all_steps() -> None:
    """The drain starts at 10 s, so its delay of 2 s ends at 12 s."""
    drain = start_drain(FULL_PLAN)
    assert (drain.propagated_at, drain.timeout_at, drain.next_deadline) == (
        12.0,
        10.0 + DRAIN_TIMEOUT_S,
        10.0 + DRAIN_TIMEOUT_S,
    )
    propagating = drain.complete_step().complete_step()
    assert (propagating.remaining_steps[0], propagating.next_deadline) == (
        DrainStep.PROPAGATE,
        12.0,
    )
    retrying = propagating.complete_step().schedule_retry("3 left", now=12.5)
    assert (retrying.next_deadline, retrying.start_retry().next_deadline) == (
        12.5 + DRAIN_POLL_S,
        drain.timeout_at,
    )
    # A retry is never scheduled after the timeout.
    assert retrying.schedule_retry("3 left", drain.timeout_at).next_deadline == drain.timeout_at


def test_longer_operator_delay_extends_the_package_timeout() -> None:
    """The drain starts at 10 s and may last for the whole delay of 90 s."""
    assert start_drain(ServicePlan(drain_s=90.0, drain_timeout_s=60.0)).timeout_at == 100.0


def test_description_lists_the_remaining_steps() -> None:
    assert (
        start_drain(FULL_PLAN).remaining_description
        == "load balancer, pre-stop hook, 2 s for other hosts to be notified, drained hook"
    )
    assert (
        start_drain(ServicePlan(drained=True))
        .schedule_retry("exited with code 1: 3 left", now=11.0)
        .remaining_description
        == "drained hook (exited with code 1: 3 left)"
    )


def test_drain_settings_are_parsed_with_defaults() -> None:
    assert parse_drain_settings({}, thing="it") == DrainSettings(
        wait_s=None, timeout_s=DRAIN_TIMEOUT_S
    )
    assert parse_drain_settings(
        {"drain": {"wait_s": 0, "timeout_s": 5}}, thing="it"
    ) == DrainSettings(wait_s=0.0, timeout_s=5.0)


@pytest.mark.parametrize(
    ("table", "message"),
    [
        (3, "not a table"),
        ({"wait": 3}, "unknown key 'wait'"),
        ({"wait_s": "2s"}, "wait_s is not a number of seconds"),
        ({"timeout_s": -1}, "timeout_s is not a number"),
        ({"wait_s": True}, "wait_s is not a number"),
        ({"wait_s": 61}, "exceeds timeout_s 60"),
    ],
)
def test_invalid_drain_settings_are_rejected(table: object, message: str) -> None:
    with pytest.raises(FormatError, match=message):
        parse_drain_settings({"drain": table}, thing="service.toml of t/web")
