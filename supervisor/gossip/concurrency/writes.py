"""Add a lineage to the documents that this host writes."""

from __future__ import annotations

import re
from collections.abc import Iterable
from itertools import count
from typing import Final

from msgspec.structs import replace

from steadlib.errors import LimitError
from steadlib.messages import to_plain
from steadlib.wire import encode
from supervisor.gossip.concurrency import sets, tables
from supervisor.gossip.concurrency.conflicts import list_conflicts
from supervisor.gossip.concurrency.lineage import (
    FIELD,
    SLOT_SIZE,
    Lineage,
    combine,
    decode_fields,
    encode_body,
)
from supervisor.gossip.concurrency.versions import read_current, read_version
from supervisor.gossip.keys.identity import MemberKey
from supervisor.gossip.messages import Record
from supervisor.gossip.record_types import classify_key
from supervisor.gossip.records.digest import hash16
from supervisor.gossip.records.records import Records, content_hash

# The documents other than sets that operators change. Only hosts write the remaining ones.
VALUE_KEYS: Final = re.compile(
    r"ring/(join-rules|fleet|freeze|restore|next/.+|project/.+)"
    r"|group/[^/]+/(config|change|freeze|lease|electorate|secret-rules|certificates"
    r"|(file|secret|certificate)/.+)"
)
PARENT_SIZE: Final = 8


def has_lineage(key: str) -> bool:
    return key in sets.ELEMENT_FIELDS or VALUE_KEYS.fullmatch(key) is not None


def get_body_limit(key: str) -> int:
    place = classify_key(key)
    assert place is not None
    return place.record_type.body_max


def draft_write(
    records: Records,
    author: MemberKey,
    key: str,
    body: bytes | None,
    *,
    expect: int | None,
    revision: int | None = None,
    requested: bool = False,
) -> list[Record]:
    """Return the records to store for a write, in order. The last one is the document.

    `requested` means that an operator asked for the change, so that it must not be lost silently.
    That is assumed for a set unless the ring is locked. Raise the errors of
    `Records.draft_document`.
    """
    plain = records.draft_document(key, body, expect=expect, author=author, revision=revision)
    fields = decode_fields(body)
    if not has_lineage(key) or (fields is None and body is not None):
        return [plain]
    parent = read_current(records, key)
    lineage = parent.inherited_lineage if parent is not None else Lineage()
    conflicts = list_conflicts(records, key)
    resolved = [conflict.lineage for conflict in conflicts if conflict.is_resolved]
    displaced = [conflict.lineage for conflict in conflicts if not conflict.is_resolved]
    displaced += [
        read_version(records, record).lineage
        for record, _ in records.undecided
        if record.key == key
    ]
    slot = _choose_slot(records.writer_id, combine(lineage, *resolved), displaced)
    stamp = (slot, plain.version.major)
    if requested or (key in sets.ELEMENT_FIELDS and not records.is_locked):
        lineage = combine(lineage, *resolved, Lineage(dict([stamp])))
    if fields is None:
        return [*_draft_deletion_row(records, author, plain, lineage), plain]
    fields.pop(FIELD, None)  # A body from a backup has the lineage of another ring.
    if key in sets.ELEMENT_FIELDS:
        lineage = replace(lineage, stamps=sets.stamp_entries(key, fields, parent, stamp))
    elif parent is not None:
        lineage = replace(lineage, parent=content_hash(parent.record)[:PARENT_SIZE])
    body = encode_body(fields, lineage, get_body_limit(key))
    return [records.draft_document(key, body, expect=expect, author=author, revision=revision)]


def _choose_slot(writer_id: bytes, lineage: Lineage, displaced: Iterable[Lineage]) -> bytes:
    """Return the writer's first slot that has no displaced write, which it would seem to cover."""
    blocked = {
        slot
        for other in displaced
        for slot, revision in other.seen.items()
        if revision > lineage.seen.get(slot, 0)
    }
    slots = (hash16(writer_id, str(number).encode())[:SLOT_SIZE] for number in count())
    return next(slot for slot in slots if slot not in blocked)


def _draft_deletion_row(
    records: Records, author: MemberKey, tombstone: Record, lineage: Lineage
) -> list[Record]:
    row = {tables.identify_deletion(tombstone): encode(to_plain(lineage))}
    try:
        own_key, body = tables.add_rows(records, tables.DELETIONS_KEY, row)
        return [records.draft_document(own_key, body, expect=None, author=author)]
    except LimitError:  # A full ring must still accept deletions.
        return []
