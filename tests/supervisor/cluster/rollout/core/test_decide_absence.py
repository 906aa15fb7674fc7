"""Tests for rollouts whose members are unreachable, withdraw or return late.

A rollout moves a group of hosts from its base (old) state to its target (new) state. The roster
lists the members in the order of their turns to update, and each member calls `decide` to choose
its next action. A host that is out of rotation receives no traffic.

`local_member` builds the member that decides, h1 by default, and `view` takes the reports of h1, h2
and h3. tests/support/rollouts/decision_inputs.py explains their arguments and the sample rollout. A
dead member has been unreachable for 99 s.
"""

from __future__ import annotations

import dataclasses

from msgspec.structs import replace

from supervisor.cluster.rollout.core.decision import MemberInputs, RolloutAction
from supervisor.cluster.rollout.core.document import Mode, Result, RolloutOutcome, RosterEntry
from supervisor.cluster.rollout.core.progress import View
from supervisor.cluster.rollout.core.steps import RevisionId, RolloutStep, RunningState
from supervisor.cluster.rollout.core.transitions import apply_decision
from supervisor.gossip.messages import MemberHealth
from supervisor.model.spec.update_policy import AbsentPolicy, Amount
from tests.support.rollouts.decision_inputs import (
    DONE,
    H1,
    H2,
    H3,
    IDS,
    OLD,
    PREPARED,
    ROLLOUT,
    decide_for,
    local_member,
    report,
    view,
)

# The host h9 is not on the roster. It was skipped automatically because it was unreachable.
OUTSIDER_ID = bytes(16)
OUTSIDER_ABSENT = (RolloutOutcome(OUTSIDER_ID, "h9", "absent", "silent"),)


# --- Unreachable members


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


# --- Withdrawing and rejoining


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


# --- Catching up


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
