"""Which members have one fact, without a look at all members for each question. Pure."""

from __future__ import annotations

from supervisor.gossip.change_log import ChangeReader
from supervisor.gossip.messages import MemberId
from supervisor.gossip.record_types import fact_prefix, place
from supervisor.gossip.records.records import Records


class FactAuthors:
    """`fact`: its name below a member, such as `at-risk`."""

    def __init__(self, fact: str) -> None:
        self.fact = fact
        self._reader = ChangeReader[str]()
        self._authors: set[MemberId] = set()

    def of(self, records: Records) -> set[MemberId]:
        """Valid until the next call."""
        keys = self._reader.changed(records.changes)
        if keys is None:
            self._authors = records.authors(self.fact)
        for key in keys or ():
            where = place(key) if key.endswith(self.fact) else None
            if where is not None and where.member is not None and key == fact_prefix(where.member) + self.fact:
                record = records.get(key)
                (self._authors.discard if record is None or record.body is None else self._authors.add)(where.member)
        return self._authors
