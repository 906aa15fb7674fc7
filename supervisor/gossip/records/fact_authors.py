"""Track which members publish a given fact, without scanning all members on each query.

A fact is a replicated record that a member publishes about itself.
"""

from __future__ import annotations

from supervisor.gossip.change_log import ChangeReader
from supervisor.gossip.messages import MemberId
from supervisor.gossip.record_types import classify_key, fact_prefix
from supervisor.gossip.records.records import Records


class FactAuthors:
    """An incrementally updated set of the members that publish one fact.

    `fact` is the name without the member prefix, such as `at-risk`.
    """

    def __init__(self, fact: str) -> None:
        self.fact = fact
        self._reader = ChangeReader[str]()
        self._authors: set[MemberId] = set()

    def find_in(self, records: Records) -> set[MemberId]:
        """Return the members that publish the fact. The set is only valid until the next call."""
        keys = self._reader.read_changed_keys(records.changes)
        if keys is None:  # The changes are unknown, so rebuild the whole set.
            self._authors = records.find_members_with_fact(self.fact)
        for key in keys or ():
            location = classify_key(key) if key.endswith(self.fact) else None
            if (
                location is not None
                and location.member is not None
                and key == fact_prefix(location.member) + self.fact
            ):
                record = records.get(key)
                if record is None or record.body is None:
                    self._authors.discard(location.member)
                else:
                    self._authors.add(location.member)
        return self._authors
