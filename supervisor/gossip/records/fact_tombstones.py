"""Decide when to compact a member's fact tombstones into a version floor.

A fact is a replicated record that a member publishes about itself. A floor is a special record
whose version tells peers to drop all of that member's facts with a lower version.

A withdrawn fact leaves a tombstone, because an outdated peer would otherwise reintroduce it. Once a
member has COMPACTION_THRESHOLD tombstones, it compacts them in two steps. First it republishes the
live facts that are older than the newest tombstone. On its next publication it adds a floor just
below its live facts, a single record that replaces all of the tombstones (see records.py).

Using two steps lets the republished facts spread before the floor invalidates their old versions. A
peer that receives the floor first lacks those facts until the new versions arrive.

engine/core/record_exchange.py signs and publishes the facts.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from steadlib.limits import RING_FACT_KEYS
from supervisor.gossip.messages import MemberId, Record, RecordVersion
from supervisor.gossip.records.records import Records

# Half of the key capacity that remains after the live facts.
COMPACTION_THRESHOLD: Final = RING_FACT_KEYS // 4


class TombstoneUpdate(NamedTuple):
    """The records to publish for one compaction step.

    The facts in `facts_to_republish` are republished unchanged under new versions. If `floor` is
    set, a floor record is published with exactly that version.
    """

    facts_to_republish: list[Record]
    floor: RecordVersion | None


NO_UPDATE: Final = TombstoneUpdate([], None)


def plan_tombstone_compaction(records: Records, member: MemberId) -> TombstoneUpdate:
    """Return the next compaction step for a member's tombstones.

    A member calls this each time that it publishes. At most one of `facts_to_republish` and `floor`
    is set in the result.
    """
    live = records.facts_of(member)
    tombstone_versions = sorted(
        record.version
        for record in records.facts_of(member, include_withdrawn=True)
        if record.body is None
    )
    if len(tombstone_versions) < COMPACTION_THRESHOLD:
        return NO_UPDATE
    newest_tombstone = tombstone_versions[-1]
    median_tombstone = tombstone_versions[len(tombstone_versions) // 2]
    after_tombstones = RecordVersion(newest_tombstone.major, newest_tombstone.minor + 1)
    floor = min((record.version for record in live), default=after_tombstones)
    if floor > median_tombstone:  # The floor replaces at least half of the tombstones.
        return TombstoneUpdate(facts_to_republish=[], floor=floor)
    older_facts = [record for record in live if record.version < after_tombstones]
    return TombstoneUpdate(facts_to_republish=older_facts, floor=None)
