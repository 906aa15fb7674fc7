"""The revisions that one member writes on behalf of its group."""

from dataclasses import replace

import pytest
from msgspec import structs

from supervisor.cluster.rollout.core.closing import (
    build_handover_revision,
    build_revision,
    predict_rollback_result,
)
from supervisor.cluster.rollout.core.decision import RolloutAction as Action
from supervisor.cluster.rollout.core.decision import RolloutDecision
from supervisor.cluster.rollout.core.document import (
    ABSENT,
    Mode,
    QuarantinedRelease,
    Result,
    RolloutOutcome,
    RosterEntry,
)
from supervisor.cluster.rollout.core.progress import NO_MEMBER, RolloutProgress
from supervisor.cluster.rollout.core.proposal import RolloutCandidate
from supervisor.cluster.rollout.core.steps import LocalState
from supervisor.cluster.rollout.core.steps import RolloutStep as Step
from supervisor.gossip.messages import MemberHealth
from tests.support.explanations import assert_mentions
from tests.support.rollouts.decision_inputs import DONE, IDS, NEW, OLD, OTHER, ROLLOUT, report, view

FAILED = report(Step.FAILED, failed=True, reason="crash")


def revise(action, own=DONE, others=(), rollout=ROLLOUT, **arguments):
    """Return the revision that h1 writes at the time 9."""
    decision = RolloutDecision(action, "why", **arguments)
    return build_revision(
        rollout, decision, IDS[0], LocalState(report=own), view(None, *others), wall_s=9
    )


def test_a_revision_records_its_reason():
    assert revise(Action.PAUSE) == replace(ROLLOUT, mode=Mode.PAUSED, command_reason="why")
    assert revise(Action.ALARM) == replace(ROLLOUT, alarm_reason="why")
    assert revise(Action.REORDER, member=IDS[2]).command_reason == "why"


def test_a_members_own_action_is_no_revision():
    with pytest.raises(ValueError, match=Action.BEGIN):
        revise(Action.BEGIN)


@pytest.mark.parametrize(("mode", "fact"), [(Mode.FORWARD, "h3"), (Mode.BACK, "ann")])
def test_one_revision_skips_several_members_and_keeps_the_cause_of_a_rollback(mode, fact):
    rollout = ROLLOUT.with_command("ann", mode=mode)
    revision = revise(Action.SKIP, rollout=rollout, member=IDS[1], also_skipped=((IDS[2], "lost"),))
    assert (revision.roster, revision.size) == (ROLLOUT.roster[:1], 3)
    assert revision.skipped == (
        RolloutOutcome(IDS[1], "h2", ABSENT, "why"),
        RolloutOutcome(IDS[2], "h3", ABSENT, "lost"),
    )
    assert_mentions(revision.command_reason, fact)


@pytest.mark.parametrize("mode", [Mode.FORWARD, Mode.UNDO])
def test_a_rollback_records_all_outcomes_and_failed_releases(mode):
    witness = structs.replace(report(Step.REVERTED), earlier_failure=(str(OTHER.release), "hang"))
    closed = revise(
        Action.CLOSE, FAILED, [witness], replace(ROLLOUT, mode=mode), result=Result.ROLLED_BACK
    )
    *present, lost = closed.outcomes
    assert present == [
        RolloutOutcome(IDS[0], "h1", Step.FAILED, "crash"),
        RolloutOutcome(IDS[1], "h2", Step.REVERTED, ""),
    ]
    assert (lost.step, closed.ended_at, closed.desired) == (Step.WITHDRAWN, 9, OLD)
    assert closed.quarantine == (
        QuarantinedRelease(OTHER.release, "hang", 9),
        QuarantinedRelease(NEW.release, "why", 9, by_command=mode is Mode.UNDO),
    )
    assert closed.quarantine[1].has_failed is (mode is Mode.FORWARD)


def test_a_release_is_not_blamed_for_an_inherited_failure_or_a_configuration():
    inherited = structs.replace(FAILED, is_failure_inherited=True)
    assert predict_rollback_result(ROLLOUT, view(inherited), wall_s=9).quarantine == ()
    for release in (None, OLD.release):
        rollout = replace(ROLLOUT, target=replace(OLD, release=release, config=1))
        closed = predict_rollback_result(rollout, view(FAILED), wall_s=9)
        assert (closed.quarantine, closed.ended_at) == ((), 9)


@pytest.mark.parametrize(("result", "base"), [(Result.DONE, OLD), (Result.FAILED, NEW)])
def test_the_target_stays_if_the_base_has_never_served(result, base):
    first_start = structs.replace(DONE, never_served=True)
    closed = revise(Action.CLOSE, first_start, [first_start] * 2, result=result)
    assert (closed.base, closed.desired, closed.base_never_served) == (base, NEW, True)
    assert not revise(Action.CLOSE, first_start, [DONE] * 2, result=result).base_never_served


def test_a_handover_needs_a_member_that_is_new_or_has_rejoined():
    progress = RolloutProgress(ROLLOUT, NO_MEMBER, LocalState(), view())
    decision = RolloutDecision(Action.HAND_OVER, "", result=Result.ABORTED)
    member = RolloutCandidate(id=IDS[0], name="h1", health=MemberHealth.SUSPECT)
    closed = build_handover_revision(progress, decision, [member], wall_s=9)
    assert (closed.result, closed.ended_at) == (Result.ABORTED, 9)
    rejoined = structs.replace(member, membership_epoch=1)
    revision = build_handover_revision(progress, decision, [rejoined], wall_s=9)
    assert (revision.attempt, revision.roster, revision.skipped) == (
        2,
        (RosterEntry(IDS[0], "h1", 1),),
        (),
    )
    assert_mentions(revision.command_reason)
