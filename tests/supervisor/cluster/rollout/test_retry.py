"""Tests for `was_overwritten`, which detects that a concurrent write replaced a rollout request.

Its arguments are the revision that was written, the previous revision and the current revision. An
overwritten request is retried.
"""

from dataclasses import replace

from supervisor.cluster.rollout.core.document import Mode, Result
from supervisor.cluster.rollout.core.proposal import was_overwritten
from supervisor.cluster.rollout.core.steps import RevisionId
from tests.support.rollouts.decision_inputs import ROLLOUT

NEXT = ROLLOUT.revision_id.revision + 1
# A revision ID consists of a number and a content hash.
PROPOSED = replace(ROLLOUT, id="y", revision_id=RevisionId(NEXT, b"b"))
PAUSED = replace(ROLLOUT, mode=Mode.PAUSED, revision_id=RevisionId(NEXT, b"b"))


def test_proposal_overwritten_by_the_previous_rollouts_result_is_retried() -> None:
    """The revision number of that result does not matter."""
    ended = replace(ROLLOUT, result=Result.DONE, revision_id=RevisionId(NEXT, b"c"))
    assert was_overwritten(PROPOSED, ROLLOUT, ended)
    assert was_overwritten(
        PROPOSED, ROLLOUT, replace(ended, revision_id=RevisionId(NEXT + 3, b"a"))
    )


def test_proposal_that_won_or_lost_to_another_proposal_is_not_retried() -> None:
    """The ring keeps one of two concurrent proposals.

    A later revision of the same proposal is not an overwrite.
    """
    assert not was_overwritten(PROPOSED, ROLLOUT, PROPOSED)
    assert not was_overwritten(
        PROPOSED, ROLLOUT, replace(PROPOSED, revision_id=RevisionId(NEXT + 1, b"x"))
    )
    assert not was_overwritten(
        PROPOSED, ROLLOUT, replace(ROLLOUT, id="z", revision_id=RevisionId(NEXT, b"c"))
    )
    assert not was_overwritten(
        PROPOSED, None, replace(ROLLOUT, id="z", revision_id=RevisionId(NEXT, b"c"))
    )


def test_command_overwritten_by_a_concurrent_reordering_is_retried() -> None:
    """A later revision does not count, because it may have undone the command on purpose."""
    reordered = replace(ROLLOUT, roster=ROLLOUT.roster[::-1], revision_id=RevisionId(NEXT, b"c"))
    assert was_overwritten(PAUSED, ROLLOUT, reordered)
    assert not was_overwritten(
        PAUSED, ROLLOUT, replace(reordered, revision_id=RevisionId(NEXT + 1, b"c"))
    )
    # A finished rollout can no longer be paused.
    assert not was_overwritten(PAUSED, ROLLOUT, replace(reordered, result=Result.DONE))


def test_operator_proposal_overwritten_by_a_channel_proposal_is_retried() -> None:
    written = replace(PROPOSED, author="ann@web1")
    winner = replace(ROLLOUT, id="z", author="channel stable", revision_id=RevisionId(NEXT, b"c"))
    assert was_overwritten(written, ROLLOUT, winner)
    # A winner that supersedes the proposal or builds on its target has seen the proposal.
    assert not was_overwritten(written, ROLLOUT, replace(winner, replaced_ids=(written.id,)))
    assert not was_overwritten(written, ROLLOUT, replace(winner, base=written.target))
    # This winner comes from another user and not from a channel.
    assert not was_overwritten(written, ROLLOUT, replace(winner, author="stead@web2"))
