"""Documents that consist of rows: revocations, deletions, removed readers and permits.

A table maps an ID to a sequence number and some data. Two versions merge by keeping the higher row
of each ID, so no lineage is needed. A full table evicts its oldest rows.

No host may merge versions in a locked ring. There, each write creates a *shard*, such as
`ring/revoked/3f9c0a12…`, with all rows that the writer knows. Readers combine the shards, and
forget one that adds nothing to another.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Final

from steadlib.errors import InputError
from steadlib.limits import RING_GENERATION_MAX
from steadlib.messages import from_plain
from steadlib.wire import encode
from supervisor.gossip.concurrency.lineage import Counter, decode_fields
from supervisor.gossip.keys.identity import PUBLIC_KEY_SIZE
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
# A shard whose name has this prefix can only withdraw hosts, so a grant for it permits nothing.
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
    if not record.key.rpartition("/")[2].startswith(WITHDRAWAL_PREFIX):
        return rows
    return {key: row for key, row in select_withdrawn(rows).items() if len(key) == PUBLIC_KEY_SIZE}


def select_withdrawn(table: Table) -> Table:
    return {row_id: row for row_id, row in table.items() if row[1] == WITHDRAWN}


def encode_table(key: str, *tables: Table) -> bytes:
    """Merge tables and encode the result. The same rows always give the same bytes."""
    rows = unite(tables)
    kept = _list_newest_first(rows)[: CAPACITIES[key.rpartition("/")[2]]]
    return encode({"rows": {row_id: rows[row_id] for _, row_id in kept}})


def _list_newest_first(table: Table) -> list[tuple[int, bytes]]:
    return sorted(((sequence, row_id) for row_id, (sequence, _) in table.items()), reverse=True)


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
    expired = {row_id for _, row_id in _list_newest_first(select_withdrawn(table))[WITHDRAWN_MAX:]}
    for stored in map(read_table, list_shards(records, key)):
        expired -= stored.keys() - select_withdrawn(stored)  # These rows still need cancelling.
    body = encode_table(key, {row_id: table[row_id] for row_id in table.keys() - expired})
    return f"{key}/{prefix}{hash16(records.writer_id, body).hex()[:16]}", body


def add_rows(records: Records, key: str, rows: Mapping[bytes, bytes]) -> tuple[str, bytes]:
    """Return the key and the body of the document that adds rows to a table."""
    table = extend(read_rows(records, key), rows)
    if records.is_locked:
        return build_shard(records, key, table)
    return key, encode_table(key, table)


def iter_replacements(records: Records, record: Record) -> Iterator[Record]:
    """Yield the stored shards that replace a record, if it is a shard in a locked ring."""
    if records.is_locked and is_shard(record.key):
        shards = list_shards(records, record.key.rpartition("/")[0])
        yield from (shard for shard in shards if replaces(shard, record))


def replaces(shard: Record, other: Record) -> bool:
    """Return whether another shard of the same table adds nothing. Their keys break a tie."""
    if shard.key == other.key or not _contains(shard, other):
        return False
    return shard.key < other.key or not _contains(other, shard)


def _contains(shard: Record, other: Record) -> bool:
    """Return whether a shard has, has overwritten or would evict each of the other's rows."""
    rows, capacity = read_table(shard), CAPACITIES[shard.key.split("/")[-2]]
    oldest = _find_oldest_kept(rows, capacity)
    oldest_withdrawn = max(oldest, _find_oldest_kept(select_withdrawn(rows), WITHDRAWN_MAX))
    return all(
        (sequence, data) <= rows[row_id]
        if row_id in rows
        else (sequence, row_id) < (oldest_withdrawn if data == WITHDRAWN else oldest)
        for row_id, (sequence, data) in read_table(other).items()
    )


def _find_oldest_kept(rows: Table, capacity: int) -> tuple[int, bytes]:
    """Return the sequence number and ID below which a full table evicts rows."""
    return _list_newest_first(rows)[capacity - 1] if len(rows) >= capacity else (0, b"")


def identify_revocation(key: str, element_id: object) -> bytes:
    """Return the row ID that revokes an element of the set `key`."""
    return hash16(encode([key, element_id]))[:8]


def build_revocations(key: str, element_ids: Iterable[object]) -> dict[bytes, bytes]:
    return {identify_revocation(key, element_id): b"" for element_id in element_ids}


def identify_deletion(tombstone: Record) -> bytes:
    return hash16(tombstone.signature[:SIGNATURE_SIZE])[:8]
