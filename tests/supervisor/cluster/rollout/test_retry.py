"""What was asked for is not lost to a revision that was written in the same moment."""

from dataclasses import replace

from supervisor.cluster.rollout.core.document import Mode, Result
from supervisor.cluster.rollout.core.proposal import was_overwritten
from supervisor.cluster.rollout.core.steps import RevisionId
from tests.support.rollouts.situations import CHANGE

NEXT = CHANGE.revision_id.revision + 1
PROPOSED = replace(CHANGE, id="y", revision_id=RevisionId(NEXT, b"b"))
PAUSED = replace(CHANGE, mode=Mode.PAUSED, revision_id=RevisionId(NEXT, b"b"))


def test_a_proposal_is_not_lost_to_the_end_of_the_change_before_it() -> None:
    """Whatever number that end has by now."""
    ended = replace(CHANGE, result=Result.DONE, revision_id=RevisionId(NEXT, b"c"))
    assert was_overwritten(PROPOSED, CHANGE, ended)
    assert was_overwritten(PROPOSED, CHANGE, replace(ended, revision_id=RevisionId(NEXT + 3, b"a")))


def test_a_proposal_that_took_or_lost_to_another_one_is_left_alone() -> None:
    """Of two that are proposed at once the ring has one; its own later revisions are no loss."""
    assert not was_overwritten(PROPOSED, CHANGE, PROPOSED)
    assert not was_overwritten(
        PROPOSED, CHANGE, replace(PROPOSED, revision_id=RevisionId(NEXT + 1, b"x"))
    )
    assert not was_overwritten(
        PROPOSED, CHANGE, replace(CHANGE, id="z", revision_id=RevisionId(NEXT, b"c"))
    )
    assert not was_overwritten(
        PROPOSED, None, replace(CHANGE, id="z", revision_id=RevisionId(NEXT, b"c"))
    )


def test_a_command_is_not_lost_to_another_order_of_turns() -> None:
    """Of the same number; what came later may have been meant to undo it."""
    reordered = replace(CHANGE, roster=CHANGE.roster[::-1], revision_id=RevisionId(NEXT, b"c"))
    assert was_overwritten(PAUSED, CHANGE, reordered)
    assert not was_overwritten(
        PAUSED, CHANGE, replace(reordered, revision_id=RevisionId(NEXT + 1, b"c"))
    )
    assert not was_overwritten(PAUSED, CHANGE, replace(reordered, result=Result.DONE))


def test_an_operator_s_proposal_is_not_lost_to_a_concurrent_one_from_the_channel() -> None:
    written = replace(PROPOSED, author="ann@web1")
    winner = replace(CHANGE, id="z", author="channel stable", revision_id=RevisionId(NEXT, b"c"))
    assert was_overwritten(written, CHANGE, winner)
    assert not was_overwritten(written, CHANGE, replace(winner, replaced_ids=(written.id,)))
    assert not was_overwritten(written, CHANGE, replace(winner, base=written.target))
    assert not was_overwritten(written, CHANGE, replace(winner, author="stead@web2"))
