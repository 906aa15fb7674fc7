"""Tests for compacting the tombstones of withdrawn facts (records about one member).

The member publishes a floor record, which invalidates all its facts with a lower version. Live
facts are republished above the floor first.
"""

from __future__ import annotations

from collections.abc import Mapping

import pytest

from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.messages import Record, RecordVersion
from supervisor.gossip.record_types import fact_prefix
from supervisor.gossip.records.fact_tombstones import (
    COMPACTION_THRESHOLD,
    NO_UPDATE,
    plan_tombstone_compaction,
)
from supervisor.gossip.records.records import Records

RING = b"the ring"
KEY = MemberKey(b"k" * 32)
PREFIX = fact_prefix(KEY.id)


class Author:
    """A member that publishes facts and compacts tombstones. `written` lists all its records."""

    def __init__(self) -> None:
        self.records, self.written, self.counter = Records(RING), list[Record](), 0

    def write(self, key: str, body: bytes | None, version: RecordVersion | None = None) -> None:
        if version is None:
            self.counter += 1
            version = RecordVersion(1, self.counter)
        record = sign_record(KEY, ring=RING, record_key=key, version=version, body=body)
        assert self.records.merge(record)
        self.written.append(record)

    def publish(self, facts: Mapping[str, bytes]) -> None:
        for record in self.records.facts_of(KEY.id):
            if record.key.removeprefix(PREFIX) not in facts:
                self.write(record.key, None)
        for name, body in facts.items():
            current = self.records.get(PREFIX + name)
            if current is None or current.body != body:
                self.write(PREFIX + name, body)
        renew, floor = plan_tombstone_compaction(self.records, KEY.id)
        assert not (renew and floor)
        for record in renew:
            self.write(record.key, record.body)
        if floor is not None:
            self.write(f"{PREFIX}floor", b"", floor)


@pytest.mark.slow
def test_record_count_stays_bounded_under_constant_withdrawals() -> None:
    """Each of 1,000 jobs has its own fact.

    Long-lived facts stay visible throughout, and a replica that receives the records in reverse
    order converges.
    """
    author, peak_count = Author(), 0
    for number in range(1000):
        author.publish({"host": b"web-1", f"service/job-{number}": b"runs"})
        peak_count = max(peak_count, len(author.records))
        assert len(author.records.facts_of(KEY.id)) == 2
    assert peak_count < 2 * COMPACTION_THRESHOLD
    replica = Records(RING)
    for record in reversed(author.written[-1500:]):
        replica.merge(record)
    assert replica.digest == author.records.digest
    assert not replica.refusal_counts


def test_live_fact_is_renewed_before_the_floor_is_raised() -> None:
    """Otherwise other members would briefly miss a fact that was never withdrawn."""
    author = Author()
    author.publish({"host": b"web-1"})
    step = 0
    while not any(record.key.endswith("/floor") for record in author.written):
        step += 1
        before = len(author.written)
        author.publish({"host": b"web-1", f"service/{step}": b""})
    floor = author.written[-1]
    # These versions of the live fact were written before the step that raised the floor.
    earlier = [
        record.version for record in author.written[:before] if record.key == f"{PREFIX}host"
    ]
    assert max(earlier) >= floor.version
    assert author.written[-1].key == f"{PREFIX}floor"


def test_no_compaction_happens_below_the_threshold() -> None:
    author = Author()
    for number in range(COMPACTION_THRESHOLD):
        author.publish({f"service/{number}": b""})
    assert not any(record.key.endswith("/floor") for record in author.written)
    assert plan_tombstone_compaction(author.records, KEY.id) == NO_UPDATE


def test_floor_replaces_all_tombstones_if_no_fact_is_live() -> None:
    author = Author()
    for number in range(COMPACTION_THRESHOLD):
        author.publish({f"service/{number}": b""})
    author.publish({})
    assert [record.key for record in author.records.facts_of(KEY.id, include_withdrawn=True)] == [
        f"{PREFIX}floor"
    ]
