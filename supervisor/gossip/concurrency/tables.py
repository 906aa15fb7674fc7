"""Documents that consist of rows: revocations, deletions, removed readers and permits.

A table maps an ID to a sequence number and some data. Two versions merge by keeping the higher row
of each ID, so no lineage is needed. A full table evicts its oldest rows.

No host may merge versions in a locked ring. There, each write creates a *shard*, such as
`ring/revoked/3f9c0a12…`, with all rows that the writer knows. Readers combine the shards, and
forget one that adds nothing to another. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final

from steadlib.errors import InputError
from steadlib.limits import RING_GENERATION_MAX
from steadlib.messages import from_plain
from steadlib.wire import encode
from supervisor.gossip.concurrency.lineage import Counter, decode_fields
from supervisor.gossip.messages import SIGNATURE_SIZE, Record
from supervisor.gossip.records.digest import hash16
from supervisor.gossip.records.records import Records

Table = Mapping[bytes, tuple[Counter, bytes]]

REVOKED_KEY: Final = "ring/revoked"
DELETIONS_KEY: Final = "ring/deletions"
# The last segments of a group's keys.
REMOVED_READERS: Final = "removed-readers"
PERMITS: Final = "permits"
# The number of rows that fit in each table, by the last segment of its key.
CAPACITIES: Final = {"revoked": 3000, "deletions": 128, REMOVED_READERS: 1000, PERMITS: 2500}
WITHDRAWN: Final = b"-"  # The data of a row that only cancels an earlier one.
WITHDRAWN_MAX: Final = 256
# A shard whose name has this prefix can only withdraw rows, so a grant for it can add none.
WITHDRAWAL_PREFIX: Final = "withdrawn-"


def is_table(key: str) -> bool:
    name = key.split("/")[2:] if key.startswith("group/") else []
    return key in (REVOKED_KEY, DELETIONS_KEY) or name in ([REMOVED_READERS], [PERMITS])


def is_shard(key: str) -> bool:
    return is_table(key.rpartition("/")[0])


def list_shards(records: Records, key: str) -> list[Record]:
    return list(filter(None, map(records.get, records.keys(f"{key}/"))))


def read_rows(records: Records, key: str) -> Table:
    """Return the rows of a table and all of its shards."""
    return unite(map(read_table, (records.get(key), *list_shards(records, key))))


@lru_cache(maxsize=64)
def read_table(record: Record | None) -> Table:
    """Return a table's rows. A missing or invalid table has none."""
    if record is None or not (fields := decode_fields(record.body)):
        return {}
    try:
        rows = from_plain(fields.get("rows"), dict[bytes, tuple[Counter, bytes]], thing="table")
    except InputError:
        return {}
    is_withdrawal = record.key.rpartition("/")[2].startswith(WITHDRAWAL_PREFIX)
    return select_withdrawn(rows) if is_withdrawal else rows


def select_withdrawn(table: Table) -> Table:
    return {row_id: row for row_id, row in table.items() if row[1] == WITHDRAWN}


def encode_table(key: str, *tables: Table) -> bytes:
    """Merge tables and encode the result. The same rows always give the same bytes."""
    return encode({"rows": _evict_oldest(key, unite(tables))})


def _evict_oldest(key: str, table: Table) -> Table:
    rows = dict(sorted(table.items(), key=lambda item: (item[1][0], item[0]), reverse=True))
    for row_id in list(select_withdrawn(rows))[WITHDRAWN_MAX:]:
        del rows[row_id]
    return dict(list(rows.items())[: CAPACITIES[key.rpartition("/")[2]]])


def unite(tables: Iterable[Table]) -> Table:
    rows: dict[bytes, tuple[Counter, bytes]] = {}
    for table in tables:
        for row_id, row in table.items():
            rows[row_id] = max(row, rows.get(row_id, row))
    return rows


def extend(table: Table, rows: Mapping[bytes, bytes]) -> Table:
    """Return a table with new rows, which outrank all that it has."""
    highest = max((number for number, _ in table.values()), default=0)
    sequence = min(highest + 1, RING_GENERATION_MAX)
    return {**table, **{row_id: (sequence, data) for row_id, data in rows.items()}}


def build_shard(records: Records, key: str, table: Table, prefix: str = "") -> tuple[str, bytes]:
    """Return the key and the body of a new shard."""
    body = encode_table(key, table)
    return f"{key}/{prefix}{hash16(records.writer_id, body).hex()[:16]}", body


def add_rows(records: Records, key: str, rows: Mapping[bytes, bytes]) -> tuple[str, bytes]:
    """Return the key and the body of the document that adds rows to a table."""
    table = extend(read_rows(records, key), rows)
    if records.is_locked:
        return build_shard(records, key, table)
    return key, encode_table(key, table)


def find_replacement(records: Records, shard: Record) -> Record | None:
    """Return a stored shard to which this one adds nothing, or None for any other record."""
    if not records.is_locked or not is_shard(shard.key):
        return None
    key, rows = shard.key.rpartition("/")[0], read_table(shard)
    for other in list_shards(records, key):
        other_rows = read_table(other)
        if rows == other_rows:
            if other.key < shard.key:
                return other
        elif other.key != shard.key and _evict_oldest(key, unite([rows, other_rows])) == other_rows:
            return other
    return None


def identify_revocation(key: str, element_id: object) -> bytes:
    """Return the row ID that revokes an element of the set `key`."""
    return hash16(encode([key, element_id]))[:8]


def build_revocations(key: str, element_ids: Iterable[object]) -> dict[bytes, bytes]:
    return {identify_revocation(key, element_id): b"" for element_id in element_ids}


def identify_deletion(tombstone: Record) -> bytes:
    return hash16(tombstone.signature[:SIGNATURE_SIZE])[:8]
