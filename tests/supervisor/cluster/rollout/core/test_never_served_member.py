"""Tests for rollouts that include a member whose service has never been healthy.

Such a member withdraws instead of failing the rollout, provided that another member can verify the
target state.
"""

import dataclasses

import pytest
from msgspec.structs import replace

from supervisor.cluster.rollout.core.decision import RolloutAction
from supervisor.cluster.rollout.core.document import Result
from supervisor.cluster.rollout.core.steps import RolloutStep
from supervisor.model.spec.update_policy import Amount
from tests.support.rollouts.decision_inputs import (
    DONE,
    IDS,
    PREPARED,
    ROLLOUT,
    decide_for,
    local_member,
    report,
    view,
)

WITHDRAWN = report(RolloutStep.WITHDRAWN)
NEVER_SERVED = replace(PREPARED, never_served=True)
CRASH = {"failure_reason": "the port is taken"}


def build_broken_member(step=RolloutStep.SWITCHING, **inputs):
    member = local_member(
        step, **{"serving": False, "served_s": 0.0, "has_served": False, **inputs}
    )
    own_report = replace(member.local_state.report, never_served=True)
    return replace(member, local_state=replace(member.local_state, report=own_report))


@pytest.mark.parametrize(
    ("step", "failure"),
    [
        (RolloutStep.SWITCHING, CRASH),
        (RolloutStep.SWITCHING, {"active_s": ROLLOUT.policy.deadline_s}),
        (RolloutStep.PREPARING, {"preparation_error": "a bind is missing"}),
    ],
)
def test_never_served_member_withdraws_instead_of_failing(step, failure):
    assert decide_for(build_broken_member(step, **failure)).action is RolloutAction.WITHDRAW


def test_failure_counts_once_the_member_has_served_with_the_target():
    assert decide_for(build_broken_member(has_served=True, **CRASH)).action is RolloutAction.FAIL


@pytest.mark.parametrize(
    ("other", "serving_peers", "action"),
    [
        # `other` is the report of both other roster members. Here, they have not reported yet.
        (None, {IDS[1]}, RolloutAction.WITHDRAW),
        # A serving host outside the roster can still verify the target.
        (WITHDRAWN, {b"outside the roster"}, RolloutAction.WITHDRAW),
        # The only serving peer has withdrawn or has never been healthy either.
        (WITHDRAWN, {IDS[1]}, RolloutAction.FAIL),
        (NEVER_SERVED, {IDS[1]}, RolloutAction.FAIL),
    ],
)
def test_member_withdraws_only_if_another_member_can_verify_the_target(
    other, serving_peers, action
):
    member = build_broken_member(serving_peers=frozenset(serving_peers), **CRASH)
    assert decide_for(member, view(None, other, other), base_proven=True).action is action


def test_next_member_replaces_a_withdrawn_canary():
    """The second member updates alone, although three may be unavailable at a time."""
    policy = dataclasses.replace(ROLLOUT.policy, canary=1, max_unavailable=Amount.parse("3", "k"))
    group_view = view(WITHDRAWN, PREPARED, PREPARED)
    actions = [
        decide_for(
            local_member(RolloutStep.PREPARED, number=number), group_view, policy=policy
        ).action
        for number in (1, 2)
    ]
    assert actions == [RolloutAction.BEGIN, RolloutAction.WAIT]


@pytest.mark.parametrize(
    ("step", "third", "action", "result"),
    [
        (RolloutStep.FAILED, WITHDRAWN, RolloutAction.CLOSE, Result.ROLLED_BACK),
        (RolloutStep.FAILED_AFTERWARDS, WITHDRAWN, RolloutAction.REVERT, Result.OPEN),
        (RolloutStep.FAILED, PREPARED, RolloutAction.WAIT, Result.OPEN),
        (RolloutStep.FAILED, DONE, RolloutAction.CLOSE, Result.DONE),
    ],
)
def test_the_budget_covers_a_failure_only_if_a_member_succeeds(step, third, action, result):
    """The first member has failed and the second has withdrawn, so the third member decides."""
    member = local_member(step, failed=True)
    group_view = view(member.local_state.report, WITHDRAWN, third)
    decision = decide_for(
        member, group_view, policy=dataclasses.replace(ROLLOUT.policy, failure_budget=1)
    )
    assert (decision.action, decision.result) == (action, result)
