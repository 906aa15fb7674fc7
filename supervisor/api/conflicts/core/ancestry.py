"""Find where a displaced version branched off from the current one."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from supervisor.gossip.concurrency.lineage import parse_version
from supervisor.gossip.messages import Record
from supervisor.gossip.records.records import content_hash


class Branch(NamedTuple):
    """The last version that both sides have seen, if any, and the first that only one side has."""

    ancestor: Record | None
    first: Record


def find_branch(displaced: Record, history: Sequence[Record]) -> Branch | None:
    """Trace a version back through `history`, which is newest first. Return None at a gap."""
    current = parse_version(history[0]).lineage
    first = displaced
    while parent_hash := parse_version(first).lineage.parent:
        earlier = (record for record in history if record.version < first.version)
        parent = next((r for r in earlier if content_hash(r).startswith(parent_hash)), None)
        if parent is None:
            return None
        if current.covers(parse_version(parent).lineage):
            return Branch(parent, first)
        first = parent
    return Branch(None, first)
