"""What a member does next, one situation after the other. The proof that they fit together is the
simulator's (tests/sim).
"""

from __future__ import annotations

import dataclasses

import pytest
from msgspec.structs import replace

from supervisor.cluster.rollout.core.closing import predict_rollback_result
from supervisor.cluster.rollout.core.decide import decide
from supervisor.cluster.rollout.core.decision import RolloutAction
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
from tests.support.rollouts.situations import (
    ALL_PREPARED,
    CHANGE,
    DONE,
    IDS,
    NEW,
    OLD,
    OTHER,
    PREPARED,
    decided,
    me,
    report,
    view,
)


def test_a_new_revision_is_taken_over_by_who_is_in_no_step() -> None:
    """And not by who is: it finishes first."""
    newer = RevisionId(6, b"six")
    assert decided(me(RolloutStep.PREPARED), revision_id=newer).action is RolloutAction.ACKNOWLEDGE
    assert decided(me(RolloutStep.SWITCHING), revision_id=newer).action is RolloutAction.WAIT
    assert decided(me(RolloutStep.FAILING), revision_id=newer).action is RolloutAction.FAILED


def test_preparing_ends_prepared_or_refused() -> None:
    """While the old state serves."""
    assert (
        decided(me(RolloutStep.PREPARING, is_preparation_done=False)).action
        is RolloutAction.PREPARE
    )
    assert decided(me(RolloutStep.PREPARING)).action is RolloutAction.PREPARED
    assert (
        decided(me(RolloutStep.PREPARING, preparation_error="it does not fit")).action
        is RolloutAction.REFUSE
    )


def test_the_first_turn_waits_for_everybody_to_be_prepared() -> None:
    """Heard of this very revision: the barrier."""
    assert decided(me(RolloutStep.PREPARED)).action is RolloutAction.BEGIN
    for late in (
        None,
        report(RolloutStep.PREPARING),
        report(RolloutStep.PREPARED, mark=RevisionId(4, b"four")),
    ):
        decision = decided(me(RolloutStep.PREPARED), view(PREPARED, PREPARED, late))
        assert decision.action is RolloutAction.WAIT
        assert "h3" in decision.reason


def test_a_turn_waits_for_those_before_it() -> None:
    """As many places as may be away."""
    second = me(RolloutStep.PREPARED, number=1)
    assert decided(second).action is RolloutAction.WAIT
    assert decided(second, view(DONE, PREPARED, PREPARED)).action is RolloutAction.BEGIN
    two = dataclasses.replace(CHANGE.policy, max_unavailable=Amount(2))
    assert decided(second, policy=two).action is RolloutAction.BEGIN
    assert decided(me(RolloutStep.PREPARED, number=2), policy=two).action is RolloutAction.WAIT
    assert decided(second, policy=dataclasses.replace(two, canary=1)).action is RolloutAction.WAIT


def test_the_first_member_runs_the_hooks_of_a_new_release_alone() -> None:
    """However many may be away. The others do not wait for its health-check period, unless it is a
    canary.
    """
    two = dataclasses.replace(CHANGE.policy, max_unavailable=Amount(2))
    first, second = (
        replace(me(RolloutStep.PREPARED, number=number), has_migration_hooks=True)
        for number in (0, 1)
    )
    migrates, started = (
        report(RolloutStep.SWITCHING),
        replace(report(RolloutStep.SWITCHING), initialized=True),
    )
    assert decided(first, policy=two).action is RolloutAction.BEGIN
    for waited_for in (PREPARED, migrates, replace(started, step=RolloutStep.FAILING)):
        assert (
            decided(second, view(waited_for, PREPARED, PREPARED), policy=two).action
            is RolloutAction.WAIT
        )
    for enough in (started, DONE):
        assert (
            decided(second, view(enough, PREPARED, PREPARED), policy=two).action
            is RolloutAction.BEGIN
        )
    assert (
        decided(
            second, view(started, PREPARED, PREPARED), policy=dataclasses.replace(two, canary=1)
        ).action
        is RolloutAction.WAIT
    )
    assert decided(second, view(started, PREPARED, PREPARED)).action is RolloutAction.WAIT


@pytest.mark.parametrize("step", [RolloutStep.WITHDRAWN, RolloutStep.FAILED])
def test_the_next_member_runs_the_hooks_alone_if_the_first_has_not_run_them(
    step: RolloutStep,
) -> None:
    """The first was unloaded or skipped, or has failed within the budget."""
    all_at_once = dataclasses.replace(CHANGE.policy, max_unavailable=Amount(3), failure_budget=1)
    second, third = (
        replace(me(RolloutStep.PREPARED, number=number), has_migration_hooks=True)
        for number in (1, 2)
    )
    out, migrates = report(step), report(RolloutStep.SWITCHING)
    assert (
        decided(second, view(out, PREPARED, PREPARED), policy=all_at_once).action
        is RolloutAction.BEGIN
    )
    for waited_for in (PREPARED, migrates):
        assert decided(
            third, view(out, waited_for, PREPARED), policy=all_at_once
        ).reason.startswith("waiting for h2 to run the new release's hooks")
    for enough in ((out, replace(migrates, initialized=True)), (DONE, migrates)):
        assert (
            decided(third, view(*enough, PREPARED), policy=all_at_once).action
            is RolloutAction.BEGIN
        )


def test_a_member_is_initialized_while_the_target_runs_in_its_turn() -> None:
    def published(step, started):
        member = replace(me(step), started_release=started)
        return MemberReport.parse(
            refresh_report(member.local_state, member, CHANGE).report.body(), "report"
        ).initialized

    assert published(RolloutStep.SWITCHING, NEW.release)
    assert not published(RolloutStep.SWITCHING, OLD.release)
    assert not published(RolloutStep.SWITCHING, None)
    assert not published(RolloutStep.FAILING, NEW.release)


def test_nobody_who_serves_begins_while_others_do_not() -> None:
    """One that does not serve goes first; one that cannot is waited for."""
    weak = report(RolloutStep.PREPARED, serving=False)
    decision = decided(me(RolloutStep.PREPARED), view(PREPARED, PREPARED, weak))
    assert (decision.action, decision.member) == (RolloutAction.REORDER, IDS[2])
    dead = view(PREPARED, PREPARED, PREPARED, health={2: MemberHealth.DEAD})
    assert decided(me(RolloutStep.PREPARED), dead).action is RolloutAction.WAIT
    assert (
        decided(me(RolloutStep.PREPARED, serving=False), view(PREPARED, PREPARED, weak)).action
        is RolloutAction.BEGIN
    )


@pytest.mark.parametrize(
    ("changes", "word"),
    [
        ({"mode": Mode.PAUSED, "command_reason": "paused by ann"}, "paused by ann"),
        ({}, "outside of its windows"),
    ],
)
def test_people_and_windows_hold_turns_back(changes: dict[str, object], word: str) -> None:
    """Nothing else."""
    decision = decided(
        me(
            RolloutStep.PREPARED,
            turn_blocked_reason="outside of its windows" if not changes else "",
        ),
        ALL_PREPARED,
        **changes,
    )
    assert decision.action is RolloutAction.WAIT
    assert word in decision.reason
    back = decided(
        me(RolloutStep.DONE, number=2, turn_blocked_reason="outside of its windows"),
        view(PREPARED, PREPARED, DONE),
        mode=Mode.BACK,
    )
    assert back.action in (RolloutAction.WAIT, RolloutAction.REVERT)


def test_a_service_that_does_not_follow_its_group_is_left_as_it_is() -> None:
    """Its operator has said what it runs; a turn in the roster is another matter."""
    pinned = replace(
        me(RolloutStep.WITHDRAWN, at=RunningState.OTHER, serving=False),
        opt_out_reason="it was told to run another one",
    )
    for result in (Result.OPEN, Result.DONE):
        decision = decided(
            pinned, view(report(RolloutStep.WITHDRAWN), PREPARED, PREPARED), result=result
        )
        assert (decision.action, decision.reason) == (RolloutAction.WAIT, pinned.opt_out_reason)


def test_who_was_out_of_the_ring_stands_out_of_what_was_proposed_before() -> None:
    """Others have gone on without it, and it cannot know who; of what names its new life it is a
    member like any other.
    """
    back = me(RolloutStep.PREPARED, mark=RevisionId(4, b"four"), membership_epoch=7)
    assert decided(back).action is RolloutAction.WITHDRAW_AFTER_ABSENCE
    part = apply_decision(decided(back), CHANGE, back)
    assert part is not None
    assert (part.report.step, part.report.revision_id, part.membership_epoch) == (
        RolloutStep.WITHDRAWN,
        CHANGE.revision_id,
        7,
    )
    roster = (replace(CHANGE.roster[0], membership_epoch=7), *CHANGE.roster[1:])
    assert decided(back, roster=roster).action is RolloutAction.ACKNOWLEDGE


def test_a_turn_from_before_a_departure_is_not_gone_on_with() -> None:
    """Whatever the change is now."""
    for change in (None, CHANGE, dataclasses.replace(CHANGE, result=Result.DONE)):
        assert decided(me(RolloutStep.SWITCHING, membership_epoch=7), change=change).action in (
            RolloutAction.WITHDRAW,
            RolloutAction.WITHDRAW_AFTER_ABSENCE,
        )


def test_an_old_departure_says_nothing_of_a_new_seat() -> None:
    """Who has not heard yet that it is back waits for it."""
    gone = dataclasses.replace(
        view(PREPARED, PREPARED, None, health={2: MemberHealth.DEPARTED}), generation={IDS[2]: 6}
    )
    assert decided(me(RolloutStep.PREPARED), gone).action is RolloutAction.BEGIN
    roster = (*CHANGE.roster[:2], replace(CHANGE.roster[2], membership_epoch=7))
    assert decided(me(RolloutStep.PREPARED), gone, roster=roster).action is RolloutAction.WAIT


def test_what_is_urgent_waits_for_no_window_and_no_freeze() -> None:
    """A person who undoes something at night is not told to wait for the morning."""
    assert (
        decided(
            me(RolloutStep.PREPARED, turn_blocked_reason="everything is frozen"),
            ALL_PREPARED,
            urgent=True,
        ).action
        is RolloutAction.BEGIN
    )


def test_a_turn_that_the_disk_refuses_fails_at_its_deadline() -> None:
    """Nothing was touched: it is where it was, and the others are told why."""
    stuck = me(
        RolloutStep.SWITCHING, at=RunningState.BASE, active_s=20.0, disk_error="no space left"
    )
    decision = decided(stuck)
    assert decision.action is RolloutAction.FAIL
    assert "no space left" in decision.reason


def test_a_turn_ends_proved_failed_or_at_its_deadline() -> None:
    """Serving for long enough, without a failure, in time."""
    assert decided(me(RolloutStep.SWITCHING, at=RunningState.BASE)).action is RolloutAction.SWITCH
    assert decided(me(RolloutStep.SWITCHING)).action is RolloutAction.WAIT
    assert decided(me(RolloutStep.SWITCHING, served_s=3.0)).action is RolloutAction.DONE
    assert (
        decided(me(RolloutStep.SWITCHING, served_s=9.0, failure_reason="it crashed")).action
        is RolloutAction.FAIL
    )
    assert (
        decided(me(RolloutStep.SWITCHING, serving=False, active_s=20.0)).action
        is RolloutAction.FAIL
    )
    assert (
        decided(me(RolloutStep.SWITCHING, served_s=1.0, active_s=20.0)).action is RolloutAction.FAIL
    )


def test_the_way_back_of_one_that_failed_ends_when_it_serves_or_at_the_deadline() -> None:
    """A broken host does not keep the others on a bad release."""
    assert (
        decided(me(RolloutStep.FAILING, at=RunningState.TARGET)).action is RolloutAction.SWITCH_BACK
    )
    assert (
        decided(me(RolloutStep.FAILING, at=RunningState.BASE, serving=False)).action
        is RolloutAction.WAIT
    )
    assert decided(me(RolloutStep.FAILING, at=RunningState.BASE)).action is RolloutAction.FAILED
    assert decided(me(RolloutStep.REVERTING, at=RunningState.BASE)).action is RolloutAction.REVERTED
    stuck = decided(
        me(
            RolloutStep.REVERTING,
            at=RunningState.BASE,
            serving=False,
            active_s=21.0,
            wait_reason="disk full",
        )
    )
    assert stuck.action is RolloutAction.REVERTED
    assert "disk full" in stuck.reason


def test_a_failure_stops_who_has_not_begun_and_reverts_who_is_done_the_last_first() -> None:
    """Never more at once than forward."""
    failed = report(RolloutStep.FAILED, failed=True, because="it crashed")
    assert (
        decided(me(RolloutStep.PREPARED, number=2), view(DONE, failed, PREPARED)).action
        is RolloutAction.STOP
    )
    first = me(RolloutStep.DONE)
    assert decided(first, view(DONE, failed, PREPARED)).action is RolloutAction.WAIT
    assert (
        decided(first, view(DONE, failed, report(RolloutStep.NOT_STARTED))).action
        is RolloutAction.REVERT
    )
    assert (
        decided(
            first,
            view(DONE, report(RolloutStep.NOT_STARTED), PREPARED, health={2: MemberHealth.DEAD}),
        ).action
        is RolloutAction.REVERT
    ), "h3 cannot begin"
    far = replace(first, is_base_installed=False)
    assert decided(far, view(DONE, failed, report(RolloutStep.NOT_STARTED))).state == OLD, (
        "it is fetched while the other one still serves"
    )
    assert decided(first, view(DONE, DONE, failed)).action is RolloutAction.WAIT
    assert (
        decided(first, view(DONE, report(RolloutStep.REVERTED), failed)).action
        is RolloutAction.REVERT
    )


def test_a_stop_is_as_good_as_a_failure() -> None:
    """Somebody has seen one."""
    assert (
        decided(
            me(RolloutStep.PREPARED), view(PREPARED, report(RolloutStep.NOT_STARTED), PREPARED)
        ).action
        is RolloutAction.STOP
    )


def test_one_that_is_stopped_elsewhere_waits_for_those_before_it_too() -> None:
    """After a supersession: whoever is before it may still go forward."""
    failing = report(RolloutStep.FAILING, failed=True)
    last = me(RolloutStep.NOT_STARTED, number=2, at=RunningState.OTHER)
    assert (
        decided(last, view(failing, report(RolloutStep.NOT_STARTED), None)).action
        is RolloutAction.WAIT
    )
    settled = report(RolloutStep.FAILED, failed=True)
    assert (
        decided(last, view(settled, report(RolloutStep.NOT_STARTED), None)).action
        is RolloutAction.REVERT
    )


def test_who_is_done_is_watched() -> None:
    """Health is not read once."""
    assert (
        decided(me(RolloutStep.DONE), view(DONE, PREPARED, PREPARED)).action is RolloutAction.WAIT
    )
    assert (
        decided(
            me(RolloutStep.DONE, failure_reason="unhealthy"), view(DONE, PREPARED, PREPARED)
        ).action
        is RolloutAction.FAIL_AFTERWARDS
    )


def test_a_budget_of_one_bears_one_failure() -> None:
    """And without auto-rollback too many stop it, and turn nothing back."""
    failed = report(RolloutStep.FAILED, failed=True)
    budget = dataclasses.replace(CHANGE.policy, failure_budget=1)
    assert (
        decided(
            me(RolloutStep.PREPARED, number=1), view(failed, PREPARED, PREPARED), policy=budget
        ).action
        is RolloutAction.BEGIN
    )
    never = dataclasses.replace(CHANGE.policy, auto_rollback=False)
    waits = decided(
        me(RolloutStep.PREPARED, number=1), view(failed, PREPARED, PREPARED), policy=never
    )
    assert waits.action is RolloutAction.WAIT
    assert "auto-rollback is off" in waits.reason


def test_the_first_that_is_there_writes_how_it_ended() -> None:
    """Done, rolled back, aborted; nobody else does. A host that may soon end leaves it to the next
    one.
    """
    done = view(DONE, DONE, DONE)
    assert (
        decided(me(RolloutStep.DONE), done).action,
        decided(me(RolloutStep.DONE), done).result,
    ) == (RolloutAction.CLOSE, Result.DONE)
    assert decided(me(RolloutStep.DONE, number=1), done).action is RolloutAction.WAIT
    assert (
        decided(
            me(RolloutStep.DONE, number=1), view(DONE, DONE, DONE, health={0: MemberHealth.DEAD})
        ).action
        is RolloutAction.CLOSE
    )
    risky = dataclasses.replace(done, at_risk=frozenset({IDS[0]}))
    assert decided(me(RolloutStep.DONE), risky).action is RolloutAction.WAIT
    assert decided(me(RolloutStep.DONE, number=1), risky).action is RolloutAction.CLOSE
    stopped = report(RolloutStep.NOT_STARTED)
    back = view(report(RolloutStep.FAILED, failed=True), stopped, stopped)
    assert decided(me(RolloutStep.FAILED, failed=True), back).result is Result.ROLLED_BACK
    assert (
        decided(me(RolloutStep.NOT_STARTED), view(stopped, stopped, stopped), mode=Mode.BACK).result
        is Result.ABORTED
    )


def test_an_abort_turns_the_step_under_way_round_and_a_newer_change_does_not() -> None:
    """It is no less active for that."""
    newer = RevisionId(6, b"six")
    assert (
        decided(me(RolloutStep.SWITCHING), revision_id=newer, mode=Mode.BACK).action
        is RolloutAction.REVERT
    )
    assert (
        decided(me(RolloutStep.SWITCHING), revision_id=newer, mode=Mode.BACK, id="another").action
        is RolloutAction.WAIT
    )


def test_a_silent_member_is_skipped_only_where_the_policy_says_so_and_never_half_of_a_group() -> (
    None
):
    """After long enough."""
    silent = view(PREPARED, PREPARED, None, health={2: MemberHealth.DEAD})
    assert decided(me(RolloutStep.PREPARED), silent).action is RolloutAction.WAIT
    policy = dataclasses.replace(CHANGE.policy, absent=AbsentPolicy(60.0, Amount(50, percent=True)))
    decision = decided(me(RolloutStep.PREPARED), silent, policy=policy)
    assert (decision.action, decision.member) == (RolloutAction.SKIP, IDS[2])
    assert (
        decided(me(RolloutStep.PREPARED, has_just_resumed=True), silent, policy=policy).action
        is RolloutAction.WAIT
    )
    most = view(PREPARED, None, None, health={1: MemberHealth.DEAD, 2: MemberHealth.DEAD})
    assert decided(me(RolloutStep.PREPARED), most, policy=policy).action is RolloutAction.WAIT


def test_who_dies_after_its_turn_is_skipped_too_since_it_counts_as_away() -> None:
    """Else the others wait for capacity that does not come back."""
    policy = dataclasses.replace(CHANGE.policy, absent=AbsentPolicy(60.0, Amount(50, percent=True)))
    dead = view(DONE, PREPARED, PREPARED, health={0: MemberHealth.DEAD})
    decision = decided(me(RolloutStep.PREPARED, number=1), dead, policy=policy)
    assert (decision.action, decision.member) == (RolloutAction.SKIP, IDS[0])


def test_two_halves_never_skip_each_other_whoever_has_departed() -> None:
    """Six members of which two have left: four, and two of them are half."""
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
    policy = dataclasses.replace(CHANGE.policy, absent=AbsentPolicy(60.0, Amount(50, percent=True)))
    roster = tuple(RosterEntry(each, each.hex()[:2]) for each in ids)
    assert (
        decided(me(RolloutStep.PREPARED), half, policy=policy, roster=roster).action
        is RolloutAction.WAIT
    )


def test_the_way_back_goes_on_without_the_dead_after_two_deadlines() -> None:
    """A dead host does not keep the others on what is bad, although forward it would be waited
    for.
    """
    turned = view(DONE, DONE, report(RolloutStep.NOT_STARTED), health={1: MemberHealth.DEAD})
    assert CHANGE.policy.deadline_s == 20.0
    assert (
        decided(
            me(RolloutStep.DONE), dataclasses.replace(turned, unreachable_s={IDS[1]: 39.0})
        ).action
        is RolloutAction.WAIT
    )
    assert (
        decided(
            me(RolloutStep.DONE), dataclasses.replace(turned, unreachable_s={IDS[1]: 40.0})
        ).action
        is RolloutAction.SKIP
    )
    forward = view(DONE, PREPARED, PREPARED, health={1: MemberHealth.DEAD})
    assert (
        decided(
            me(RolloutStep.DONE), dataclasses.replace(forward, unreachable_s={IDS[1]: 1e6})
        ).action
        is RolloutAction.WAIT
    )


def test_of_two_the_one_that_is_sick_goes_back_although_the_other_is_dead() -> None:
    """Nobody may skip half of a group; but who serves nobody takes nothing away."""
    two = {"roster": CHANGE.roster[:2], "mode": Mode.BACK}
    dead = dataclasses.replace(
        view(
            report(RolloutStep.FAILED_AFTERWARDS, failed=True, serving=False),
            PREPARED,
            health={1: MemberHealth.DEAD},
        ),
        unreachable_s={IDS[1]: 1.0},
    )
    assert (
        decided(me(RolloutStep.FAILED_AFTERWARDS, failed=True, serving=False), dead, **two).action
        is RolloutAction.REVERT
    )
    assert decided(me(RolloutStep.DONE), dead, **two).action is RolloutAction.WAIT


@pytest.mark.parametrize("step", [RolloutStep.PREPARING, RolloutStep.PREPARED])
def test_a_member_that_fails_before_its_turn_returns_to_the_base_and_waits_for_nobody(
    step: RolloutStep,
) -> None:
    """An earlier rollout has left it with another state. If this one has the same release, it fails
    with it.
    """
    alone = view(report(step), None, None, health={1: MemberHealth.DEAD, 2: MemberHealth.DEAD})
    left = me(step, at=RunningState.OTHER, serving=False)
    assert decided(left, alone).action is RolloutAction.SWITCH_BACK
    assert (
        decided(replace(left, failure_reason="it crashed"), alone).action
        is RolloutAction.REPORT_FAILED_RELEASE
    )
    blamed = apply_decision(
        decided(replace(left, failure_reason="it crashed"), alone),
        CHANGE,
        replace(left, failure_reason="it crashed"),
    )
    assert blamed is not None
    assert blamed.report.earlier_failure == (str(OTHER.release), "it crashed")
    assert (
        decided(replace(left, local_state=blamed, failure_reason="it crashed"), alone).action
        is RolloutAction.SWITCH_BACK
    )
    with_target = me(step, at=RunningState.TARGET, serving=False)
    assert (
        decided(replace(with_target, failure_reason="it crashed"), alone).action
        is RolloutAction.FAIL
    )
    assert decided(with_target, alone).action not in (
        RolloutAction.FAIL,
        RolloutAction.SWITCH_BACK,
    ), "it may be starting"
    assert decided(me(step, serving=False, failure_reason="it crashed"), alone).action not in (
        RolloutAction.FAIL,
        RolloutAction.SWITCH_BACK,
    )
    assert (
        decided(me(step, at=RunningState.OTHER), alone).action is not RolloutAction.SWITCH_BACK
    ), "it serves"


def test_within_the_budget_a_sick_member_goes_back_alone() -> None:
    """The others continue, and it serves again."""
    sick = me(RolloutStep.FAILED_AFTERWARDS, failed=True, serving=False)
    policy = dataclasses.replace(CHANGE.policy, failure_budget=1)
    assert (
        decided(sick, view(sick.local_state.report, PREPARED, PREPARED), policy=policy).action
        is RolloutAction.FAIL
    )


@pytest.mark.parametrize(
    ("failed", "target", "counts", "bad"),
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
def test_a_failure_counts_for_the_change_that_replaced_the_failed_one(
    failed: RolloutTarget, target: RolloutTarget, counts: bool, bad: bool
) -> None:
    """If it still has what failed. The failed release is named in any case."""
    said = replace(
        report(RolloutStep.FAILED, failed=True, because="it crashed"), rollout_id="before"
    )
    before = replace(
        me(RolloutStep.FAILED), local_state=LocalState(report=said, target=failed, base=OLD)
    )
    newer = dataclasses.replace(CHANGE, target=target, replaced_ids=("before",))
    found = acknowledge_revision(before.local_state, newer, before).report
    assert (found.failed, found.is_failure_inherited, found.earlier_failure) == (
        counts,
        counts,
        (str(failed.release), "it crashed") if bad else None,
    )
    assert MemberReport.parse(found.body(), "report") == found
    other = acknowledge_revision(
        before.local_state, dataclasses.replace(newer, replaced_ids=("other",)), before
    ).report
    assert (other.failed, other.earlier_failure) == (False, None)


def test_what_is_undone_goes_back_from_its_beginning() -> None:
    """Nobody proves anything, the last goes first, and the end is a rollback."""
    undo = {"mode": Mode.UNDO, "command_reason": "rollback by ann"}
    begun = me(RolloutStep.PREPARING, at=RunningState.TARGET)
    assert decided(begun, **undo).action is RolloutAction.STOP
    stopped = report(RolloutStep.NOT_STARTED, at=RunningState.TARGET)
    assert (
        decided(
            me(RolloutStep.NOT_STARTED, at=RunningState.TARGET),
            view(stopped, stopped, stopped),
            **undo,
        ).action
        is RolloutAction.WAIT
    )
    assert (
        decided(
            me(RolloutStep.NOT_STARTED, number=2, at=RunningState.TARGET),
            view(stopped, stopped, stopped),
            **undo,
        ).action
        is RolloutAction.REVERT
    )
    back = report(RolloutStep.REVERTED)
    assert (
        decided(
            me(RolloutStep.REVERTED, at=RunningState.BASE), view(back, back, back), **undo
        ).result
        is Result.ROLLED_BACK
    )


def test_who_has_stopped_stays_so_when_its_service_is_taken_away() -> None:
    """Others count on it: whoever has to wait for it never begins."""
    stopped = report(RolloutStep.NOT_STARTED)
    assert (
        decided(
            me(RolloutStep.NOT_STARTED, should_run=False), view(stopped, stopped, PREPARED)
        ).action
        is RolloutAction.WAIT
    )


def test_whose_service_is_taken_away_leaves_and_has_no_part_any_more() -> None:
    """In whatever step."""
    for step in (RolloutStep.PREPARED, RolloutStep.SWITCHING, RolloutStep.DONE):
        assert decided(me(step, should_run=False)).action is RolloutAction.WITHDRAW
    left = report(RolloutStep.WITHDRAWN)
    assert (
        decided(me(RolloutStep.PREPARED, number=1), view(left, PREPARED, PREPARED)).action
        is RolloutAction.BEGIN
    )
    assert (
        decided(
            me(RolloutStep.WITHDRAWN, at=RunningState.OTHER, serving=False),
            view(left, PREPARED, PREPARED),
        ).action
        is RolloutAction.CATCH_UP
    )


def test_who_has_no_part_starts_with_the_last_good_state() -> None:
    """What serves is left alone; one that was away serves nobody before, and goes on until the
    state is here.
    """
    outside = replace(me(RolloutStep.PREPARED, at=RunningState.OTHER), id=bytes(16))
    assert decided(replace(outside, serving=False)).action is RolloutAction.CATCH_UP
    assert decided(outside).action is RolloutAction.WAIT
    absent = (RolloutOutcome(bytes(16), "h9", "absent", "silent"),)
    assert decided(outside, skipped=absent).action is RolloutAction.WITHDRAW_AFTER_ABSENCE, (
        "first it takes note"
    )
    passed = replace(me(RolloutStep.WITHDRAWN, at=RunningState.OTHER), id=bytes(16))
    fetches = decided(passed, skipped=absent)
    assert (fetches.action, fetches.state, fetches.out_of_rotation) == (
        RolloutAction.PREPARE,
        OLD,
        True,
    )
    held = replace(passed, serving=False, out_of_rotation=True)
    assert decided(held, skipped=absent).action is RolloutAction.PREPARE
    assert (
        decided(replace(held, requested_preparation=OLD), skipped=absent).action
        is RolloutAction.CATCH_UP
    )
    cannot = decided(
        replace(held, requested_preparation=OLD, preparation_error="it does not render"),
        skipped=absent,
    )
    assert (cannot.action, cannot.out_of_rotation) == (RolloutAction.WAIT, True)
    skipped = (RolloutOutcome(bytes(16), "h9", "skipped", "by ann"),)
    assert (
        decided(outside, skipped=skipped).action,
        decided(outside, skipped=skipped).out_of_rotation,
    ) == (RolloutAction.WAIT, False)


def test_who_died_in_its_turn_and_was_skipped_does_not_go_on_with_what_nobody_proved() -> None:
    """Unless the others have proved it meanwhile. One that has served rightly since takes its turn
    like everybody else.
    """
    absent = (RolloutOutcome(IDS[2], "h3", "absent", "silent"),)
    back, roster = me(RolloutStep.SWITCHING, number=2), CHANGE.roster[:2]
    assert (
        decided(back, skipped=absent, roster=roster).action is RolloutAction.WITHDRAW_AFTER_ABSENCE
    )
    assert (
        decided(back, skipped=absent, roster=roster, result=Result.ABORTED).action
        is RolloutAction.WITHDRAW_AFTER_ABSENCE
    )
    assert (
        decided(back, skipped=absent, roster=roster, result=Result.DONE).action
        is not RolloutAction.WITHDRAW_AFTER_ABSENCE
    )
    stood_out = me(RolloutStep.WITHDRAWN, number=2, at=RunningState.TARGET)
    aborted = decided(stood_out, skipped=absent, roster=roster, result=Result.ABORTED)
    assert (aborted.action, aborted.out_of_rotation) == (RolloutAction.PREPARE, True)
    rightly = me(RolloutStep.WITHDRAWN, number=2, at=RunningState.BASE)
    assert (
        decided(rightly, skipped=absent, roster=roster, result=Result.DONE).action
        is RolloutAction.FOLLOW_UP
    )


def test_after_the_end_everybody_is_brought_to_the_desired_state() -> None:
    """In turn where it serves, at once where it does not, and not again where it failed."""
    late = me(RolloutStep.PREPARED, at=RunningState.BASE)
    assert decided(late, result=Result.DONE).action is RolloutAction.FOLLOW_UP
    assert (
        decided(replace(late, requested_preparation=None), result=Result.DONE).action
        is RolloutAction.PREPARE
    ), "nobody is proposed what it cannot get"
    assert (
        decided(replace(late, serving=False), result=Result.DONE).action is RolloutAction.CATCH_UP
    )
    assert decided(late, result=Result.ROLLED_BACK).action is RolloutAction.WAIT
    failed = (RolloutOutcome(IDS[0], "h1", "failed", "it crashed"),)
    assert decided(late, result=Result.DONE, outcomes=failed).action is RolloutAction.WAIT


def test_every_step_in_every_mode_has_an_answer() -> None:
    """Whatever is heard of the others."""
    steps = [None, *(report(step) for step in RolloutStep)]
    for step in RolloutStep:
        for at in RunningState:
            for mode in Mode:
                for one in steps:
                    who = me(step, number=1, at=at)
                    assert decide(
                        dataclasses.replace(CHANGE, mode=mode), who, view(one, None, one)
                    ).reason
    assert decide(None, me(RolloutStep.PREPARED), ALL_PREPARED).action is RolloutAction.WAIT
    assert OTHER


def test_a_change_is_done_when_all_are_and_nothing_turns_it_back() -> None:
    """Then its end is on its way, and whoever is to be asked for something waits for the news."""

    def all_done(*reports: MemberReport) -> bool:
        return RolloutProgress(CHANGE, b"", LocalState(), view(*reports)).all_done

    assert all_done(DONE, DONE, DONE)
    assert not all_done(DONE, DONE, PREPARED)
    assert not all_done(DONE, DONE, report(RolloutStep.FAILED_AFTERWARDS, failed=True))


def test_a_turn_lasts_until_the_load_balancer_can_say_whether_the_service_gets_requests() -> None:
    """Past the deadline, too; a load balancer that finds it unhealthy is a failure. The way back
    waits for neither.
    """
    late = replace(
        me(RolloutStep.SWITCHING, serving=True),
        served_s=0.0,
        active_s=1e6,
        wait_reason="target group web cannot be asked",
    )
    waits = decided(replace(late, balancer_error="target group web cannot be asked"))
    assert (waits.action, waits.reason) == (
        RolloutAction.WAIT,
        "not serving yet: target group web cannot be asked",
    )
    assert (
        decided(replace(late, wait_reason="unhealthy", is_rejected_by_balancer=True)).action
        is RolloutAction.FAIL
    )
    assert decided(replace(late, balancer_error="x"), mode=Mode.BACK).action is RolloutAction.REVERT
    back = replace(
        me(RolloutStep.FAILING, at=RunningState.BASE),
        served_s=0.0,
        active_s=1e6,
        balancer_error="x",
    )
    assert decided(back).action is RolloutAction.FAILED


def test_a_service_that_its_load_balancer_refuses_counts_as_away() -> None:
    assert not replace(me(RolloutStep.PREPARED), is_rejected_by_balancer=True).carries_load
    weak = report(RolloutStep.PREPARED, serving=False)
    assert (
        decided(
            replace(me(RolloutStep.PREPARED), is_rejected_by_balancer=True),
            view(PREPARED, PREPARED, weak),
        ).action
        is RolloutAction.BEGIN
    )


def test_a_rollout_goes_back_also_while_its_newest_revision_is_on_its_way() -> None:
    """A member was skipped meanwhile. What is asked for in this moment would else begin over the
    failed release.
    """
    before = view(report(RolloutStep.REVERTED), report(RolloutStep.NOT_STARTED))
    skipped = dataclasses.replace(CHANGE, revision_id=RevisionId(6, b"six"))
    progress = RolloutProgress(skipped, b"", LocalState(), before)
    assert (progress.is_rolling_back, progress.is_attempt_rolling_back) == (False, True)
    assert not RolloutProgress(
        dataclasses.replace(skipped, attempt=2), b"", LocalState(), before
    ).is_attempt_rolling_back
    # what is asked for in this moment comes after that
    ended = predict_rollback_result(skipped, before, wall_s=1.0)
    assert (ended.result, "reported a rollback" in ended.quarantine[0].reason) == (
        Result.ROLLED_BACK,
        True,
    )
