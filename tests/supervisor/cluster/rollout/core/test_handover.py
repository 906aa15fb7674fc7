"""A rollout outlives the hosts in its roster."""

from dataclasses import replace

from supervisor.cluster.rollout.core.document import Mode, QuarantinedRelease, Result
from supervisor.cluster.rollout.core.handover import abort_without_members, vacate_if_orphaned
from tests.support.rollouts.decision_inputs import IDS, NEW, OLD, ROLLOUT


def test_a_roster_is_emptied_once_the_ring_knows_none_of_its_hosts() -> None:
    vacant = replace(ROLLOUT, roster=(), base_proven=True)
    assert vacate_if_orphaned(ROLLOUT, IDS[:1], 9.0) is None
    assert vacate_if_orphaned(ROLLOUT, [], 9.0) == vacant
    assert vacate_if_orphaned(vacant, [], 9.0) is None


def test_an_orphaned_rollback_is_closed_and_quarantines_its_release() -> None:
    closed = vacate_if_orphaned(ROLLOUT.with_command("by ann", mode=Mode.UNDO), [], 9.0)
    assert (closed.result, closed.desired, closed.ended_at) == (Result.ABORTED, OLD, 9.0)
    assert closed.quarantine == (QuarantinedRelease(NEW.release, "by ann", 9.0, by_command=True),)


def test_losing_all_members_does_not_count_against_the_release() -> None:
    assert abort_without_members(ROLLOUT, 9.0).quarantine == ()
