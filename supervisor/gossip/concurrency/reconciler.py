"""Derive the records that keep a displaced version from being lost.

The result depends only on the stored records, and is signed with a key that every host has. All
hosts that hold the same versions therefore derive the same record.

A locked ring accepts no merged version, because no operator has approved it. There, every displaced
request becomes a conflict.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from steadlib.errors import InputError
from steadlib.wire import decode_map, encode
from supervisor.gossip.concurrency import sets, tables
from supervisor.gossip.concurrency.conflicts import (
    Conflict,
    Stage,
    is_outdated,
    list_conflicts,
    preserve,
)
from supervisor.gossip.concurrency.lineage import (
    SLOT_SIZE,
    Fields,
    Lineage,
    Version,
    combine,
    encode_body,
)
from supervisor.gossip.concurrency.versions import read_current, read_version
from supervisor.gossip.concurrency.writes import get_body_limit, has_lineage
from supervisor.gossip.keys import expulsion, key_rotation
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.messages import Record, RecordVersion
from supervisor.gossip.records.digest import hash16
from supervisor.gossip.records.records import Records

DERIVED_AUTHOR: Final = MemberKey(b"stead derived record".ljust(32))  # This key is not a secret.
# In these documents, a request is simply repeated if it loses to what a host wrote on its own.
REPEATABLE_KEYS: Final = re.compile(
    r"ring/(freeze|restore)|group/[^/]+/(freeze|certificates|(file|certificate)/.+)"
    r"|group/[^/]+/secret/(?!certificate[.-]).+"  # Hosts give new values only to certificates.
)


class Reconciler:
    """The component that examines the versions that `Records` has displaced."""

    def __init__(self, records: Records) -> None:
        self._records = records

    def derive(self, changed_key: str = "") -> Iterator[Record]:
        """Yield the records that follow from a changed document, or from all loaded documents.

        The caller must merge each record before it asks for the next one.
        """
        if changed_key.startswith(f"{tables.DELETIONS_KEY}/"):
            changed_key = tables.DELETIONS_KEY
        for record in self._records.take_displaced():
            yield from self._reconcile(record)
        if changed_key == tables.DELETIONS_KEY:
            yield from self._decide_deletions()
        for key in sets.ELEMENT_FIELDS:
            if changed_key in ("", key, tables.REVOKED_KEY) and not self._records.is_locked:
                yield from self._drop_revoked(key)
        for conflict in list_conflicts(self._records):
            if changed_key in ("", conflict.key, conflict.record_key, tables.DELETIONS_KEY):
                yield from self._close_if_outdated(conflict)

    def _decide_deletions(self) -> Iterator[Record]:
        """Compare displaced versions with the deletions whose lineage has now arrived."""
        records = self._records
        for pair in list(records.undecided):
            displaced, deletion = (read_version(records, record) for record in pair)
            if deletion.known_lineage is not None and pair in records.undecided:
                records.undecided.remove(pair)
                if not deletion.lineage.covers(displaced.lineage):
                    yield self._open(preserve(displaced))

    def _close_if_outdated(self, conflict: Conflict) -> Iterator[Record]:
        stored = self._records.get(conflict.record_key)
        if stored is None or not is_outdated(self._records, conflict):
            return
        if self._records.is_locked:  # Any member could sign the tombstone, so each host decides.
            self._records.discard(stored)
        else:
            yield self._sign(conflict.record_key, Stage.CLOSED, None)

    def _reconcile(self, record: Record) -> Iterator[Record]:
        key = record.key
        if tables.is_table(key) and (table := self._records.get(key)) is not None:
            rows = tables.read_table(table)
            body = tables.encode_table(key, rows, tables.read_table(record))
            if body != tables.encode_table(key, rows):
                yield self._sign(key, table.version.major + 1, body)
        elif has_lineage(key) and (current := read_current(self._records, key)) is not None:
            displaced = read_version(self._records, record)
            if key not in sets.ELEMENT_FIELDS or self._records.is_locked:
                yield from self._reconcile_value(displaced, current)
            elif displaced.fields is not None and current.fields is not None:
                yield from self._reconcile_set(displaced, current)

    def _reconcile_value(self, displaced: Version, current: Version) -> Iterator[Record]:
        key = displaced.record.key
        yield from self._end_wait_for_lineage(displaced.record, current)
        if current.lineage.covers(displaced.lineage):
            if current.record.body is None and current.known_lineage is None:
                self._records.undecided.append((displaced.record, current.record))
            return
        conflicts = list_conflicts(self._records, key)
        if any(conflict.lineage.includes(displaced.lineage) for conflict in conflicts):
            return
        has_other_request = current.known_lineage is None or not displaced.lineage.covers(
            current.lineage
        )
        is_repeatable = (
            REPEATABLE_KEYS.fullmatch(key)
            and not self._records.is_locked
            and current.fields is not None
            and displaced.revision > current.lineage.gap
        )
        if is_repeatable and displaced.fields is not None and not has_other_request:
            lineage = combine(displaced.lineage, current.lineage)
            yield self._replace(current, displaced.fields, lineage)
        else:
            yield self._open(preserve(displaced))

    def _end_wait_for_lineage(self, deletion: Record, current: Version) -> Iterator[Record]:
        """Preserve what a deletion has displaced, because the disk is about to drop it."""
        records = self._records
        for pair in [pair for pair in records.undecided if pair[1] == deletion]:
            records.undecided.remove(pair)
            displaced = read_version(records, pair[0])
            if not current.lineage.covers(displaced.lineage):
                yield self._open(preserve(displaced))
            elif current.record.body is None and current.known_lineage is None:
                records.undecided.append((displaced.record, current.record))

    def _reconcile_set(self, displaced: Version, current: Version) -> Iterator[Record]:
        is_concurrent = not current.lineage.covers(displaced.lineage)
        if displaced.record.key == key_rotation.DOCUMENT_KEY:
            merged = _merge_keys(displaced, current, is_concurrent=is_concurrent)
        else:
            merged = sets.merge_sets(displaced, current) if is_concurrent else None
        if merged is None:
            return
        yield self._replace(current, merged.fields, merged.lineage)
        for name, (slot, revision), version in merged.lost:
            # The merged set has seen the write, so the conflict needs a stamp of its own.
            lineage = Lineage({hash16(slot, name.encode())[:SLOT_SIZE]: revision})
            yield self._open(replace(preserve(version), lineage=lineage, field=name, body=None))

    def _drop_revoked(self, key: str) -> Iterator[Record]:
        revoked = tables.read_rows(self._records, tables.REVOKED_KEY)
        if (
            not revoked
            or (current := read_current(self._records, key)) is None
            or current.fields is None
        ):
            return
        fields = sets.drop_revoked(key, current.fields, revoked)
        if fields is not current.fields:
            yield self._replace(current, fields, current.known_lineage or current.inherited_lineage)

    def _open(self, conflict: Conflict) -> Record:
        return self._sign(conflict.record_key, Stage.OPEN, conflict.encode_body())

    def _replace(self, current: Version, fields: Fields, lineage: Lineage) -> Record:
        key = current.record.key
        body = encode_body(fields, lineage, get_body_limit(key))
        return self._sign(key, current.revision + 1, body)

    def _sign(self, key: str, revision: int, body: bytes | None) -> Record:
        version = RecordVersion(int(revision), 0)
        return sign_record(
            DERIVED_AUTHOR, ring=self._records.ring, record_key=key, version=version, body=body
        )


def _merge_keys(
    displaced: Version, current: Version, *, is_concurrent: bool
) -> sets.MergedSet | None:
    """Merge two versions of the ring keys, or return None if `current` needs no change."""
    try:
        old, new = (key_rotation.parse_document(encode(v.fields)) for v in (displaced, current))
    except InputError:
        return None
    if not is_concurrent and expulsion.knows_expulsion(new, old):
        return None
    merged = sets.merge_sets(displaced, current)
    keys = expulsion.merge_keys(old, new, primary=merged.fields.get("primary", new.primary))
    merged.fields = decode_map(key_rotation.encode_document(keys), subject="keys")
    has_same_expulsion = old.expulsion_id == new.expulsion_id
    merged.lost = [lost for lost in merged.lost if lost[0] == "primary" and has_same_expulsion]
    return merged
