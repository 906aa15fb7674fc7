"""Decide when a snapshot may be restored and what must be rewritten for new hosts.

A snapshot preserves the shared records of a ring. The *lineage* record is written once per ring,
and so shows which ring a snapshot belongs to. A ring is *serving* if any of its services is. This
module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet
from enum import Enum, auto
from typing import Final

from msgspec import Struct

from hart.ident import Ident
from steadlib.errors import SteadError, UnavailableError
from steadlib.limits import RING_CONFIG_KEPT
from supervisor.cluster.rollout.core.document import Result, Rollout
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.features.snapshots.content import LINEAGE_KEY, Snapshot
from supervisor.gossip.concurrency import tables
from supervisor.gossip.messages import Record
from supervisor.gossip.records.records import Records, content_hash
from supervisor.model.lock.operator_list import OperatorList
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.lock.core import list_documents

RECHECK_MIN_S: Final = 10.0
# How long a restore waits for instances that have not entered service. Hosts that are launched
# together find each other within this time. A later one has no state, and simply joins the ring.
LAUNCH_WAIT_S: Final = 60.0


class MergeDecision(Enum):
    MERGE = auto()
    WAIT = auto()  # There may be a running ring that this host has not reached yet.
    UNRELATED = auto()  # The ring has a different history, so revisions cannot be compared.


class RingView(Struct, frozen=True, kw_only=True):
    """A host's view of its ring.

    `incomplete_reason` explains why the view may be missing some running hosts.
    """

    records: AbstractSet[Record]
    members: AbstractSet[bytes]  # The public keys of all known members, including this host.
    is_serving: bool
    is_serving_elsewhere: bool
    incomplete_reason: str


class RestoreProgress(Struct, frozen=True, kw_only=True):
    """The progress of a host's automatic restore.

    A host is new if it has never completed a restore.
    """

    is_new: bool = False
    is_stopping: bool = False
    has_restored_releases: bool = False
    has_restored_secrets: bool = False


class RestorePlan(Struct, frozen=True):
    """The decision whether to merge a snapshot, and which revisions to write afterward."""

    verdict: MergeDecision
    restores_releases: bool = False
    restores_secrets: bool = False
    removes_former_hosts: bool = False


def is_related(snapshot: Snapshot, ring: RingView) -> bool:
    """Return whether the snapshot and the ring have a common history.

    The ring lacks its own lineage record if the response to the first write was lost.
    """
    if not snapshot.records.isdisjoint(ring.records):
        return True
    return any(
        record.key == LINEAGE_KEY and record.author in ring.members for record in snapshot.records
    )


def decide_merge(snapshot: Snapshot, ring: RingView) -> MergeDecision:
    """Decide whether to merge a snapshot into the ring.

    A merge must not happen too early, because it is followed by writing new revisions of secrets.
    """
    if not is_related(snapshot, ring) and (ring.records or ring.is_serving):
        return MergeDecision.UNRELATED
    if ring.incomplete_reason and not ring.is_serving:
        return MergeDecision.WAIT
    return MergeDecision.MERGE


def plan_restore(snapshot: Snapshot, ring: RingView, progress: RestoreProgress) -> RestorePlan:
    """Decide what a host restores from the snapshot that it has just read."""
    verdict = decide_merge(snapshot, ring)
    if verdict is MergeDecision.WAIT and ring.records and not progress.is_new:
        # Catching up is safe, because it writes no new revisions.
        return RestorePlan(MergeDecision.MERGE)
    if verdict is not MergeDecision.MERGE or progress.is_stopping:
        return RestorePlan(verdict)
    return RestorePlan(
        verdict,
        restores_releases=not progress.has_restored_releases and not ring.incomplete_reason,
        restores_secrets=True,
        # Remove readers only once, or two sides of a partition would keep removing each other.
        removes_former_hosts=not progress.has_restored_secrets and not ring.incomplete_reason,
    )


def compute_recheck_interval_s(member_count: int) -> float:
    """Return how often a waiting host asks the cloud provider about the missing instances.

    All hosts together stay below about one query per second.
    """
    return max(RECHECK_MIN_S, float(member_count))


def must_await_store(error: SteadError, ring: RingView) -> bool:
    """Return whether a host with existing state should reject changes after a failed sync.

    The host waits only during an outage, since no other error clears without an operator. It does
    not wait if another host is serving, because that host supplies the current state.
    """
    return isinstance(error, UnavailableError) and not ring.is_serving_elsewhere


def find_displaced_configs(snapshot: Snapshot, records: Records) -> list[Record]:
    """Return the configurations that are missing from the ring's history, where it has room.

    They have lost to concurrent writes, but a rollout may have selected one of them.
    """
    missing = []
    for record in sorted(snapshot.records, key=get_sort_key):
        is_config = record.key.split("/")[2:] == ["config"] and record.body is not None
        if is_config and (history := records.history(record.key)) and record not in history:
            has_room = len(history) < RING_CONFIG_KEPT and history[-1].body is not None
            if has_room or get_sort_key(record) > get_sort_key(history[-1]):
                missing.append(record)
    return missing


def find_newer(snapshot: Snapshot, records: Records) -> list[Record]:
    """Return the snapshot's records that are newer than the ring's.

    They are ordered so that an interrupted restore can be resumed.
    """
    newer = [
        record
        for record in snapshot.records
        if (current := records.get(record.key)) is None
        or get_sort_key(record) > get_sort_key(current)
        if not any(tables.iter_replacements(records, record))
    ]
    # The lineage record comes first, and then the lock, on which the other records depend.
    # Rollouts, whose keys end in `/change`, come last, because they refer to configurations.
    return sorted(
        newer,
        key=lambda record: (
            record.key != LINEAGE_KEY,
            not record.key.startswith(list_documents.LIST_PREFIX),
            not record.key.startswith(list_documents.PAGE_PREFIX),
            record.key.endswith("/change"),
            get_sort_key(record),
        ),
    )


def is_bookkeeping(record: Record) -> bool:
    """Return whether a locked ring forgets such a record once it is outdated."""
    return record.key.startswith(list_documents.PREFIX) or "/conflict/" in record.key


def predates(snapshot: Snapshot, operators: OperatorList) -> bool:
    """Return whether a snapshot was saved before a signed operator list took effect."""
    lists = list_documents.read_lists(snapshot.records, operators.ring)
    is_older = all(saved.generation < operators.generation for saved in lists)
    return is_older and not operators.is_pin


def get_sort_key(record: Record) -> tuple[int, bytes]:
    return record.version.major, content_hash(record)


def find_diverged(snapshot: Snapshot, records: AbstractSet[Record]) -> list[str]:
    """Return the keys for which the snapshot and the ring differ at the same revision."""
    ring_revisions = {(record.key, record.version) for record in records - snapshot.records}
    return sorted(
        {
            record.key
            for record in snapshot.records - records
            if (record.key, record.version) in ring_revisions
        }
    )


def build_initial_rollout(group: ServiceGroup, release: Ident, now_s: float) -> Rollout:
    """Return a finished rollout that makes a group's first release its desired release."""
    target = RolloutTarget(release)
    return Rollout(
        group=group,
        id="snapshot",
        target=target,
        base=target,
        roster=(),
        result=Result.DONE,
        channel_head=release,
        author="stead",
        proposal_reason="restored from a ring snapshot",
        proposed_at=now_s,
        ended_at=now_s,
    )
