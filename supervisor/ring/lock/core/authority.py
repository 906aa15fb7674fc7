"""The stored record of which hosts may run a group, and whether they may follow its channel.

The table `group/<service.group>/permits` has a row for each permitted host's public key, and the
row `channel`. Only operators write it. A proof never refers to the table, because it must stay
valid after a row is withdrawn. Instead, each operator list carries the permits in the table.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from msgspec import Struct

from supervisor.gossip.concurrency import tables
from supervisor.gossip.keys.identity import PUBLIC_KEY_SIZE
from supervisor.gossip.records.records import Records
from supervisor.model.lock.scopes import get_key_group
from supervisor.ring.lock.core.trust import Trust

CAPACITY: Final = tables.CAPACITIES[tables.PERMITS]
CHANNEL_ROW: Final = b"channel"
GRANTED: Final = b"+"
DENIED: Final = b"!"  # It loses a tie, so that no row can stop a group's updates for good.


class Authority(Struct, frozen=True):
    """What operators have granted to the hosts of one group."""

    group: str
    rows: tables.Table

    @property
    def hosts(self) -> set[bytes]:
        """The public keys of the permitted hosts."""
        granted = (row_id for row_id, (_, data) in self.rows.items() if data == GRANTED)
        return {row_id for row_id in granted if len(row_id) == PUBLIC_KEY_SIZE}

    @property
    def follows_channel(self) -> bool | None:
        """Whether hosts may roll out the channel's releases, or None if nobody has decided."""
        row = self.rows.get(CHANNEL_ROW)
        return None if row is None or row[1] == tables.WITHDRAWN else row[1] == GRANTED

    def change(
        self,
        *,
        add: Collection[bytes] = (),
        remove: Collection[bytes] = (),
        follows_channel: bool | None = None,
    ) -> Authority:
        """Return the changed authority, which equals this one if there is nothing to store."""
        rows = dict.fromkeys(set(add) - self.hosts - set(remove), GRANTED)
        rows |= dict.fromkeys(self.hosts.intersection(remove), tables.WITHDRAWN)
        if follows_channel not in (None, self.follows_channel):
            rows[CHANNEL_ROW] = GRANTED if follows_channel else DENIED
        elif rows and CHANNEL_ROW in self.rows and len(self.rows) + len(rows) > CAPACITY:
            rows[CHANNEL_ROW] = self.rows[CHANNEL_ROW][1]  # A full table evicts its oldest rows.
        return Authority(self.group, tables.extend(self.rows, rows))

    def build_shard(self, records: Records) -> tuple[str, bytes]:
        return tables.build_shard(records, make_table_key(self.group), self.rows)

    def build_withdrawal_shard(self, records: Records) -> tuple[str, bytes]:
        key, withdrawn = make_table_key(self.group), tables.select_withdrawn(self.rows)
        return tables.build_shard(records, key, withdrawn, tables.WITHDRAWAL_PREFIX)


def make_table_key(group: str) -> str:
    return f"group/{group}/{tables.PERMITS}"


def read_authority(trust: Trust, records: Records, group: str) -> Authority:
    """Return a group's authority, without the shards that a new operator list has invalidated."""
    shards = tables.list_shards(records, make_table_key(group))
    valid = (shard for shard in shards if trust.accepts(shard, records))
    return Authority(group, tables.unite(map(tables.read_table, valid)))


def list_recorded_groups(records: Records) -> set[str]:
    keys = (key for key in records.keys("group/") if key.split("/")[2] == tables.PERMITS)
    return set(map(get_key_group, keys))
