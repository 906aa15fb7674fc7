"""Tests for `decide`, which chooses a member's next action in a rollout.

A rollout moves a group from its base (old) state to its target (new) state. The roster lists the
members in the order of their turns to update. The simulations in tests/sim test the rules in
combination.

`local_member` builds the member that decides: `number` is H1 (the default), H2 or H3, and `at` is
the state that it runs. `view` takes the reports of h1, h2 and h3, where None is a missing report.
A dead member has been unreachable for 99 s. Keywords of `decide_for` override the fields of the
sample rollout, which is at revision 5. A turn succeeds after 3 s of serving (`served_s`) and fails
if it has lasted 20 s (`active_s`).

If a rollback begins before a member's turn, the action STOP cancels that turn, and the member
reports the step NOT_STARTED. STOP does not stop the service.
"""

from __future__ import annotations

import dataclasses

import pytest
from msgspec.structs import replace

from supervisor.cluster.rollout.core.closing import predict_rollback_result
from supervisor.cluster.rollout.core.decide import decide
from supervisor.cluster.rollout.core.decision import MemberInputs, RolloutAction
from supervisor.cluster.rollout.core.document import Mode, Result, RolloutOutcome, RosterEntry
from supervisor.cluster.rollout.core.progress import RolloutProgress, View
from supervisor.cluster.rollout.core.steps import (
    LocalState,
    MemberReport,
    RevisionId,
    RolloutStep,
    RunningState,
)
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.core.transitions import (
    acknowledge_revision,
    apply_decision,
    refresh_report,
)
from supervisor.gossip.messages import MemberHealth
from supervisor.model.spec.update_policy import AbsentPolicy, Amount
from tests.support.rollouts.decision_inputs import (
    ALL_PREPARED,
    DONE,
    IDS,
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

# These are the roster indexes of the hosts h1, h2 and h3.
H1, H2, H3 = range(3)
# The host h9 is not on the roster. It was skipped automatically because it was unreachable.
OUTSIDER_ID = bytes(16)
OUTSIDER_ABSENT = (RolloutOutcome(OUTSIDER_ID, "h9", "absent", "silent"),)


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


def test_opted_out_service_is_left_unchanged() -> None:
    """The operator has chosen the release that this service runs."""
    pinned = replace(
        local_member(RolloutStep.WITHDRAWN, at=RunningState.OTHER, serving=False),
        opt_out_reason="it was told to run another one",
    )
    for result in (Result.OPEN, Result.DONE):
        decision = decide_for(
            pinned, view(report(RolloutStep.WITHDRAWN), PREPARED, PREPARED), result=result
        )
        assert (decision.action, decision.reason) == (RolloutAction.WAIT, pinned.opt_out_reason)


def test_rejoined_member_withdraws_from_a_rollout_proposed_before_it_left() -> None:
    """The other members may have continued without it.

    A member's membership epoch changes when it rejoins the ring. It takes part normally if the
    roster has its new epoch.
    """
    rejoined = local_member(
        RolloutStep.PREPARED, revision_id=RevisionId(4, b"four"), membership_epoch=7
    )
    assert decide_for(rejoined).action is RolloutAction.WITHDRAW_AFTER_ABSENCE
    local_state = apply_decision(decide_for(rejoined), ROLLOUT, rejoined)
    assert local_state is not None
    assert (
        local_state.report.step,
        local_state.report.revision_id,
        local_state.membership_epoch,
    ) == (
        RolloutStep.WITHDRAWN,
        ROLLOUT.revision_id,
        7,
    )
    roster = (replace(ROLLOUT.roster[0], membership_epoch=7), *ROLLOUT.roster[1:])
    assert decide_for(rejoined, roster=roster).action is RolloutAction.ACKNOWLEDGE


def test_turn_started_before_a_departure_is_abandoned() -> None:
    """The member's epoch differs from the roster's, so it has left the ring and rejoined."""
    for change in (None, ROLLOUT, dataclasses.replace(ROLLOUT, result=Result.DONE)):
        assert decide_for(
            local_member(RolloutStep.SWITCHING, membership_epoch=7), rollout=change
        ).action in (
            RolloutAction.WITHDRAW,
            RolloutAction.WITHDRAW_AFTER_ABSENCE,
        )


def test_stale_departure_does_not_apply_to_a_rejoined_roster_member() -> None:
    """A host that has not yet learned of the member's return must still wait for it."""
    # h3 departed in generation 6 (its restart counter), so h1 does not wait for it.
    departed_view = dataclasses.replace(
        view(PREPARED, PREPARED, None, health={H3: MemberHealth.DEPARTED}), generation={IDS[H3]: 6}
    )
    decision = decide_for(local_member(RolloutStep.PREPARED), departed_view)
    assert decision.action is RolloutAction.BEGIN
    # This roster says that h3 rejoined in generation 7, after that departure.
    roster = (*ROLLOUT.roster[:2], replace(ROLLOUT.roster[2], membership_epoch=7))
    decision = decide_for(local_member(RolloutStep.PREPARED), departed_view, roster=roster)
    assert decision.action is RolloutAction.WAIT


def test_urgent_rollout_ignores_windows_and_freezes() -> None:
    """An operator who reverts a change at night must not have to wait until the morning."""
    decision = decide_for(
        local_member(RolloutStep.PREPARED, turn_blocked_reason="everything is frozen"),
        ALL_PREPARED,
        urgent=True,
    )
    assert decision.action is RolloutAction.BEGIN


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


def test_unreachable_member_is_skipped_only_if_the_policy_allows_it() -> None:
    """Half of a group or more is never skipped."""
    one_dead = view(PREPARED, PREPARED, None, health={H3: MemberHealth.DEAD})
    assert decide_for(local_member(RolloutStep.PREPARED), one_dead).action is RolloutAction.WAIT
    policy = dataclasses.replace(
        ROLLOUT.policy, absent=AbsentPolicy(after_s=60.0, share=Amount(50, percent=True))
    )
    decision = decide_for(local_member(RolloutStep.PREPARED), one_dead, policy=policy)
    assert (decision.action, decision.member) == (RolloutAction.SKIP, IDS[H3])
    decision = decide_for(
        # A host that was just suspended cannot trust its view of the others.
        local_member(RolloutStep.PREPARED, has_just_resumed=True),
        one_dead,
        policy=policy,
    )
    assert decision.action is RolloutAction.WAIT
    two_dead = view(PREPARED, None, None, health={H2: MemberHealth.DEAD, H3: MemberHealth.DEAD})
    decision = decide_for(local_member(RolloutStep.PREPARED), two_dead, policy=policy)
    assert decision.action is RolloutAction.WAIT


def test_member_that_dies_after_its_turn_is_also_skipped() -> None:
    """Otherwise the other members would wait for capacity that never returns."""
    policy = dataclasses.replace(
        ROLLOUT.policy, absent=AbsentPolicy(after_s=60.0, share=Amount(50, percent=True))
    )
    dead = view(DONE, PREPARED, PREPARED, health={H1: MemberHealth.DEAD})
    decision = decide_for(local_member(RolloutStep.PREPARED, number=H2), dead, policy=policy)
    assert (decision.action, decision.member) == (RolloutAction.SKIP, IDS[H1])


def test_halves_of_a_partition_never_skip_each_other() -> None:
    """Two of six members have departed, so two of the remaining four are half of the group."""
    ids = [bytes([number]) * 16 for number in range(1, 7)]
    health = dict(
        zip(
            ids,
            [
                MemberHealth.ALIVE,
                MemberHealth.ALIVE,
                MemberHealth.DEAD,
                MemberHealth.DEAD,
                MemberHealth.DEPARTED,
                MemberHealth.DEPARTED,
            ],
            strict=True,
        )
    )
    half = View(
        reports=dict.fromkeys(ids[:2], PREPARED),
        health=health,
        unreachable_s=dict.fromkeys(ids[2:4], 99.0),
    )
    policy = dataclasses.replace(
        ROLLOUT.policy, absent=AbsentPolicy(after_s=60.0, share=Amount(50, percent=True))
    )
    roster = tuple(RosterEntry(member_id, member_id.hex()[:2]) for member_id in ids)
    decision = decide_for(local_member(RolloutStep.PREPARED), half, policy=policy, roster=roster)
    assert decision.action is RolloutAction.WAIT


def test_rollback_skips_a_dead_member_after_twice_the_deadline() -> None:
    """A dead host blocks an update, but it must not keep the other hosts on a bad release."""
    rolling_back = view(DONE, DONE, report(RolloutStep.NOT_STARTED), health={H2: MemberHealth.DEAD})
    assert ROLLOUT.policy.deadline_s == 20.0
    decision = decide_for(
        local_member(RolloutStep.DONE),
        dataclasses.replace(rolling_back, unreachable_s={IDS[H2]: 39.0}),
    )
    assert decision.action is RolloutAction.WAIT
    decision = decide_for(
        local_member(RolloutStep.DONE),
        dataclasses.replace(rolling_back, unreachable_s={IDS[H2]: 40.0}),
    )
    assert decision.action is RolloutAction.SKIP


def test_update_waits_for_a_dead_member_indefinitely() -> None:
    forward = view(DONE, PREPARED, PREPARED, health={H2: MemberHealth.DEAD})
    decision = decide_for(
        local_member(RolloutStep.DONE),
        dataclasses.replace(forward, unreachable_s={IDS[H2]: 1e6}),
    )
    assert decision.action is RolloutAction.WAIT


def test_unhealthy_member_of_a_pair_reverts_although_its_peer_is_dead() -> None:
    """Half of a group cannot be skipped, but reverting a member that is down costs no capacity."""
    pair_rollback = {"roster": ROLLOUT.roster[:2], "mode": Mode.BACK}
    dead = dataclasses.replace(
        view(
            report(RolloutStep.FAILED_AFTERWARDS, failed=True, serving=False),
            PREPARED,
            health={H2: MemberHealth.DEAD},
        ),
        unreachable_s={IDS[H2]: 1.0},
    )
    decision = decide_for(
        local_member(RolloutStep.FAILED_AFTERWARDS, failed=True, serving=False),
        dead,
        **pair_rollback,
    )
    assert decision.action is RolloutAction.REVERT
    decision = decide_for(local_member(RolloutStep.DONE), dead, **pair_rollback)
    assert decision.action is RolloutAction.WAIT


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


def test_unhealthy_member_fails_its_turn_within_the_failure_budget() -> None:
    """FAIL records the failure, after which the member switches back to the base state."""
    unhealthy = local_member(RolloutStep.FAILED_AFTERWARDS, failed=True, serving=False)
    policy = dataclasses.replace(ROLLOUT.policy, failure_budget=1)
    decision = decide_for(
        unhealthy, view(unhealthy.local_state.report, PREPARED, PREPARED), policy=policy
    )
    assert decision.action is RolloutAction.FAIL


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


def test_cancelled_turn_stays_cancelled_when_the_service_is_unloaded() -> None:
    """Other members rely on this: a member that waits for the cancelled turn never starts."""
    turn_cancelled = report(RolloutStep.NOT_STARTED)
    decision = decide_for(
        local_member(RolloutStep.NOT_STARTED, should_run=False),
        view(turn_cancelled, turn_cancelled, PREPARED),
    )
    assert decision.action is RolloutAction.WAIT


def test_member_withdraws_when_its_service_is_unloaded() -> None:
    for step in (RolloutStep.PREPARED, RolloutStep.SWITCHING, RolloutStep.DONE):
        assert decide_for(local_member(step, should_run=False)).action is RolloutAction.WITHDRAW
    # The next member does not wait for it. When it is loaded again, it catches up.
    withdrawn = report(RolloutStep.WITHDRAWN)
    decision = decide_for(
        local_member(RolloutStep.PREPARED, number=H2), view(withdrawn, PREPARED, PREPARED)
    )
    assert decision.action is RolloutAction.BEGIN
    decision = decide_for(
        local_member(RolloutStep.WITHDRAWN, at=RunningState.OTHER, serving=False),
        view(withdrawn, PREPARED, PREPARED),
    )
    assert decision.action is RolloutAction.CATCH_UP


def build_outsider(step: RolloutStep) -> MemberInputs:
    """Return a serving host outside the roster that runs neither the base nor the target."""
    return replace(local_member(step, at=RunningState.OTHER), id=OUTSIDER_ID)


def test_host_outside_the_roster_catches_up_only_if_it_is_not_serving() -> None:
    outsider = build_outsider(RolloutStep.PREPARED)
    assert decide_for(replace(outsider, serving=False)).action is RolloutAction.CATCH_UP
    assert decide_for(outsider).action is RolloutAction.WAIT


def test_absent_host_first_records_that_it_was_skipped() -> None:
    outsider = build_outsider(RolloutStep.PREPARED)
    decision = decide_for(outsider, skipped=OUTSIDER_ABSENT)
    assert decision.action is RolloutAction.WITHDRAW_AFTER_ABSENCE


def test_absent_host_prepares_the_desired_state_out_of_rotation() -> None:
    withdrawn = build_outsider(RolloutStep.WITHDRAWN)
    prepare_decision = decide_for(withdrawn, skipped=OUTSIDER_ABSENT)
    assert (prepare_decision.action, prepare_decision.state, prepare_decision.out_of_rotation) == (
        RolloutAction.PREPARE,
        OLD,
        True,
    )


def test_absent_host_catches_up_only_after_a_successful_preparation() -> None:
    withdrawn = build_outsider(RolloutStep.WITHDRAWN)
    not_in_rotation = replace(withdrawn, serving=False, out_of_rotation=True)
    assert decide_for(not_in_rotation, skipped=OUTSIDER_ABSENT).action is RolloutAction.PREPARE
    decision = decide_for(
        replace(not_in_rotation, requested_preparation=OLD), skipped=OUTSIDER_ABSENT
    )
    assert decision.action is RolloutAction.CATCH_UP
    error_decision = decide_for(
        replace(not_in_rotation, requested_preparation=OLD, preparation_error="it does not render"),
        skipped=OUTSIDER_ABSENT,
    )
    assert (error_decision.action, error_decision.out_of_rotation) == (RolloutAction.WAIT, True)


def test_host_skipped_by_an_operator_stays_in_rotation() -> None:
    outsider = build_outsider(RolloutStep.PREPARED)
    skipped = (RolloutOutcome(OUTSIDER_ID, "h9", "skipped", "by ann"),)
    assert (
        decide_for(outsider, skipped=skipped).action,
        decide_for(outsider, skipped=skipped).out_of_rotation,
    ) == (RolloutAction.WAIT, False)


def test_member_skipped_during_its_turn_does_not_resume_an_unverified_target() -> None:
    """It may resume if the rollout has succeeded in the meantime.

    A member that has been serving the base state gets a normal follow-up turn.
    """
    absent = (RolloutOutcome(IDS[H3], "h3", "absent", "silent"),)
    returned, roster = local_member(RolloutStep.SWITCHING, number=H3), ROLLOUT.roster[:2]
    decision = decide_for(returned, skipped=absent, roster=roster)
    assert decision.action is RolloutAction.WITHDRAW_AFTER_ABSENCE
    decision = decide_for(returned, skipped=absent, roster=roster, result=Result.ABORTED)
    assert decision.action is RolloutAction.WITHDRAW_AFTER_ABSENCE
    decision = decide_for(returned, skipped=absent, roster=roster, result=Result.DONE)
    assert decision.action is not RolloutAction.WITHDRAW_AFTER_ABSENCE
    withdrawn_at_target = local_member(RolloutStep.WITHDRAWN, number=H3, at=RunningState.TARGET)
    aborted = decide_for(withdrawn_at_target, skipped=absent, roster=roster, result=Result.ABORTED)
    assert (aborted.action, aborted.out_of_rotation) == (RolloutAction.PREPARE, True)
    withdrawn_at_base = local_member(RolloutStep.WITHDRAWN, number=H3, at=RunningState.BASE)
    decision = decide_for(withdrawn_at_base, skipped=absent, roster=roster, result=Result.DONE)
    assert decision.action is RolloutAction.FOLLOW_UP


def test_members_converge_to_the_desired_state_after_the_rollout_ends() -> None:
    """A serving member gets a follow-up turn, and a member that is down catches up immediately.

    A member that failed does not try again.
    """
    late = local_member(RolloutStep.PREPARED, at=RunningState.BASE)
    assert decide_for(late, result=Result.DONE).action is RolloutAction.FOLLOW_UP
    decision = decide_for(replace(late, requested_preparation=None), result=Result.DONE)
    assert decision.action is RolloutAction.PREPARE, (
        "a follow-up is only proposed after a successful preparation"
    )
    decision = decide_for(replace(late, serving=False), result=Result.DONE)
    assert decision.action is RolloutAction.CATCH_UP
    assert decide_for(late, result=Result.ROLLED_BACK).action is RolloutAction.WAIT
    failed = (RolloutOutcome(IDS[H1], "h1", "failed", "it crashed"),)
    assert decide_for(late, result=Result.DONE, outcomes=failed).action is RolloutAction.WAIT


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


def test_all_done_requires_every_member_to_be_done_without_a_failure() -> None:
    """Callers can then expect the rollout's result to arrive shortly."""

    def all_done(*reports: MemberReport) -> bool:
        return RolloutProgress(ROLLOUT, b"", LocalState(), view(*reports)).all_done

    assert all_done(DONE, DONE, DONE)
    assert not all_done(DONE, DONE, PREPARED)
    assert not all_done(DONE, DONE, report(RolloutStep.FAILED_AFTERWARDS, failed=True))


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
