"""What a rollout takes over from the previous one, and when it must wait or be repeated."""

from dataclasses import replace

import pytest
from msgspec import structs

from steadlib.limits import ROLLOUT_MEMBERS_MAX, ROLLOUT_ROSTER_MAX
from supervisor.cluster.rollout.core import proposal
from supervisor.cluster.rollout.core.channel import evaluate_channel_head
from supervisor.cluster.rollout.core.document import Mode, QuarantinedRelease, Result
from supervisor.cluster.rollout.core.joining import choose_first_state
from supervisor.cluster.rollout.core.proposal import RolloutCandidate
from supervisor.cluster.rollout.core.steps import NO_REVISION_ID, RevisionId, RolloutStep
from supervisor.cluster.rollout.core.target import ANY_STATE, RolloutTarget
from supervisor.gossip.messages import MemberHealth
from supervisor.model.spec.spec import ServiceSpec, Strategy
from tests.support.explanations import assert_mentions, raises_explained
from tests.support.rollouts.decision_inputs import (
    DONE,
    IDS,
    NEW,
    OLD,
    OTHER,
    ROLLOUT,
    report,
    view,
    with_policy,
)

GROUP = ROLLOUT.group
MEMBER = RolloutCandidate(id=IDS[0], name="h1", running_state=OLD)
LOST = structs.replace(MEMBER, name="h2", health=MemberHealth.DEAD)
SPEC = ServiceSpec(ident=NEW.release.family, strategy=Strategy.ROLLING)
FINISHED = replace(ROLLOUT, result=Result.DONE)
QUARANTINED = replace(ROLLOUT, quarantine=(QuarantinedRelease(OTHER.release, "crash", 1.0),))
REQUEST = {"change_id": "y", "by": "ann@h1", "why": "a fix"}
PROPOSED = replace(
    ROLLOUT,
    id="y",
    revision_id=NO_REVISION_ID,
    target=OTHER,
    roster=ROLLOUT.roster[:1],
    author="ann@h1",
    proposal_reason="a fix",
    proposed_at=9,
    channel_head=OLD.release,
)
COMMANDED = replace(ROLLOUT, revision_id=RevisionId(6, b"ours"))
AUTOMATIC = replace(ROLLOUT, id="z", author="channel stable")
INHERITED = structs.replace(report(RolloutStep.FAILED, failed=True), is_failure_inherited=True)


def propose(before, target=OTHER, members=(MEMBER,), policy=ROLLOUT.policy):
    return proposal.propose(
        GROUP, target, before=before, candidates=members, policy=policy, at=9, **REQUEST
    )


def undo(members):
    return proposal.build_undo_rollout(FINISHED, OLD, candidates=members, proposed_at=9, **REQUEST)


@pytest.mark.parametrize(
    ("before", "changes"),
    [
        (None, {}),
        (replace(ROLLOUT, result=Result.ROLLED_BACK), {}),
        (
            replace(ROLLOUT, replaced_ids=("w",), base_proven=True, urgent=True),
            {"replaced_ids": ("x", "w"), "base_proven": True},
        ),
        (FINISHED, {"base": NEW, "base_proven": True, "channel_head": NEW.release}),
    ],
)
def test_a_proposal_builds_on_the_previous_rollout(before, changes):
    assert propose(before) == replace(PROPOSED, **changes)


def test_an_undo_is_urgent_and_works_in_a_group_that_has_outgrown_its_limit():
    assert undo([MEMBER]) == replace(
        PROPOSED,
        target=NEW,
        mode=Mode.UNDO,
        urgent=True,
        base_proven=True,
        command_reason="a fix",
        channel_head=None,
    )
    assert undo([MEMBER] * ROLLOUT_ROSTER_MAX).size == ROLLOUT_ROSTER_MAX
    with raises_explained("limit", GROUP):
        undo([LOST] * (ROLLOUT_ROSTER_MAX + 1))


@pytest.mark.parametrize(
    ("arguments", "code", "facts"),
    [
        ({"members": []}, "not_found", []),
        ({"before": ROLLOUT, "target": NEW}, "conflict", [NEW]),
        ({"before": QUARANTINED}, "conflict", [OTHER, "crash"]),
        ({"members": [LOST, *[MEMBER] * (ROLLOUT_MEMBERS_MAX + 1)]}, "limit", ["1,025"]),
        ({"members": [structs.replace(MEMBER, version="0.4.0")]}, "version_too_old", ["h1"]),
    ],
)
def test_a_refused_proposal_is_explained(arguments, code, facts):
    with raises_explained(code, GROUP, *facts):
        propose(**{"before": None} | arguments)


@pytest.mark.parametrize("change", [{"mode": Mode.FORWARD}, {"attempt": 2}, {"alarm_reason": ""}])
def test_a_rollback_cannot_be_cancelled(change):
    rollback = replace(ROLLOUT, mode=Mode.BACK, alarm_reason="errors")
    for rollout in (ROLLOUT, rollback):
        proposal.refuse_to_cancel(rollout, rollout.with_member_skipped(IDS[0], "", absent=True))
    with raises_explained("conflict", GROUP):
        proposal.refuse_to_cancel(rollback, replace(rollback, **change))


@pytest.mark.parametrize(
    ("written", "previous", "current", "is_lost"),
    [
        (PROPOSED, ROLLOUT, AUTOMATIC, True),
        (PROPOSED, None, AUTOMATIC, True),
        (PROPOSED, ROLLOUT, replace(AUTOMATIC, author="stead@h1"), False),
        (PROPOSED, ROLLOUT, replace(AUTOMATIC, replaced_ids=("y",)), False),
        (PROPOSED, ROLLOUT, replace(AUTOMATIC, base=OTHER), False),
        (replace(PROPOSED, author="stead"), ROLLOUT, AUTOMATIC, False),
        (PROPOSED, None, PROPOSED, False),
        (PROPOSED, ROLLOUT, replace(COMMANDED, id="y"), False),
        (PROPOSED, ROLLOUT, FINISHED, True),
        (COMMANDED, ROLLOUT, COMMANDED, False),
        (COMMANDED, ROLLOUT, replace(ROLLOUT, revision_id=RevisionId(6, b"rival")), True),
        (COMMANDED, ROLLOUT, replace(FINISHED, revision_id=RevisionId(6, b"rival")), False),
        (COMMANDED, ROLLOUT, replace(ROLLOUT, revision_id=RevisionId(7, b"")), False),
    ],
)
def test_a_request_is_repeated_only_if_it_was_lost_unnoticed(written, previous, current, is_lost):
    assert proposal.was_overwritten(written, previous, current) is is_lost


@pytest.mark.parametrize(
    ("changes", "reports", "expected"),
    [
        ({}, [INHERITED, DONE], True),
        ({"result": Result.ROLLED_BACK}, [INHERITED], True),
        ({"result": Result.ROLLED_BACK}, [], False),
        ({"result": Result.DONE}, [INHERITED], False),
        ({}, [INHERITED, report(RolloutStep.FAILED, failed=True)], False),
        ({"mode": Mode.BACK}, [INHERITED], False),
        ({"attempt": 2}, [INHERITED], False),
        ({"policy": with_policy(failure_budget=1).policy}, [INHERITED], False),
    ],
)
def test_whether_a_replaced_rollout_alone_has_caused_a_rollback(changes, reports, expected):
    rollout = replace(ROLLOUT, replaced_ids=("w",), **changes)
    assert proposal.has_only_inherited_failures(rollout, view(*reports)) is expected


def test_rollout_ids_differ_between_groups_and_revisions():
    ids = {
        proposal.generate_rollout_id(group, revision, IDS[0], b"")
        for group in ("a.b", "c.d")
        for revision in (1, 2)
    }
    assert [len(rollout_id) for rollout_id in ids] == [16] * 4


def test_an_undo_returns_to_the_base_of_the_latest_rollout_if_it_has_served():
    later = replace(COMMANDED, result=Result.DONE, base=OTHER)
    assert proposal.find_last_good_state([FINISHED, later, FINISHED], NEW) == OTHER
    assert proposal.find_last_good_state([replace(later, base_never_served=True)], NEW) is None
    assert proposal.find_last_good_state([ROLLOUT, replace(later, target=OLD)], NEW) is None


def test_the_members_state_is_not_adopted_after_a_rollout_lost_its_roster():
    assert proposal.find_common_state(replace(ROLLOUT, roster=()), [MEMBER], []) is None
    assert proposal.find_common_state(replace(FINISHED, roster=()), [MEMBER], []) == OLD


def test_only_leaving_a_quarantined_release_is_urgent():
    assert proposal.is_follow_up_urgent(QUARANTINED, OTHER)
    assert not proposal.is_follow_up_urgent(QUARANTINED, NEW)


@pytest.mark.parametrize(
    ("previous", "head", "is_rolling_back", "expected"),
    [
        (replace(ROLLOUT, mode=Mode.PAUSED), OTHER, False, (None, True, True)),
        (replace(FINISHED, mode=Mode.PAUSED), OTHER, False, (OTHER.release, False, False)),
        (ROLLOUT, OTHER, True, (None, True, True)),
        (ROLLOUT, NEW, False, (None, False, False)),
        (FINISHED, OLD, False, (None, True, False)),
        (None, OLD, False, (None, False, False)),
    ],
)
def test_the_channel_waits_for_a_pause_or_a_rollback(previous, head, is_rolling_back, expected):
    verdict = evaluate_channel_head(
        previous, OLD.release, head.release, SPEC, is_rolling_back=is_rolling_back
    )
    assert (verdict.target, verdict.is_held_back, verdict.retry_later) == expected
    assert not verdict.is_rollback
    assert_mentions(verdict.reason, SPEC.channel)


@pytest.mark.parametrize(
    ("changes", "config", "expected"),
    [
        ({}, None, OLD),
        ({"strategy": Strategy.NONE}, None, ANY_STATE),
        ({"strategy": Strategy.NONE}, 3, replace(NEW, config=3)),
        ({"ident": OLD.release}, None, ANY_STATE),
        ({"ident": OLD.release}, 0, ANY_STATE),
        ({"ident": OLD.release, "strategy": Strategy.NONE}, 3, RolloutTarget(None, 3)),
        ({"ident": OLD.release, "strategy": Strategy.AT_ONCE}, 3, ANY_STATE),
    ],
)
def test_the_first_state_of_a_new_member(changes, config, expected):
    """`config` is the configuration of the group's last rollout, or None if it has had none."""
    rollout = None if config is None else replace(FINISHED, target=replace(NEW, config=config))
    assert choose_first_state(replace(SPEC, **changes), rollout, [MEMBER]) == expected


def test_a_quarantine_holds_while_the_channel_offers_the_release():
    before = replace(QUARANTINED, channel_head=OTHER.release)
    for head in (None, OTHER.release):
        with raises_explained("conflict", OTHER):
            proposal.propose(
                GROUP,
                OTHER,
                before=before,
                candidates=[MEMBER],
                policy=ROLLOUT.policy,
                at=9,
                head=head,
                **REQUEST,
            )
