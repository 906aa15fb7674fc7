"""In an overlapping rollout, a member skips its turn only for a switch that keeps it serving."""

import pytest

from supervisor.cluster.rollout.core.decision import RolloutAction
from supervisor.cluster.rollout.core.document import Mode
from supervisor.cluster.rollout.core.steps import RolloutStep, RunningState
from tests.support.rollouts.decision_inputs import (
    DONE,
    H1,
    H2,
    H3,
    PREPARED,
    decide_for,
    local_member,
    report,
    view,
)

BEGIN, REVERT, WAIT = RolloutAction.BEGIN, RolloutAction.REVERT, RolloutAction.WAIT
SWITCHING = report(RolloutStep.SWITCHING)


@pytest.mark.parametrize(
    ("inputs", "is_overlapping", "action"),
    [
        ({"can_overlap": True}, True, BEGIN),
        ({"can_overlap": True}, False, WAIT),
        ({"can_overlap": False}, True, WAIT),
        ({"can_overlap": True, "at": RunningState.OTHER}, True, WAIT),
        ({"can_overlap": True, "has_migration_hooks": True}, True, WAIT),
    ],
)
def test_only_a_member_that_can_overlap_begins_early(inputs, is_overlapping, action):
    member = local_member(RolloutStep.PREPARED, number=H3, **inputs)
    others = view(report(RolloutStep.SWITCHING, serving=False), PREPARED)
    assert decide_for(member, others, is_overlapping=is_overlapping).action is action


@pytest.mark.parametrize(("number", "action"), [(H1, WAIT), (H2, WAIT), (H3, REVERT)])
def test_finished_members_revert_in_turns(number, action):
    member = local_member(RolloutStep.DONE, number=number, can_overlap=True)
    decision = decide_for(member, view(DONE, DONE, DONE), is_overlapping=True, mode=Mode.BACK)
    assert decision.action is action


@pytest.mark.parametrize("mode", [Mode.BACK, Mode.FORWARD], ids=["abort", "failure"])
@pytest.mark.parametrize(
    ("inputs", "action"),
    [({}, WAIT), ({"has_old_instance": True}, REVERT), ({"serving": False}, REVERT)],
)
def test_a_switch_is_reversed_only_if_that_costs_no_capacity(mode, inputs, action):
    member = local_member(RolloutStep.SWITCHING, is_checking_traffic=True, **inputs)
    others = view(None, SWITCHING, report(RolloutStep.FAILED, failed=True))
    assert decide_for(member, others, is_overlapping=True, mode=mode).action is action


def test_a_rollback_waits_for_a_member_that_may_have_skipped_its_turn():
    others = view(DONE, report(RolloutStep.NOT_STARTED), PREPARED)
    member = local_member(RolloutStep.DONE)
    assert decide_for(member, others, is_overlapping=False).action is REVERT
    assert decide_for(member, others, is_overlapping=True).action is WAIT
