"""Tests for when a member begins and finishes its turn in a rollout.

A rollout moves a group of hosts from its base (old) state to its target (new) state. The roster
lists the members in the order of their turns to update, and each member calls `decide` to choose
its next action. The simulations in tests/sim test the rules in combination.

`local_member` builds the member that decides, h1 by default, and `view` takes the reports of h1, h2
and h3. tests/support/rollouts/decision_inputs.py explains their arguments and the sample rollout. A
turn succeeds after 3 s of serving (`served_s`) and fails if it has lasted 20 s (`active_s`).
"""

from __future__ import annotations

import dataclasses

import pytest
from msgspec.structs import replace

from supervisor.cluster.rollout.core.decide import decide
from supervisor.cluster.rollout.core.decision import RolloutAction
from supervisor.cluster.rollout.core.document import Mode, Result
from supervisor.cluster.rollout.core.progress import RolloutProgress
from supervisor.cluster.rollout.core.steps import (
    LocalState,
    MemberReport,
    RevisionId,
    RolloutStep,
    RunningState,
)
from supervisor.cluster.rollout.core.transitions import refresh_report
from supervisor.gossip.messages import MemberHealth
from supervisor.model.spec.update_policy import Amount
from tests.support.rollouts.decision_inputs import (
    ALL_PREPARED,
    DONE,
    H1,
    H2,
    H3,
    IDS,
    NEW,
    OLD,
    PREPARED,
    ROLLOUT,
    decide_for,
    local_member,
    report,
    view,
)


def test_every_combination_of_step_and_mode_yields_a_decision() -> None:
    peer_reports = [None, *(report(step) for step in RolloutStep)]
    for step in RolloutStep:
        for at in RunningState:
            for mode in Mode:
                for peer_report in peer_reports:
                    member = local_member(step, number=H2, at=at)
                    assert decide(
                        dataclasses.replace(ROLLOUT, mode=mode),
                        member,
                        view(peer_report, None, peer_report),
                    ).reason
    assert (
        decide(None, local_member(RolloutStep.PREPARED), ALL_PREPARED).action is RolloutAction.WAIT
    )


# --- Preparing and beginning a turn


def test_member_finishes_its_active_step_before_acknowledging_a_new_revision() -> None:
    newer = RevisionId(6, b"six")
    decision = decide_for(local_member(RolloutStep.PREPARED), revision_id=newer)
    assert decision.action is RolloutAction.ACKNOWLEDGE
    decision = decide_for(local_member(RolloutStep.SWITCHING), revision_id=newer)
    assert decision.action is RolloutAction.WAIT
    decision = decide_for(local_member(RolloutStep.FAILING), revision_id=newer)
    assert decision.action is RolloutAction.FAILED


def test_preparation_ends_as_prepared_or_refused() -> None:
    decision = decide_for(local_member(RolloutStep.PREPARING, is_preparation_done=False))
    assert decision.action is RolloutAction.PREPARE
    assert decide_for(local_member(RolloutStep.PREPARING)).action is RolloutAction.PREPARED
    decision = decide_for(local_member(RolloutStep.PREPARING, preparation_error="it does not fit"))
    assert decision.action is RolloutAction.REFUSE


def test_first_turn_waits_until_all_members_are_prepared() -> None:
    """Only reports about the current revision count."""
    assert decide_for(local_member(RolloutStep.PREPARED)).action is RolloutAction.BEGIN
    for unprepared_report in (
        None,
        report(RolloutStep.PREPARING),
        report(RolloutStep.PREPARED, revision_id=RevisionId(4, b"four")),
    ):
        decision = decide_for(
            local_member(RolloutStep.PREPARED), view(PREPARED, PREPARED, unprepared_report)
        )
        assert decision.action is RolloutAction.WAIT
        assert "h3" in decision.reason


def test_turn_waits_for_earlier_members_according_to_max_unavailable() -> None:
    second = local_member(RolloutStep.PREPARED, number=H2)
    assert decide_for(second).action is RolloutAction.WAIT
    assert decide_for(second, view(DONE, PREPARED, PREPARED)).action is RolloutAction.BEGIN
    two_at_a_time = dataclasses.replace(ROLLOUT.policy, max_unavailable=Amount(2))
    assert decide_for(second, policy=two_at_a_time).action is RolloutAction.BEGIN
    decision = decide_for(local_member(RolloutStep.PREPARED, number=H3), policy=two_at_a_time)
    assert decision.action is RolloutAction.WAIT
    decision = decide_for(second, policy=dataclasses.replace(two_at_a_time, canary=1))
    assert decision.action is RolloutAction.WAIT


def test_serving_member_does_not_start_while_another_member_is_down() -> None:
    """A member that is not serving is updated first. An unreachable member blocks the turn."""
    not_serving = report(RolloutStep.PREPARED, serving=False)
    decision = decide_for(local_member(RolloutStep.PREPARED), view(PREPARED, PREPARED, not_serving))
    assert (decision.action, decision.member) == (RolloutAction.REORDER, IDS[H3])
    dead = view(PREPARED, PREPARED, PREPARED, health={H3: MemberHealth.DEAD})
    assert decide_for(local_member(RolloutStep.PREPARED), dead).action is RolloutAction.WAIT
    decision = decide_for(
        local_member(RolloutStep.PREPARED, serving=False), view(PREPARED, PREPARED, not_serving)
    )
    assert decision.action is RolloutAction.BEGIN


@pytest.mark.parametrize(
    ("changes", "expected_reason"),
    [
        ({"mode": Mode.PAUSED, "command_reason": "paused by ann"}, "paused by ann"),
        ({}, "outside of its windows"),
    ],
)
def test_pause_and_closed_window_block_turns_but_not_rollbacks(
    changes: dict[str, object], expected_reason: str
) -> None:
    """A window is a time range in which deployments are allowed. `Mode.BACK` is an abort."""
    decision = decide_for(
        local_member(
            RolloutStep.PREPARED,
            turn_blocked_reason="outside of its windows" if not changes else "",
        ),
        ALL_PREPARED,
        **changes,
    )
    assert decision.action is RolloutAction.WAIT
    assert expected_reason in decision.reason
    rollback_decision = decide_for(
        local_member(RolloutStep.DONE, number=H3, turn_blocked_reason="outside of its windows"),
        view(report(RolloutStep.NOT_STARTED), report(RolloutStep.NOT_STARTED), DONE),
        mode=Mode.BACK,
    )
    assert rollback_decision.action is RolloutAction.REVERT


def test_urgent_rollout_ignores_windows_and_freezes() -> None:
    """An operator who reverts a change at night must not have to wait until the morning."""
    decision = decide_for(
        local_member(RolloutStep.PREPARED, turn_blocked_reason="everything is frozen"),
        ALL_PREPARED,
        urgent=True,
    )
    assert decision.action is RolloutAction.BEGIN


def test_service_rejected_by_its_load_balancer_counts_as_unavailable() -> None:
    """It may begin although h3 is down, because its update costs no capacity."""
    assert not replace(
        local_member(RolloutStep.PREPARED), is_rejected_by_balancer=True
    ).carries_load
    not_serving = report(RolloutStep.PREPARED, serving=False)
    decision = decide_for(
        replace(local_member(RolloutStep.PREPARED), is_rejected_by_balancer=True),
        view(PREPARED, PREPARED, not_serving),
    )
    assert decision.action is RolloutAction.BEGIN


# --- Migration hooks


def test_the_first_member_runs_the_hooks_of_a_new_release_alone() -> None:
    """This applies regardless of `max_unavailable`.

    The other members wait for the first member's health-check period only if it is a canary.
    """
    two_at_a_time = dataclasses.replace(ROLLOUT.policy, max_unavailable=Amount(2))
    first, second = (
        replace(local_member(RolloutStep.PREPARED, number=number), has_migration_hooks=True)
        for number in (H1, H2)
    )
    migrating, started = (
        report(RolloutStep.SWITCHING),
        replace(report(RolloutStep.SWITCHING), initialized=True),
    )
    assert decide_for(first, policy=two_at_a_time).action is RolloutAction.BEGIN
    for blocking in (PREPARED, migrating, replace(started, step=RolloutStep.FAILING)):
        decision = decide_for(second, view(blocking, PREPARED, PREPARED), policy=two_at_a_time)
        assert decision.action is RolloutAction.WAIT
    for unblocking in (started, DONE):
        decision = decide_for(second, view(unblocking, PREPARED, PREPARED), policy=two_at_a_time)
        assert decision.action is RolloutAction.BEGIN
    decision = decide_for(
        second,
        view(started, PREPARED, PREPARED),
        policy=dataclasses.replace(two_at_a_time, canary=1),
    )
    assert decision.action is RolloutAction.WAIT
    assert decide_for(second, view(started, PREPARED, PREPARED)).action is RolloutAction.WAIT


@pytest.mark.parametrize("step", [RolloutStep.WITHDRAWN, RolloutStep.FAILED])
def test_the_next_member_runs_the_hooks_alone_if_the_first_has_not_run_them(
    step: RolloutStep,
) -> None:
    """The first member was unloaded or skipped, or it failed within the failure budget."""
    all_at_once = dataclasses.replace(ROLLOUT.policy, max_unavailable=Amount(3), failure_budget=1)
    second, third = (
        replace(local_member(RolloutStep.PREPARED, number=number), has_migration_hooks=True)
        for number in (H2, H3)
    )
    first_report, migrating = report(step), report(RolloutStep.SWITCHING)
    decision = decide_for(second, view(first_report, PREPARED, PREPARED), policy=all_at_once)
    assert decision.action is RolloutAction.BEGIN
    for blocking in (PREPARED, migrating):
        assert decide_for(
            third, view(first_report, blocking, PREPARED), policy=all_at_once
        ).reason.startswith("waiting for h2 to run the new release's hooks")
    for unblocking in ((first_report, replace(migrating, initialized=True)), (DONE, migrating)):
        decision = decide_for(third, view(*unblocking, PREPARED), policy=all_at_once)
        assert decision.action is RolloutAction.BEGIN


def test_a_member_is_initialized_while_the_target_runs_in_its_turn() -> None:
    def reports_initialized(step, started):
        member = replace(local_member(step), started_release=started)
        return MemberReport.parse(
            refresh_report(member.local_state, member, ROLLOUT).report.body(), "report"
        ).initialized

    assert reports_initialized(RolloutStep.SWITCHING, NEW.release)
    assert not reports_initialized(RolloutStep.SWITCHING, OLD.release)
    assert not reports_initialized(RolloutStep.SWITCHING, None)
    assert not reports_initialized(RolloutStep.FAILING, NEW.release)


# --- Finishing a turn


def test_turn_blocked_by_a_disk_error_fails_at_its_deadline() -> None:
    """The member stays in the base state and reports the disk error."""
    stuck = local_member(
        RolloutStep.SWITCHING, at=RunningState.BASE, active_s=20.0, disk_error="no space left"
    )
    decision = decide_for(stuck)
    assert decision.action is RolloutAction.FAIL
    assert "no space left" in decision.reason


def test_turn_succeeds_only_if_the_member_stays_healthy_before_the_deadline() -> None:
    decision = decide_for(local_member(RolloutStep.SWITCHING, at=RunningState.BASE))
    assert decision.action is RolloutAction.SWITCH
    assert decide_for(local_member(RolloutStep.SWITCHING)).action is RolloutAction.WAIT
    decision = decide_for(local_member(RolloutStep.SWITCHING, served_s=3.0))
    assert decision.action is RolloutAction.DONE
    decision = decide_for(
        local_member(RolloutStep.SWITCHING, served_s=9.0, failure_reason="it crashed")
    )
    assert decision.action is RolloutAction.FAIL
    decision = decide_for(local_member(RolloutStep.SWITCHING, serving=False, active_s=20.0))
    assert decision.action is RolloutAction.FAIL
    decision = decide_for(local_member(RolloutStep.SWITCHING, served_s=1.0, active_s=20.0))
    assert decision.action is RolloutAction.FAIL


def test_turn_waits_past_its_deadline_while_the_load_balancer_is_unreachable() -> None:
    """The turn fails if the load balancer reports the service as unhealthy.

    A rollback does not wait for the load balancer.
    """
    overdue = replace(
        local_member(RolloutStep.SWITCHING, serving=True),
        served_s=0.0,
        active_s=1e6,
        wait_reason="target group web cannot be asked",
    )
    decision = decide_for(replace(overdue, balancer_error="target group web cannot be asked"))
    assert (decision.action, decision.reason) == (
        RolloutAction.WAIT,
        "not serving yet: target group web cannot be asked",
    )
    decision = decide_for(replace(overdue, wait_reason="unhealthy", is_rejected_by_balancer=True))
    assert decision.action is RolloutAction.FAIL
    decision = decide_for(replace(overdue, balancer_error="x"), mode=Mode.BACK)
    assert decision.action is RolloutAction.REVERT
    reverting = replace(
        local_member(RolloutStep.FAILING, at=RunningState.BASE),
        served_s=0.0,
        active_s=1e6,
        balancer_error="x",
    )
    assert decide_for(reverting).action is RolloutAction.FAILED


# --- Recording the result


def test_first_reachable_member_records_the_result() -> None:
    done = view(DONE, DONE, DONE)
    assert (
        decide_for(local_member(RolloutStep.DONE), done).action,
        decide_for(local_member(RolloutStep.DONE), done).result,
    ) == (RolloutAction.CLOSE, Result.DONE)
    assert decide_for(local_member(RolloutStep.DONE, number=H2), done).action is RolloutAction.WAIT
    decision = decide_for(
        local_member(RolloutStep.DONE, number=H2),
        view(DONE, DONE, DONE, health={H1: MemberHealth.DEAD}),
    )
    assert decision.action is RolloutAction.CLOSE


def test_member_at_risk_of_termination_lets_the_next_member_record_the_result() -> None:
    done = view(DONE, DONE, DONE)
    first_at_risk = dataclasses.replace(done, at_risk=frozenset({IDS[H1]}))
    assert decide_for(local_member(RolloutStep.DONE), first_at_risk).action is RolloutAction.WAIT
    decision = decide_for(local_member(RolloutStep.DONE, number=H2), first_at_risk)
    assert decision.action is RolloutAction.CLOSE


def test_all_done_requires_every_member_to_be_done_without_a_failure() -> None:
    """Callers can then expect the rollout's result to arrive shortly."""

    def all_done(*reports: MemberReport) -> bool:
        return RolloutProgress(ROLLOUT, b"", LocalState(), view(*reports)).all_done

    assert all_done(DONE, DONE, DONE)
    assert not all_done(DONE, DONE, PREPARED)
    assert not all_done(DONE, DONE, report(RolloutStep.FAILED_AFTERWARDS, failed=True))
