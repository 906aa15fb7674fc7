"""When a snapshot is restored, and what that does to an open rollout."""

import dataclasses

import pytest
from msgspec.structs import replace

from steadlib.errors import DeniedError, UnavailableError
from supervisor.api.snapshot.content import LINEAGE_KEY, Snapshot
from supervisor.api.snapshot.rules import (
    RestorePlan,
    RestoreProgress,
    RingView,
    Verdict,
    must_await_store,
    plan_restore,
)
from supervisor.cluster.rollout.core.document import Mode
from supervisor.cluster.rollout.core.handover import vacate_if_orphaned
from supervisor.gossip.messages import Record, RecordVersion
from tests.support.rollouts.snapshot_rules import BAD, GOOD, ROLLBACK

SNAPSHOT = Snapshot(
    records=frozenset({Record(LINEAGE_KEY, RecordVersion(1, 0), b"author", b"", b"1")})
)
CONFIG = Record("group/web.default/config", RecordVersion(1, 0), b"me", b"", b"")
EMPTY = RingView(
    records=set(),
    members={b"me"},
    is_serving=False,
    is_serving_elsewhere=False,
    incomplete_reason="",
)
RELATED = replace(EMPTY, records=SNAPSHOT.records)
EVERYTHING = RestorePlan(
    Verdict.MERGE, restores_releases=True, restores_secrets=True, removes_former_hosts=True
)


@pytest.mark.parametrize(
    ("ring", "progress", "expected"),
    [
        (EMPTY, {"is_new": True}, EVERYTHING),
        (replace(EMPTY, incomplete_reason="b"), {}, RestorePlan(Verdict.WAIT)),
        (replace(RELATED, incomplete_reason="b"), {"is_new": True}, RestorePlan(Verdict.WAIT)),
        (replace(RELATED, incomplete_reason="b"), {}, RestorePlan(Verdict.MERGE)),
        (
            replace(RELATED, incomplete_reason="b", is_serving=True),
            {},
            RestorePlan(Verdict.MERGE, restores_secrets=True),
        ),
        (replace(EMPTY, is_serving=True), {}, RestorePlan(Verdict.UNRELATED)),
        (replace(EMPTY, records={CONFIG}), {}, RestorePlan(Verdict.UNRELATED)),
        (replace(EMPTY, is_serving=True, members={b"me", b"author"}), {}, EVERYTHING),
        (replace(EMPTY, records={CONFIG}, members={b"author"}), {}, EVERYTHING),
        (RELATED, {"is_stopping": True}, RestorePlan(Verdict.MERGE)),
        (RELATED, {"has_restored_releases": True}, replace(EVERYTHING, restores_releases=False)),
        (RELATED, {"has_restored_secrets": True}, replace(EVERYTHING, removes_former_hosts=False)),
    ],
)
def test_what_a_host_restores(ring, progress, expected):
    assert plan_restore(SNAPSHOT, ring, RestoreProgress(**progress)) == expected


@pytest.mark.parametrize(
    ("error", "is_serving_elsewhere", "expected"),
    [(UnavailableError, False, True), (UnavailableError, True, False), (DeniedError, False, False)],
)
def test_only_a_lone_host_waits_and_only_for_an_outage(error, is_serving_elsewhere, expected):
    ring = replace(RELATED, is_serving_elsewhere=is_serving_elsewhere)
    assert must_await_store(error("S3", "failed"), ring) is expected


def test_a_rollout_with_a_known_host_continues():
    assert vacate_if_orphaned(ROLLBACK, {b"a"}, 0) is None


def test_an_unfinished_rollback_quarantines_its_release():
    aborted = vacate_if_orphaned(ROLLBACK, {b"b"}, 0)
    assert (aborted.open, aborted.desired) == (False, GOOD)
    assert aborted.find_quarantine_entry(BAD.release)


def test_an_unfinished_rollout_waits_for_the_next_members():
    vacated = vacate_if_orphaned(dataclasses.replace(ROLLBACK, mode=Mode.FORWARD), {b"b"}, 0)
    assert (vacated.open, vacated.roster, vacated.target) == (True, (), BAD)
    assert vacate_if_orphaned(vacated, {b"b"}, 0) is None
