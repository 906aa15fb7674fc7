"""Tests for how the members of a rollout respond to a failure and roll back.

A rollout moves a group of hosts from its base (old) state to its target (new) state. The roster
lists the members in the order of their turns to update, and each member calls `decide` to choose
its next action.

`local_member` builds the member that decides, h1 by default, and `view` takes the reports of h1, h2
and h3. tests/support/rollouts/decision_inputs.py explains their arguments and the sample rollout.

If a rollback begins before a member's turn, the action STOP cancels that turn, and the member
reports the step NOT_STARTED. STOP does not stop the service.
"""

from __future__ import annotations

import dataclasses

import pytest
from msgspec.structs import replace

from supervisor.cluster.rollout.core.closing import predict_rollback_result
from supervisor.cluster.rollout.core.decision import RolloutAction, RolloutDecision
from supervisor.cluster.rollout.core.document import Mode, Result
from supervisor.cluster.rollout.core.progress import RolloutProgress, View
from supervisor.cluster.rollout.core.steps import (
    LocalState,
    MemberReport,
    RevisionId,
    RolloutStep,
    RunningState,
)
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.core.transitions import acknowledge_revision, apply_decision
from supervisor.gossip.messages import MemberHealth
from tests.support.rollouts.decision_inputs import (
    DONE,
    H2,
    H3,
    NEW,
    OLD,
    OTHER,
    PREPARED,
    ROLLOUT,
    decide_for,
    local_member,
    report,
    view,
)

# --- Failures and the failure budget


def test_updated_member_can_still_fail_afterwards() -> None:
    decision = decide_for(local_member(RolloutStep.DONE), view(DONE, PREPARED, PREPARED))
    assert decision.action is RolloutAction.WAIT
    decision = decide_for(
        local_member(RolloutStep.DONE, failure_reason="unhealthy"),
        view(DONE, PREPARED, PREPARED),
    )
    assert decision.action is RolloutAction.FAIL_AFTERWARDS


def test_failure_budget_of_one_tolerates_one_failure() -> None:
    """Without auto-rollback, exceeding the budget halts the rollout and reverts nothing."""
    failed = report(RolloutStep.FAILED, failed=True)
    budget = dataclasses.replace(ROLLOUT.policy, failure_budget=1)
    decision = decide_for(
        local_member(RolloutStep.PREPARED, number=H2),
        view(failed, PREPARED, PREPARED),
        policy=budget,
    )
    assert decision.action is RolloutAction.BEGIN
    no_auto_rollback = dataclasses.replace(ROLLOUT.policy, auto_rollback=False)
    decision = decide_for(
        local_member(RolloutStep.PREPARED, number=H2),
        view(failed, PREPARED, PREPARED),
        policy=no_auto_rollback,
    )
    assert decision.action is RolloutAction.WAIT
    assert "auto-rollback is off" in decision.reason


def test_unhealthy_member_fails_its_turn_within_the_failure_budget() -> None:
    """FAIL records the failure, after which the member switches back to the base state."""
    unhealthy = local_member(RolloutStep.FAILED_AFTERWARDS, failed=True, serving=False)
    policy = dataclasses.replace(ROLLOUT.policy, failure_budget=1)
    decision = decide_for(
        unhealthy, view(unhealthy.local_state.report, PREPARED, PREPARED), policy=policy
    )
    assert decision.action is RolloutAction.FAIL


# --- Rolling back


def test_member_rollback_ends_when_it_serves_or_at_the_deadline() -> None:
    """A broken host does not keep the others on a bad release."""
    decision = decide_for(local_member(RolloutStep.FAILING, at=RunningState.TARGET))
    assert decision.action is RolloutAction.SWITCH_BACK
    decision = decide_for(local_member(RolloutStep.FAILING, at=RunningState.BASE, serving=False))
    assert decision.action is RolloutAction.WAIT
    decision = decide_for(local_member(RolloutStep.FAILING, at=RunningState.BASE))
    assert decision.action is RolloutAction.FAILED
    decision = decide_for(local_member(RolloutStep.REVERTING, at=RunningState.BASE))
    assert decision.action is RolloutAction.REVERTED
    stuck = decide_for(
        local_member(
            RolloutStep.REVERTING,
            at=RunningState.BASE,
            serving=False,
            active_s=21.0,
            wait_reason="disk full",
        )
    )
    assert stuck.action is RolloutAction.REVERTED
    assert "disk full" in stuck.reason


def test_failure_stops_pending_members_and_reverts_updated_ones_in_reverse_order() -> None:
    """A rollback never takes down more members at a time than the update did."""
    failed = report(RolloutStep.FAILED, failed=True, reason="it crashed")
    decision = decide_for(
        local_member(RolloutStep.PREPARED, number=H3), view(DONE, failed, PREPARED)
    )
    assert decision.action is RolloutAction.STOP
    # h1 reverts only when h3 has cancelled its turn or can no longer begin it.
    first = local_member(RolloutStep.DONE)
    assert decide_for(first, view(DONE, failed, PREPARED)).action is RolloutAction.WAIT
    decision = decide_for(first, view(DONE, failed, report(RolloutStep.NOT_STARTED)))
    assert decision.action is RolloutAction.REVERT
    decision = decide_for(
        first,
        view(DONE, report(RolloutStep.NOT_STARTED), PREPARED, health={H3: MemberHealth.DEAD}),
    )
    assert decision.action is RolloutAction.REVERT, "h3 cannot begin"
    without_base = replace(first, is_base_installed=False)
    assert (
        decide_for(without_base, view(DONE, failed, report(RolloutStep.NOT_STARTED))).state == OLD
    ), "the base release is downloaded while the target still serves"
    # h2 was updated after h1, so it reverts first.
    assert decide_for(first, view(DONE, DONE, failed)).action is RolloutAction.WAIT
    decision = decide_for(first, view(DONE, report(RolloutStep.REVERTED), failed))
    assert decision.action is RolloutAction.REVERT


def test_cancelled_turn_of_a_peer_is_treated_like_a_failure() -> None:
    """A member only cancels its turn after it has observed a failure."""
    decision = decide_for(
        local_member(RolloutStep.PREPARED),
        view(PREPARED, report(RolloutStep.NOT_STARTED), PREPARED),
    )
    assert decision.action is RolloutAction.STOP


def test_member_at_neither_base_nor_target_waits_for_earlier_members_to_revert() -> None:
    """This happens after a rollout was superseded. Earlier members may still be updating."""
    failing = report(RolloutStep.FAILING, failed=True)
    last = local_member(RolloutStep.NOT_STARTED, number=H3, at=RunningState.OTHER)
    decision = decide_for(last, view(failing, report(RolloutStep.NOT_STARTED), None))
    assert decision.action is RolloutAction.WAIT
    settled = report(RolloutStep.FAILED, failed=True)
    decision = decide_for(last, view(settled, report(RolloutStep.NOT_STARTED), None))
    assert decision.action is RolloutAction.REVERT


def test_cancelled_turn_stays_cancelled_when_the_service_is_unloaded() -> None:
    """Other members rely on this: a member that waits for the cancelled turn never starts."""
    turn_cancelled = report(RolloutStep.NOT_STARTED)
    decision = decide_for(
        local_member(RolloutStep.NOT_STARTED, should_run=False),
        view(turn_cancelled, turn_cancelled, PREPARED),
    )
    assert decision.action is RolloutAction.WAIT


def test_rollback_is_detected_before_members_acknowledge_the_newest_revision() -> None:
    """Skipping a member creates a revision.

    A request that arrives at that moment must not start on top of the failed release.
    """
    before = view(report(RolloutStep.REVERTED), report(RolloutStep.NOT_STARTED))
    skipped = dataclasses.replace(ROLLOUT, revision_id=RevisionId(6, b"six"))
    progress = RolloutProgress(skipped, b"", LocalState(), before)
    # Only `is_attempt_rolling_back` counts the reports about earlier revisions.
    assert progress.is_rolling_back is False
    assert progress.is_attempt_rolling_back is True
    assert not RolloutProgress(
        dataclasses.replace(skipped, attempt=2), b"", LocalState(), before
    ).is_attempt_rolling_back
    # A request that arrives now is queued behind this predicted result.
    ended = predict_rollback_result(skipped, before, wall_s=1.0)
    assert ended.result == Result.ROLLED_BACK
    assert "reported a rollback" in ended.quarantine[0].reason


# --- Aborting and undoing


def test_result_distinguishes_a_failure_from_an_abort() -> None:
    turn_cancelled = report(RolloutStep.NOT_STARTED)
    rolled_back = view(report(RolloutStep.FAILED, failed=True), turn_cancelled, turn_cancelled)
    assert (
        decide_for(local_member(RolloutStep.FAILED, failed=True), rolled_back).result
        is Result.ROLLED_BACK
    )
    assert (
        decide_for(
            local_member(RolloutStep.NOT_STARTED),
            view(turn_cancelled, turn_cancelled, turn_cancelled),
            mode=Mode.BACK,
        ).result
        is Result.ABORTED
    )


def test_abort_reverts_an_active_turn_but_a_newer_rollout_does_not() -> None:
    newer = RevisionId(6, b"six")
    decision = decide_for(local_member(RolloutStep.SWITCHING), revision_id=newer, mode=Mode.BACK)
    assert decision.action is RolloutAction.REVERT
    decision = decide_for(
        local_member(RolloutStep.SWITCHING), revision_id=newer, mode=Mode.BACK, id="another"
    )
    assert decision.action is RolloutAction.WAIT


def test_undo_rollout_reverts_members_in_reverse_order() -> None:
    """It has no health-check periods, and its result is a rollback."""
    undo = {"mode": Mode.UNDO, "command_reason": "rollback by ann"}
    preparing = local_member(RolloutStep.PREPARING, at=RunningState.TARGET)
    assert decide_for(preparing, **undo).action is RolloutAction.STOP
    turn_cancelled = report(RolloutStep.NOT_STARTED, at=RunningState.TARGET)
    decision = decide_for(
        local_member(RolloutStep.NOT_STARTED, at=RunningState.TARGET),
        view(turn_cancelled, turn_cancelled, turn_cancelled),
        **undo,
    )
    assert decision.action is RolloutAction.WAIT
    decision = decide_for(
        local_member(RolloutStep.NOT_STARTED, number=H3, at=RunningState.TARGET),
        view(turn_cancelled, turn_cancelled, turn_cancelled),
        **undo,
    )
    assert decision.action is RolloutAction.REVERT
    reverted = report(RolloutStep.REVERTED)
    assert (
        decide_for(
            local_member(RolloutStep.REVERTED, at=RunningState.BASE),
            view(reverted, reverted, reverted),
            **undo,
        ).result
        is Result.ROLLED_BACK
    )


# --- Failures that an earlier rollout left behind


# In these steps, a member may still run the state in which an earlier rollout left it.
STEPS_BEFORE_TURN = [RolloutStep.PREPARING, RolloutStep.PREPARED]


def view_with_dead_peers(step: RolloutStep) -> View:
    return view(report(step), None, None, health={H2: MemberHealth.DEAD, H3: MemberHealth.DEAD})


@pytest.mark.parametrize("step", STEPS_BEFORE_TURN)
def test_member_that_is_down_on_another_release_reverts_immediately(step: RolloutStep) -> None:
    member = local_member(step, at=RunningState.OTHER, serving=False)
    decision = decide_for(member, view_with_dead_peers(step))
    assert decision.action is RolloutAction.SWITCH_BACK


@pytest.mark.parametrize("step", STEPS_BEFORE_TURN)
def test_crash_on_another_release_is_reported_before_reverting(step: RolloutStep) -> None:
    member = local_member(step, at=RunningState.OTHER, serving=False, failure_reason="it crashed")
    decision = decide_for(member, view_with_dead_peers(step))
    assert decision.action is RolloutAction.REPORT_FAILED_RELEASE

    reported_state = apply_decision(decision, ROLLOUT, member)
    assert reported_state is not None
    assert reported_state.report.earlier_failure == (str(OTHER.release), "it crashed")

    member = replace(member, local_state=reported_state)
    assert decide_for(member, view_with_dead_peers(step)).action is RolloutAction.SWITCH_BACK


@pytest.mark.parametrize("step", STEPS_BEFORE_TURN)
def test_crash_on_the_target_before_the_turn_counts_as_a_failure(step: RolloutStep) -> None:
    member = local_member(step, at=RunningState.TARGET, serving=False, failure_reason="it crashed")
    decision = decide_for(member, view_with_dead_peers(step))
    assert decision.action is RolloutAction.FAIL


@pytest.mark.parametrize("step", STEPS_BEFORE_TURN)
def test_member_that_may_still_be_starting_the_target_does_not_fail(step: RolloutStep) -> None:
    member = local_member(step, at=RunningState.TARGET, serving=False)
    decision = decide_for(member, view_with_dead_peers(step))
    assert decision.action not in (RolloutAction.FAIL, RolloutAction.SWITCH_BACK)


@pytest.mark.parametrize("step", STEPS_BEFORE_TURN)
def test_crash_on_the_base_does_not_count_against_the_rollout(step: RolloutStep) -> None:
    member = local_member(step, at=RunningState.BASE, serving=False, failure_reason="it crashed")
    decision = decide_for(member, view_with_dead_peers(step))
    assert decision.action not in (RolloutAction.FAIL, RolloutAction.SWITCH_BACK)


@pytest.mark.parametrize("step", STEPS_BEFORE_TURN)
def test_member_that_serves_another_release_does_not_revert(step: RolloutStep) -> None:
    member = local_member(step, at=RunningState.OTHER)
    decision = decide_for(member, view_with_dead_peers(step))
    assert decision.action is not RolloutAction.SWITCH_BACK


@pytest.mark.parametrize(
    ("failed", "target", "is_inherited", "is_release_reported"),
    [
        (NEW, dataclasses.replace(NEW, config=7), True, True),
        (NEW, dataclasses.replace(OLD, config=7), False, True),
        (dataclasses.replace(OLD, config=5), dataclasses.replace(OLD, config=7), True, False),
        (dataclasses.replace(OLD, config=5), NEW, False, False),
    ],
    ids=[
        "the same release",
        "another release",
        "configuration that was merged into it",
        "the last good configuration",
    ],
)
def test_superseding_rollout_inherits_a_failure_if_it_contains_the_failed_change(
    failed: RolloutTarget, target: RolloutTarget, is_inherited: bool, is_release_reported: bool
) -> None:
    """A failed release is reported even if the failure is not inherited."""
    failed_report = replace(
        report(RolloutStep.FAILED, failed=True, reason="it crashed"), rollout_id="before"
    )
    member = replace(
        local_member(RolloutStep.FAILED),
        local_state=LocalState(report=failed_report, target=failed, base=OLD),
    )
    newer = dataclasses.replace(ROLLOUT, target=target, replaced_ids=("before",))
    new_report = acknowledge_revision(member.local_state, newer, member).report
    assert (new_report.failed, new_report.is_failure_inherited, new_report.earlier_failure) == (
        is_inherited,
        is_inherited,
        (str(failed.release), "it crashed") if is_release_reported else None,
    )
    assert MemberReport.parse(new_report.body(), "report") == new_report
    # A rollout that supersedes a different one inherits nothing.
    unrelated_report = acknowledge_revision(
        member.local_state, dataclasses.replace(newer, replaced_ids=("other",)), member
    ).report
    assert (unrelated_report.failed, unrelated_report.earlier_failure) == (False, None)


def test_a_traffic_check_is_cut_short_when_another_member_fails() -> None:
    member = local_member(RolloutStep.SWITCHING, number=H2, is_checking_traffic=True)
    failed = report(RolloutStep.FAILED, failed=True)
    assert decide_for(member, view(DONE, None, PREPARED)).action is RolloutAction.WAIT
    assert decide_for(member, view(failed, None, PREPARED)).action is RolloutAction.REVERT


def test_a_formerly_healthy_base_may_crash_until_the_deadline() -> None:
    member = local_member(RolloutStep.REVERTING, serving=False, failure_reason="it crashed")
    assert decide_for(member).action is RolloutAction.WAIT


@pytest.mark.parametrize(("failed", "reason"), [(True, "own"), (False, "group")])
def test_only_a_failed_member_keeps_its_reason_when_it_reverts(failed, reason) -> None:
    member = local_member(RolloutStep.DONE)
    state = replace(member.local_state, report=replace(DONE, failed=failed, reason="own"))
    decision = RolloutDecision(RolloutAction.REVERT, "group")
    assert (
        apply_decision(decision, None, replace(member, local_state=state)).report.reason == reason
    )
