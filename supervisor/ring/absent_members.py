"""Remember the members that are switched off, for longer than the member table does.

The table forgets a stopped member after an hour and a dead one after three days. Such a host may
still return, so an expulsion must not lock it out. A host that was locked out before must stay
locked out, so each entry has the ID of the key that the host last used.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

from steadlib.errors import SteadError
from steadlib.messages import from_plain
from supervisor.gossip.engine.core.record_exchange import is_terminated
from supervisor.gossip.keys import key_rotation
from supervisor.gossip.keys.expulsion import is_locked_out
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.keys.key_rotation import RingKeys
from supervisor.gossip.membership.members import Members
from supervisor.gossip.messages import Announcement, MemberHealth, MemberId
from supervisor.gossip.records import checksummed_file
from supervisor.gossip.records.records import Records
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.ring.keyfiles import read_key_document

ABSENT_MAX: Final = 2000  # The members that have been absent for the longest time are forgotten.


class AbsentMember(NamedTuple):
    id: MemberId
    name: str
    key_id: bytes


def read_primary_key_id(records: Records, member: MemberId) -> bytes:
    """Return the ID of the ring key with which a member says that it encrypts, or b""."""
    fact = read_host_fact(records, member, key_rotation.FACT)
    usage = key_rotation.collect_key_usage([(member, fact.body if fact is not None else None)])
    return usage[member].primary if member in usage else b""


class AbsentMembers:
    """The absent members by ID, in the order in which they disappeared."""

    def __init__(self, path: Path) -> None:
        self._path = path
        try:
            rows = from_plain(
                checksummed_file.read(path) or [], list[AbsentMember], thing=str(path)
            )
        except checksummed_file.Damaged, SteadError:
            rows = []
        self.by_id = {row.id: row for row in rows}
        self._saved = self.by_id

    def add_saved_peers(self, peers: Iterable[Announcement], key_id: bytes) -> None:
        """Count the peers of the previous run as absent until they respond."""
        rows = (AbsentMember(member_id(peer.public_key), peer.name, key_id) for peer in peers)
        self.by_id = self.by_id | {row.id: row for row in rows if row.id not in self.by_id}

    def update(self, members: Members, records: Records) -> bool:
        """Take note of the members' health, and return whether there is something to save."""
        rows = dict(self.by_id)
        for member in members:
            is_live = member.health in (MemberHealth.ALIVE, MemberHealth.SUSPECT)
            if is_live or is_terminated(records, member):
                rows.pop(member.id, None)
            elif key_id := read_primary_key_id(records, member.id):
                rows[member.id] = AbsentMember(member.id, member.announcement.name, key_id)
        if (keys := read_key_document(records)) is not None:
            rows = {
                row.id: row for row in rows.values() if not is_locked_out(keys, row.id, row.key_id)
            }
        self.by_id = dict(list(rows.items())[-ABSENT_MAX:])
        return self.by_id != self._saved

    def select_eligible(self, keys: RingKeys) -> dict[MemberId, AbsentMember]:
        """Return the absent members that nothing but an expulsion of others has cut off."""
        key_ids = {*keys.replaced, *(key.id for key in keys.keys)}
        return {
            row.id: row
            for row in self.by_id.values()
            if row.key_id in key_ids and not is_locked_out(keys, row.id, row.key_id)
        }

    def save(self) -> None:
        """Write the list to disk. This method blocks, and raises StorageError on failure."""
        rows = self.by_id
        checksummed_file.write(self._path, [list(row) for row in rows.values()])
        self._saved = rows
