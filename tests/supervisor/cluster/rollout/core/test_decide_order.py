"""Leaders and members that were already failing change the order of a rollout."""

import pytest
from msgspec.structs import replace

from supervisor.cluster.rollout.core.closing import build_revision
from supervisor.cluster.rollout.core.decision import RolloutAction, RolloutDecision
from supervisor.cluster.rollout.core.document import Mode
from supervisor.cluster.rollout.core.steps import LocalState, RolloutStep
from tests.support.rollouts.decision_inputs import (
    ALL_PREPARED,
    DONE,
    H2,
    H3,
    IDS,
    PREPARED,
    ROLLOUT,
    decide_for,
    local_member,
    report,
    view,
)

BROKEN = replace(report(RolloutStep.SWITCHING, serving=False), fails_with_base=True)


def build_failing_member(step, **inputs):
    member = local_member(step, number=H2, serving=False, is_failing=True, **inputs)
    own_report = replace(member.local_state.report, fails_with_base=True, serving=False)
    return replace(member, local_state=replace(member.local_state, report=own_report))


def list_order(decision, group_view):
    revision = build_revision(ROLLOUT, decision, IDS[H2], LocalState(), group_view, wall_s=0.0)
    return [entry.name for entry in revision.roster]


def test_the_leader_switches_last() -> None:
    first = local_member(RolloutStep.PREPARED, is_leader=True)
    assert list_order(decide_for(first), ALL_PREPARED) == ["h2", "h3", "h1"]
    last = local_member(RolloutStep.PREPARED, number=H3, is_leader=True)
    assert decide_for(last, view(DONE, DONE, PREPARED)).action is RolloutAction.BEGIN


def test_the_leader_reverts_last() -> None:
    leader = local_member(
        RolloutStep.DONE, number=H3, is_leader=True, requested_preparation=ROLLOUT.base
    )
    all_done = view(DONE, DONE, DONE)
    decision = decide_for(leader, all_done, mode=Mode.UNDO, command_reason="by ann")
    assert list_order(decision, all_done) == ["h3", "h1", "h2"]


def test_a_member_moves_ahead_of_those_that_have_not_begun() -> None:
    decision = RolloutDecision(RolloutAction.REORDER, "it is down", member=IDS[H3])
    assert list_order(decision, view(DONE, PREPARED, PREPARED)) == ["h1", "h3", "h2"]


@pytest.mark.parametrize(
    ("first", "last", "action"),
    [
        (BROKEN, None, RolloutAction.WAIT),
        (BROKEN, BROKEN, RolloutAction.WITHDRAW),
        (None, None, RolloutAction.FAIL),
    ],
)
def test_a_broken_member_blames_the_target_only_if_no_other_can_try_it(first, last, action) -> None:
    member = build_failing_member(RolloutStep.SWITCHING, failure_reason="it crashed")
    assert decide_for(member, view(first, BROKEN, last)).action is action


@pytest.mark.parametrize("is_down", [True, False])
def test_members_switch_together_only_if_the_whole_group_is_down(is_down) -> None:
    member = build_failing_member(RolloutStep.PREPARED)
    group_view = view(BROKEN, member.local_state.report, replace(PREPARED, serving=not is_down))
    assert (decide_for(member, group_view).action is RolloutAction.BEGIN) is is_down


def test_members_of_a_group_that_is_down_still_begin_in_order() -> None:
    member = build_failing_member(RolloutStep.PREPARED)
    assert decide_for(member, view(*[member.local_state.report] * 3)).action is RolloutAction.WAIT
