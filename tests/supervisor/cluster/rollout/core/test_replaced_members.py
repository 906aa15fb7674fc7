"""Tests for rollouts whose original members have all been replaced.

A new member either closes the rollout or takes it over with a new roster, or member list (a
handover). The base is the state to roll back to. It is proven if it counts as having been healthy.
"""

import dataclasses

import pytest
from msgspec.structs import replace

from supervisor.cluster.rollout.core.channel import evaluate_channel_head
from supervisor.cluster.rollout.core.closing import build_handover_revision, build_revision
from supervisor.cluster.rollout.core.decide import decide
from supervisor.cluster.rollout.core.decision import MemberInputs, RolloutAction
from supervisor.cluster.rollout.core.document import Mode, Result
from supervisor.cluster.rollout.core.group_actions import REBOOT_WAIT_S
from supervisor.cluster.rollout.core.handover import hand_over
from supervisor.cluster.rollout.core.progress import RolloutProgress, View
from supervisor.cluster.rollout.core.proposal import RolloutCandidate, propose
from supervisor.cluster.rollout.core.steps import LocalState, RevisionId, RolloutStep
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.gossip.messages import MemberHealth
from supervisor.model.spec.spec import ServiceSpec
from tests.support.rollouts import decision_inputs
from tests.support.rollouts.decision_inputs import IDS, NEW, OLD, ROLLOUT, report, view
from tests.support.rollouts.sample_rollback import ROLLBACK

NEWCOMER = RolloutCandidate(id=b"n" * 16, name="new")
NEWCOMER_INPUTS = MemberInputs(
    id=NEWCOMER.id, local_state=LocalState(), running_state=OLD, serving=True
)
ALL_DEPARTED = dict.fromkeys(range(3), MemberHealth.DEPARTED)


@pytest.mark.parametrize(
    ("stopped", "unreachable_s", "has_just_resumed", "action"),
    [
        ({b"a"}, REBOOT_WAIT_S, False, RolloutAction.CLOSE),
        ({b"a"}, REBOOT_WAIT_S - 1, False, RolloutAction.WAIT),
        # The new host was just suspended, so its view may be stale.
        ({b"a"}, REBOOT_WAIT_S, True, RolloutAction.WAIT),
        # The host may still be running behind a partition.
        (set(), 10 * REBOOT_WAIT_S, False, RolloutAction.WAIT),
    ],
)
def test_a_new_host_waits_as_long_as_a_reboot_may_take(
    stopped, unreachable_s, has_just_resumed, action
):
    """The only original member is "a". `stopped` lists the supervisors known to have stopped."""
    inputs = MemberInputs(
        id=b"new",
        local_state=LocalState(),
        running_state=ROLLBACK.desired,
        serving=True,
        has_just_resumed=has_just_resumed,
    )
    assert (
        decide(
            ROLLBACK,
            inputs,
            View(stopped_supervisors=frozenset(stopped), unreachable_s={b"a": unreachable_s}),
        ).action
        is action
    )


def test_a_release_that_failed_on_the_replaced_hosts_is_quarantined():
    group_view = view(report(RolloutStep.FAILED, failed=True), health=ALL_DEPARTED)
    decision = decide(ROLLOUT, NEWCOMER_INPUTS, group_view)
    closed = build_revision(ROLLOUT, decision, NEWCOMER.id, LocalState(), group_view, wall_s=0)
    assert closed.result is Result.ROLLED_BACK
    assert closed.find_quarantine_entry(NEW.release)


def test_a_paused_rollout_stays_paused_after_a_handover():
    paused = ROLLOUT.with_command("paused by ann", mode=Mode.PAUSED)
    revision = hand_over(paused, [NEWCOMER])
    assert dataclasses.replace(revision, roster=paused.roster) == dataclasses.replace(
        paused, attempt=2, base_proven=True
    )
    assert [entry.id for entry in revision.roster] == [NEWCOMER.id]


@pytest.mark.parametrize(
    ("state", "action"),
    [(OLD, RolloutAction.HAND_OVER), (decision_inputs.OTHER, RolloutAction.CLOSE)],
)
def test_a_host_in_an_outdated_state_does_not_take_over_a_paused_rollout(state, action):
    inputs = replace(NEWCOMER_INPUTS, running_state=state)
    assert (
        decide(
            dataclasses.replace(ROLLOUT, mode=Mode.PAUSED), inputs, view(health=ALL_DEPARTED)
        ).action
        is action
    )


def test_a_skipped_host_takes_over_only_if_it_is_reachable():
    skipped = ROLLOUT.with_member_skipped(IDS[0], "lost", absent=True)
    returned = RolloutCandidate(id=IDS[0], name="h1")
    assert hand_over(skipped, [returned]).skipped == ()
    revision = hand_over(skipped, [replace(returned, health=MemberHealth.DEAD), NEWCOMER])
    assert (revision.skipped, revision.position_of(IDS[0])) == (skipped.skipped, None)


@pytest.mark.parametrize(
    ("member", "result"),
    [
        (NEWCOMER, Result.OPEN),
        # With a new epoch, h2 has rejoined the ring and counts as a new member.
        (RolloutCandidate(id=IDS[1], name="h2", membership_epoch=4), Result.OPEN),
        (RolloutCandidate(id=IDS[1], name="h2"), Result.ABORTED),
        (replace(NEWCOMER, health=MemberHealth.DEAD), Result.ABORTED),
    ],
)
def test_members_that_all_withdraw_abort_only_if_no_other_can_take_over(member, result):
    inputs = decision_inputs.local_member(RolloutStep.WITHDRAWN)
    group_view = view(*[report(RolloutStep.WITHDRAWN)] * 3)
    progress = RolloutProgress(ROLLOUT, inputs.id, inputs.local_state, group_view)
    revision = build_handover_revision(
        progress, decide(ROLLOUT, inputs, group_view), [member], wall_s=0
    )
    assert revision.result is result


@pytest.mark.parametrize(("mode", "target"), [(Mode.FORWARD, NEW.release), (Mode.BACK, None)])
def test_the_channel_repeats_an_aborted_rollout_unless_an_operator_aborted_it(mode, target):
    """`Mode.BACK` marks an operator's abort. A target of None means that no rollout starts."""
    aborted = dataclasses.replace(
        ROLLOUT, mode=mode, result=Result.ABORTED, channel_head=NEW.release
    )
    spec = ServiceSpec(ident=NEW.release.family)
    assert evaluate_channel_head(aborted, OLD.release, NEW.release, spec).target == target


@pytest.mark.parametrize(("replaced_ids", "target"), [(("x",), NEW.release), ((), None)])
def test_the_channel_repeats_a_release_that_only_inherited_a_failure(replaced_ids, target):
    """A rollout can inherit a failure only from one that it superseded (`replaced_ids`)."""
    rollout = dataclasses.replace(
        ROLLOUT, result=Result.ROLLED_BACK, channel_head=NEW.release, replaced_ids=replaced_ids
    )
    spec = ServiceSpec(ident=NEW.release.family)
    assert evaluate_channel_head(rollout, OLD.release, NEW.release, spec).target == target
    options = {"policy": rollout.policy, "change_id": "next", "by": "ann@h1", "why": "", "at": 0}
    # A later configuration change does not alter the decision.
    config_change = propose(
        rollout.group, RolloutTarget(config=9), before=rollout, candidates=[NEWCOMER], **options
    )
    assert evaluate_channel_head(config_change, OLD.release, NEW.release, spec).target == target


@pytest.mark.parametrize("skipped", IDS[:2])
@pytest.mark.parametrize(
    "inputs", [NEWCOMER_INPUTS, decision_inputs.local_member(RolloutStep.WITHDRAWN, number=2)]
)
def test_a_skip_does_not_hide_a_rollback_from_the_remaining_hosts(skipped, inputs):
    rollout = dataclasses.replace(
        ROLLOUT.with_member_skipped(skipped, "lost", absent=True), revision_id=RevisionId(6, b"six")
    )
    group_view = view(
        report(RolloutStep.FAILED, failed=True),
        report(RolloutStep.NOT_STARTED),
        health=ALL_DEPARTED,
    )
    decision = decide(rollout, inputs, group_view)
    assert decision.result is Result.ROLLED_BACK
    closed = build_revision(rollout, decision, inputs.id, inputs.local_state, group_view, wall_s=0)
    assert closed.find_quarantine_entry(NEW.release)


def hand_over_to_newcomer(rollout, group_view):
    progress = RolloutProgress(rollout, NEWCOMER.id, LocalState(), group_view)
    decision = decide(rollout, NEWCOMER_INPUTS, group_view)
    return build_handover_revision(progress, decision, [NEWCOMER], wall_s=0)


@pytest.mark.parametrize("never_served", [True, False])
def test_a_handover_proves_only_a_base_that_may_have_been_healthy(never_served):
    prepared = replace(decision_inputs.PREPARED, never_served=never_served)
    group_view = view(prepared, prepared, prepared, health=ALL_DEPARTED)
    assert hand_over_to_newcomer(ROLLOUT, group_view).base_proven is not never_served


@pytest.mark.parametrize(
    ("result", "is_proven"),
    [(Result.FAILED, False), (Result.ROLLED_BACK, True), (Result.DONE, True)],
)
def test_the_previous_result_proves_the_base_of_a_rollout_without_members(result, is_proven):
    rollout = propose(
        ROLLOUT.group,
        decision_inputs.OTHER,
        before=dataclasses.replace(ROLLOUT, result=result),
        candidates=[],
        policy=ROLLOUT.policy,
        change_id="y",
        by="ann",
        why="",
        at=0,
    )
    assert hand_over_to_newcomer(rollout, View()).base_proven is is_proven
