"""Read stored versions of documents together with their lineage."""

from __future__ import annotations

from supervisor.gossip.concurrency import tables
from supervisor.gossip.concurrency.lineage import (
    Version,
    decode_fields,
    parse_lineage,
    parse_version,
)
from supervisor.gossip.messages import Record
from supervisor.gossip.records.records import Records


def read_version(records: Records, record: Record) -> Version:
    """Decode a record, and look up its lineage if it is a deletion."""
    if record.body is not None:
        return parse_version(record)
    deletions = tables.read_rows(records, tables.DELETIONS_KEY)
    _, data = deletions.get(tables.identify_deletion(record), (0, None))
    return Version(record, None, parse_lineage(decode_fields(data)))


def read_current(records: Records, key: str) -> Version | None:
    record = records.get(key)
    return None if record is None else read_version(records, record)
