"""Tests of the rules for restoring a snapshot of a ring's (cluster's) state.

An unfinished rollout is orphaned if none of its hosts is left. `ROLLBACK` runs on host `a`.
"""

import dataclasses

import pytest
from msgspec.structs import replace

from steadlib.errors import DeniedError, UnavailableError
from supervisor.cluster.rollout.core.document import Mode
from supervisor.cluster.rollout.core.handover import vacate_if_orphaned
from supervisor.features.snapshots.content import LINEAGE_KEY, Snapshot
from supervisor.features.snapshots.rules import (
    MergeDecision,
    RestorePlan,
    RestoreProgress,
    RingView,
    must_await_store,
    plan_restore,
)
from supervisor.gossip.messages import Record, RecordVersion
from tests.support.rollouts.sample_rollback import BAD, GOOD, ROLLBACK

# A ring is related to this snapshot if it shares the lineage record or contains its author.
SNAPSHOT = Snapshot(
    records=frozenset({Record(LINEAGE_KEY, RecordVersion(1, 0), b"author", b"", b"1")})
)
CONFIG = Record("group/web.default/config", RecordVersion(1, 0), b"me", b"", b"")
EMPTY_RING = RingView(
    records=set(),
    members={b"me"},
    is_serving=False,
    is_serving_elsewhere=False,
    incomplete_reason="",
)
RELATED_RING = replace(EMPTY_RING, records=SNAPSHOT.records)
FULL_RESTORE = RestorePlan(
    MergeDecision.MERGE, restores_releases=True, restores_secrets=True, removes_former_hosts=True
)


@pytest.mark.parametrize(
    ("ring", "progress", "expected"),
    [
        (EMPTY_RING, {"is_new": True}, FULL_RESTORE),
        # While host b is missing, an empty or new host waits.
        (replace(EMPTY_RING, incomplete_reason="b"), {}, RestorePlan(MergeDecision.WAIT)),
        (
            replace(RELATED_RING, incomplete_reason="b"),
            {"is_new": True},
            RestorePlan(MergeDecision.WAIT),
        ),
        # A host with existing state merges records, and secrets too if it is already serving.
        (replace(RELATED_RING, incomplete_reason="b"), {}, RestorePlan(MergeDecision.MERGE)),
        (
            replace(RELATED_RING, incomplete_reason="b", is_serving=True),
            {},
            RestorePlan(MergeDecision.MERGE, restores_secrets=True),
        ),
        # A ring with its own services or records ignores an unrelated snapshot.
        (replace(EMPTY_RING, is_serving=True), {}, RestorePlan(MergeDecision.UNRELATED)),
        (replace(EMPTY_RING, records={CONFIG}), {}, RestorePlan(MergeDecision.UNRELATED)),
        # The snapshot's author is a member, so the ring is related.
        (replace(EMPTY_RING, is_serving=True, members={b"me", b"author"}), {}, FULL_RESTORE),
        (replace(EMPTY_RING, records={CONFIG}, members={b"author"}), {}, FULL_RESTORE),
        # A stopping host only merges records, and one-time steps are not repeated.
        (RELATED_RING, {"is_stopping": True}, RestorePlan(MergeDecision.MERGE)),
        (
            RELATED_RING,
            {"has_restored_releases": True},
            replace(FULL_RESTORE, restores_releases=False),
        ),
        (
            RELATED_RING,
            {"has_restored_secrets": True},
            replace(FULL_RESTORE, removes_former_hosts=False),
        ),
    ],
)
def test_restore_plan_depends_on_ring_state_and_progress(ring, progress, expected):
    assert plan_restore(SNAPSHOT, ring, RestoreProgress(**progress)) == expected


@pytest.mark.parametrize(
    ("error", "is_serving_elsewhere", "expected"),
    [(UnavailableError, False, True), (UnavailableError, True, False), (DeniedError, False, False)],
)
def test_host_waits_for_the_store_only_during_an_outage_while_no_other_host_serves(
    error, is_serving_elsewhere, expected
):
    ring = replace(RELATED_RING, is_serving_elsewhere=is_serving_elsewhere)
    assert must_await_store(error("S3", "failed"), ring) is expected


def test_a_rollout_with_a_known_host_continues():
    assert vacate_if_orphaned(ROLLBACK, ring_members={b"a"}, now_s=0) is None


def test_an_unfinished_rollback_quarantines_its_release():
    aborted = vacate_if_orphaned(ROLLBACK, ring_members={b"b"}, now_s=0)
    assert (aborted.open, aborted.desired) == (False, GOOD)
    assert aborted.find_quarantine_entry(BAD.release)


def test_an_unfinished_rollout_waits_for_the_next_members():
    vacated = vacate_if_orphaned(
        dataclasses.replace(ROLLBACK, mode=Mode.FORWARD), ring_members={b"b"}, now_s=0
    )
    # The rollout stays open with the same target, but its list of hosts (the roster) is emptied.
    assert (vacated.open, vacated.roster, vacated.target) == (True, (), BAD)
    assert vacate_if_orphaned(vacated, ring_members={b"b"}, now_s=0) is None
