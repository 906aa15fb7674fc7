"""The lineage of a document: a version vector of the requested writes that a version has seen.

A *stamp* identifies one write by a slot and a revision. A slot belongs to one process, and each
write in a slot has seen the earlier ones.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any, Final

from msgspec import Meta, Struct

from steadlib.errors import InputError
from steadlib.limits import RING_GENERATION_MAX
from steadlib.messages import from_plain, to_plain
from steadlib.wire import decode_map, encode
from supervisor.gossip.messages import Record

FIELD: Final = "lineage"  # The field of a document's body.
SLOTS_MAX: Final = 24  # A full vector takes 300 bytes, for which every type of document has room.
SLOT_SIZE: Final = 6

Counter = Annotated[int, Meta(ge=0, le=RING_GENERATION_MAX)]
Stamp = tuple[bytes, Counter]
Fields = dict[Any, Any]  # The decoded body of a document.


class Lineage(Struct, frozen=True, omit_defaults=True):
    """The writes that a version of a document has seen.

    `seen` maps each slot to its latest revision. Writes up to the revision `horizon` are assumed to
    have been seen, because nothing is known about them. Writes up to the revision `gap` may have
    been seen without being listed. `parent` is a prefix of the content hash of the version that
    this one replaced. In a set, `stamps` names the last write of each entry.
    """

    seen: dict[bytes, Counter] = {}
    horizon: Counter = 0
    gap: Counter = 0
    parent: bytes = b""
    stamps: dict[bytes, Stamp] = {}

    def has_seen(self, stamp: Stamp) -> bool:
        slot, revision = stamp
        return revision <= max(self.horizon, self.seen.get(slot, 0))

    def covers(self, other: Lineage) -> bool:
        """Return whether all writes of `other` have been seen, or are assumed to have been."""
        return all(map(self.has_seen, other.seen.items()))

    def includes(self, other: Lineage) -> bool:
        """Return whether all writes of `other` are known to have been seen.

        A full vector has evicted its oldest stamps, so it needs to list only the newer ones.
        """
        newest = max(other.seen.values(), default=0)
        evicted = min(self.horizon, newest - 1) if len(self.seen) == SLOTS_MAX else 0
        return all(
            revision <= max(evicted, self.seen.get(slot, 0))
            for slot, revision in other.seen.items()
        )


def combine(*lineages: Lineage) -> Lineage:
    """Return the lineage that has seen all given ones. The oldest slots move to the horizon."""
    seen: dict[bytes, int] = {}
    for lineage in lineages:
        for slot, revision in lineage.seen.items():
            seen[slot] = max(revision, seen.get(slot, 0))
    newest_first = sorted(seen.items(), key=lambda stamp: (stamp[1], stamp[0]), reverse=True)
    horizons = [lineage.horizon for lineage in lineages]
    horizons += [revision for _, revision in newest_first[SLOTS_MAX:]]
    gap = max(lineage.gap for lineage in lineages)
    return Lineage(dict(newest_first[:SLOTS_MAX]), max(horizons), gap)


class Version(Struct, frozen=True):
    """A decoded version of a document.

    `fields` is None for a deletion or an invalid body, and never contains the lineage.
    `known_lineage` is None if an older version of Stead wrote the record, or if the record is a
    deletion whose lineage has not arrived.
    """

    record: Record
    fields: Fields | None
    known_lineage: Lineage | None

    @property
    def revision(self) -> int:
        return self.record.version.major

    @property
    def lineage(self) -> Lineage:
        return self.known_lineage or Lineage(horizon=self.revision - 1)

    @property
    def inherited_lineage(self) -> Lineage:
        """The lineage of a successor that contains no new request."""
        if self.known_lineage is not None:
            return combine(self.known_lineage)
        # A deletion's lineage may only be late, so a horizon could hide a concurrent write.
        is_deletion = self.record.body is None
        return Lineage(gap=self.revision) if is_deletion else Lineage(horizon=self.revision)


def parse_version(record: Record) -> Version:
    fields = decode_fields(record.body)
    return Version(record, fields, parse_lineage(fields.pop(FIELD, None)) if fields else None)


def decode_fields(body: bytes | None) -> Fields | None:
    try:
        return None if body is None else decode_map(body, subject="document")
    except InputError:
        return None


def parse_lineage(value: object) -> Lineage | None:
    try:
        return None if value is None else from_plain(value, Lineage, thing=FIELD)
    except InputError:
        return None


def encode_body(fields: Mapping[Any, Any], lineage: Lineage, limit: int) -> bytes:
    """Encode a document with as much of its lineage as fits in `limit` bytes."""
    for candidate in (lineage, combine(lineage)):
        if len(body := encode({**fields, FIELD: to_plain(candidate)})) <= limit:
            return body
    return encode({name: value for name, value in fields.items() if name != FIELD})
