"""Conflict records, which preserve a write that lost to a concurrent one.

A conflict record has up to three revisions. The first contains the displaced version. The second
says that the conflict is resolved, and keeps only the lineage, which the document's next write
takes over. The third is the tombstone that follows once the document includes that lineage.
"""

from __future__ import annotations

from enum import IntEnum
from functools import lru_cache
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.errors import InputError
from steadlib.messages import from_plain, to_plain
from steadlib.wire import encode
from supervisor.gossip.concurrency.lineage import Counter, Lineage, Version, decode_fields
from supervisor.gossip.concurrency.versions import read_current
from supervisor.gossip.messages import Record, RecordVersion
from supervisor.gossip.record_types import classify_key
from supervisor.gossip.records.digest import hash16
from supervisor.gossip.records.records import Records

ID_BYTES: Final = 8


class Stage(IntEnum):
    """The revision of a conflict record."""

    OPEN = 1
    RESOLVED = 2
    CLOSED = 3


class Conflict(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A displaced version of the document `key`.

    `body` is None if the version is a deletion or was not kept. For a set, `field` names the only
    part that was lost.
    """

    key: str
    lineage: Lineage
    revision: Counter = 0
    author: bytes = b""
    signature: bytes = b""
    body: bytes | None = None
    is_deletion: bool = False
    field: str = ""
    is_resolved: bool = False

    @property
    def id(self) -> str:
        writes = encode(sorted(self.lineage.seen.items()))
        return hash16(self.key.encode(), writes)[:ID_BYTES].hex()

    @property
    def group(self) -> str:
        """The service group of the document, or "" if the document concerns the whole ring."""
        scope, _, rest = self.key.partition("/")
        return rest.partition("/")[0] if scope == "group" else ""

    @property
    def record_key(self) -> str:
        return (
            f"group/{self.group}/conflict/{self.id}" if self.group else f"ring/conflict/{self.id}"
        )

    @property
    def displaced(self) -> Record:
        version = RecordVersion(self.revision, 0)
        return Record(self.key, version, self.author, self.signature, self.body)

    def encode_body(self) -> bytes:
        """Encode the conflict, without the displaced content if that does not fit."""
        place = classify_key(self.record_key)
        assert place is not None
        body = encode(to_plain(self))
        fits = len(body) <= place.record_type.body_max
        return body if fits else encode(to_plain(replace(self, body=None)))

    def encode_resolution(self) -> bytes:
        return Conflict(key=self.key, lineage=self.lineage, is_resolved=True).encode_body()


def preserve(version: Version) -> Conflict:
    record = version.record
    return Conflict(
        key=record.key,
        lineage=Lineage(version.lineage.seen),
        revision=version.revision,
        author=record.author,
        signature=record.signature,
        body=record.body,
        is_deletion=record.body is None,
    )


def is_outdated(records: Records, conflict: Conflict) -> bool:
    """Return whether a later request has seen the displaced write.

    It is not enough that the displaced version is current here. It may still lose, and a deleted
    conflict cannot be opened again.
    """
    current = read_current(records, conflict.key)
    lineage = current.lineage if current is not None else Lineage()
    # A full vector never takes over the stamps of an old conflict that has been resolved late.
    has_seen = lineage.covers if conflict.is_resolved else lineage.includes
    return has_seen(conflict.lineage) and not conflict.lineage.includes(lineage)


def list_conflicts(records: Records, key: str | None = None) -> list[Conflict]:
    """Return the stored conflicts of one or all documents, including the resolved ones."""
    conflicts = map(parse_conflict, records.list_conflict_records())
    return [conflict for conflict in conflicts if conflict and key in (None, conflict.key)]


def list_open_conflicts(records: Records) -> list[Conflict]:
    """Return the unresolved conflicts whose write no other version has seen."""
    conflicts = list_conflicts(records)

    def is_open(conflict: Conflict) -> bool:
        others = [c.lineage for c in conflicts if c.key == conflict.key and c is not conflict]
        if (current := read_current(records, conflict.key)) is not None:
            others.append(current.lineage)
        return not any(lineage.includes(conflict.lineage) for lineage in others)

    return [conflict for conflict in conflicts if not conflict.is_resolved and is_open(conflict)]


@lru_cache(maxsize=64)
def parse_conflict(record: Record) -> Conflict | None:
    try:
        conflict = from_plain(decode_fields(record.body), Conflict, thing=record.key)
    except InputError:
        return None
    is_valid = classify_key(conflict.key) is not None and conflict.record_key == record.key
    return conflict if is_valid else None
