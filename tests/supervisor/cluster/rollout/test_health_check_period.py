"""Tests for deciding whether an updated member has passed its health-check period."""

from __future__ import annotations

from msgspec.structs import replace

from supervisor.cluster.rollout.core.decision import MemberInputs
from supervisor.cluster.rollout.core.steps import LocalState
from supervisor.cluster.rollout.core.target import ANY_STATE
from supervisor.model.spec.update_policy import Policy


def test_zero_period_still_requires_serving_with_the_new_release() -> None:
    """The old process still serves right after the switch.

    Without this rule, the next member would start its update while this one restarts.
    """
    switched, zero_period = (
        MemberInputs(
            id=b"", local_state=LocalState(), running_state=ANY_STATE, serving=True, served_s=0.0
        ),
        Policy(min_healthy_s=0.0),
    )
    assert not switched.has_passed_health_period(zero_period)
    assert replace(switched, served_s=0.1).has_passed_health_period(zero_period)
