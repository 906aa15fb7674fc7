"""When a member has passed its health-check period."""

from __future__ import annotations

from msgspec.structs import replace

from supervisor.cluster.rollout.core.decision import MemberInputs
from supervisor.cluster.rollout.core.steps import LocalState
from supervisor.cluster.rollout.core.target import ANY_STATE
from supervisor.model.spec.update_policy import Policy


def test_without_a_period_a_member_must_still_have_served_with_the_target() -> None:
    """Right after its switch the former process still serves. The next member would begin while
    this one restarts.
    """
    switched, none = (
        MemberInputs(
            id=b"", local_state=LocalState(), running_state=ANY_STATE, serving=True, served_s=0.0
        ),
        Policy(min_healthy_s=0.0),
    )
    assert not switched.has_passed_health_period(none)
    assert replace(switched, served_s=0.1).has_passed_health_period(none)
