"""What a member stores and publishes after each decision."""

import dataclasses

import pytest
from msgspec.structs import replace

from supervisor.cluster.rollout.core.decision import RolloutAction as Action
from supervisor.cluster.rollout.core.decision import RolloutDecision
from supervisor.cluster.rollout.core.steps import LocalState, RunningState
from supervisor.cluster.rollout.core.steps import RolloutStep as Step
from supervisor.cluster.rollout.core.transitions import (
    acknowledge_revision,
    apply_decision,
    differs_only_in_reason,
    fails_with_base,
    mark_withdrawn,
    refresh_report,
)
from supervisor.model.traffic.tally import Responses, Tally
from tests.support.rollouts.decision_inputs import (
    NEW,
    OLD,
    OTHER,
    ROLLOUT,
    local_member,
    report,
    with_policy,
    with_report,
)

TALLY = Tally(candidate=Responses((10,), (4,)))
OBSERVED = {"running_state": RunningState.TARGET, "serving": False, "traffic": TALLY}


@pytest.mark.parametrize(
    ("step", "action", "changes"),
    [
        (Step.PREPARING, Action.PREPARED, {"step": Step.PREPARED}),
        (Step.PREPARING, Action.REFUSE, {"step": Step.FAILED, "failed": True}),
        (Step.PREPARED, Action.BEGIN, {"step": Step.SWITCHING, "turn_began_at": 9}),
        (
            Step.PREPARED,
            Action.FAIL,
            {
                "step": Step.FAILING,
                "failed": True,
                "is_failure_inherited": True,
                "earlier_failure": (str(NEW.release), "new"),
            },
        ),
        (Step.SWITCHING, Action.DONE, {"step": Step.DONE}),
        (
            Step.SWITCHING,
            Action.FAIL,
            {"step": Step.FAILING, "failed": True, "fails_with_base": True},
        ),
        (
            Step.REVERTING,
            Action.REVERTED,
            {"step": Step.REVERTED, "reason": "old", "fails_with_base": True},
        ),
    ],
)
def test_a_step_is_reported_with_the_latest_observations(step, action, changes):
    member = local_member(step, at=RunningState.TARGET, serving=False, traffic=TALLY, wall_s=9)
    member = with_report(
        member,
        running_state=RunningState.OTHER,
        reason="old",
        in_health_check_period=True,
        fails_with_base=True,
    )
    newer = with_policy(canary=1)
    assert apply_decision(RolloutDecision(action, "new"), newer, member) == replace(
        member.local_state,
        report=replace(report(step, reason="new"), **OBSERVED | changes),
        policy=newer.policy if action is Action.BEGIN else ROLLOUT.policy,
    )


@pytest.mark.parametrize(
    ("action", "expected"),
    [
        (Action.ACKNOWLEDGE, report(Step.PREPARING)),
        (Action.WITHDRAW_AFTER_ABSENCE, report(Step.WITHDRAWN, reason="why")),
    ],
)
@pytest.mark.parametrize("is_broken", [True, False])
def test_a_new_member_stores_all_that_it_needs_of_the_rollout(action, expected, is_broken):
    member = local_member(
        Step.PREPARING, membership_epoch=4, has_served=not is_broken, is_failing=is_broken
    )
    state = apply_decision(
        RolloutDecision(action, "why"), ROLLOUT, replace(member, local_state=LocalState())
    )
    assert state == LocalState(
        report=replace(expected, never_served=is_broken, fails_with_base=is_broken),
        target=NEW,
        base=OLD,
        policy=ROLLOUT.policy,
        membership_epoch=4,
    )


def test_a_replacing_rollout_keeps_what_is_known_about_failures():
    known = {
        "fails_with_base": True,
        "never_served": True,
        "earlier_failure": (str(OTHER.release), "hang"),
    }
    member = with_report(
        local_member(Step.PREPARED, serving=False, has_served=False), rollout_id="w", **known
    )
    rollout = dataclasses.replace(ROLLOUT, replaced_ids=("w",))
    assert acknowledge_revision(member.local_state, rollout, member).report == replace(
        report(Step.PREPARING, serving=False), **known
    )
    member = with_report(member, failed=True, reason="crash")
    assert acknowledge_revision(member.local_state, rollout, member).report.reason == "crash"


def test_a_new_revision_keeps_the_counted_responses():
    member = with_report(local_member(Step.DONE), traffic=TALLY)
    assert acknowledge_revision(member.local_state, ROLLOUT, member) == member.local_state


@pytest.mark.parametrize("has_served", [True, False])
def test_serving_before_the_turn_proves_the_base(has_served):
    member = with_report(local_member(Step.PREPARED, has_served=has_served), never_served=True)
    begun = apply_decision(RolloutDecision(Action.BEGIN, ""), ROLLOUT, member)
    for state in (begun, refresh_report(member.local_state, member, ROLLOUT)):
        assert state.report.never_served is not has_served


@pytest.mark.parametrize(
    ("step", "inputs", "was_failing", "expected"),
    [
        (Step.PREPARED, {"is_failing": True}, False, True),
        (Step.PREPARED, {"is_failing": True, "at": RunningState.OTHER}, True, False),
        (Step.PREPARED, {}, True, False),
        (Step.SWITCHING, {}, True, True),
        (Step.FAILED, {"is_failing": True, "serving": False}, False, False),
        (Step.FAILED, {"serving": False, "at": RunningState.TARGET}, True, True),
    ],
)
def test_only_a_failure_before_the_turn_is_blamed_on_the_base(step, inputs, was_failing, expected):
    member = with_report(local_member(step, **inputs), fails_with_base=was_failing)
    assert fails_with_base(member.local_state, member) is expected
    assert refresh_report(member.local_state, member, None).report.fails_with_base is expected


def test_a_refresh_keeps_the_step_and_its_reason():
    member = local_member(Step.DONE, serving=False, traffic=TALLY, wait_reason="port")
    state = with_report(member, reason="old", running_state=RunningState.BASE).local_state
    assert refresh_report(state, member, None) == replace(
        state, report=replace(state.report, **OBSERVED)
    )


def test_an_urgent_rollout_reports_no_freeze():
    member = local_member(Step.PREPARED, turn_blocked_reason="frozen")
    urgent = dataclasses.replace(ROLLOUT, urgent=True)
    assert refresh_report(member.local_state, member, urgent) == member.local_state


def test_the_health_check_period_changes_only_the_reason():
    member = local_member(Step.SWITCHING)
    before = member.local_state
    checking = refresh_report(before, member, ROLLOUT)
    assert checking.report.in_health_check_period
    assert checking.report.reason
    assert differs_only_in_reason(before, checking)
    down = refresh_report(checking, replace(member, serving=False), ROLLOUT)
    assert down.report.in_health_check_period
    assert not differs_only_in_reason(checking, down)
    withdrawn = mark_withdrawn(checking, "lost")
    assert withdrawn.report == replace(before.report, step=Step.WITHDRAWN, reason="lost")
    assert not differs_only_in_reason(withdrawn, withdrawn)
