"""Documents that only grow: revocations, the lineages of deletions, and removed readers.

A table maps an ID to a sequence number and some data. Two versions merge by keeping the higher row
of each ID, so no lineage is needed. A full table evicts its oldest rows.

No host may merge versions in a locked ring. There, each process writes to its own *shard*, such as
`ring/revoked/3f9c0a12`, and readers combine the shards. This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from steadlib.errors import InputError
from steadlib.messages import from_plain
from steadlib.wire import encode
from supervisor.gossip.concurrency.lineage import Counter, decode_fields
from supervisor.gossip.messages import SIGNATURE_SIZE, Record
from supervisor.gossip.records.digest import hash16
from supervisor.gossip.records.records import Records

Table = dict[bytes, tuple[Counter, bytes]]

REVOKED_KEY: Final = "ring/revoked"
DELETIONS_KEY: Final = "ring/deletions"
REMOVED_READERS: Final = "removed-readers"  # The last segment of a group's key.
# The number of rows that fit in each table, by the last segment of its key.
CAPACITIES: Final = {"revoked": 3000, "deletions": 128, REMOVED_READERS: 1000}


def is_table(key: str) -> bool:
    return key in (REVOKED_KEY, DELETIONS_KEY) or key.split("/")[2:] == [REMOVED_READERS]


def read_rows(records: Records, key: str) -> Table:
    """Return the rows of a table and all of its shards."""
    return _unite(read_table(records.get(name)) for name in (key, *records.keys(f"{key}/")))


def read_table(record: Record | None) -> Table:
    """Return a table's rows. A missing or invalid table has none."""
    fields = decode_fields(record.body) if record is not None else None
    try:
        return from_plain(fields.get("rows"), Table, thing="table") if fields else {}
    except InputError:
        return {}


def encode_table(key: str, *tables: Table) -> bytes:
    """Merge tables and encode the result. The same rows always give the same bytes."""
    rows = _unite(tables)
    newest_first = sorted(rows.items(), key=lambda item: (item[1][0], item[0]), reverse=True)
    return encode({"rows": dict(newest_first[: CAPACITIES[key.rpartition("/")[2]]])})


def _unite(tables: Iterable[Table]) -> Table:
    rows: Table = {}
    for table in tables:
        for row_id, row in table.items():
            rows[row_id] = max(row, rows.get(row_id, row))
    return rows


def add_rows(records: Records, key: str, rows: Mapping[bytes, bytes]) -> tuple[str, bytes]:
    """Return the key and the new body of the document in which this process adds rows."""
    table = read_rows(records, key)
    sequence = 1 + max((number for number, _ in table.values()), default=0)
    own_key = key
    if records.is_locked:
        own_key = f"{key}/{records.writer_id.hex()[:8]}"
        table = read_table(records.get(own_key))
    added = {row_id: (sequence, data) for row_id, data in rows.items()}
    return own_key, encode_table(key, table, added)


def identify_revocation(key: str, element_id: object) -> bytes:
    """Return the row ID that revokes an element of the set `key`."""
    return hash16(encode([key, element_id]))[:8]


def build_revocations(key: str, element_ids: Iterable[object]) -> dict[bytes, bytes]:
    return {identify_revocation(key, element_id): b"" for element_id in element_ids}


def identify_deletion(tombstone: Record) -> bytes:
    return hash16(tombstone.signature[:SIGNATURE_SIZE])[:8]
