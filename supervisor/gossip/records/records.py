"""The in-memory store of replicated facts and documents, and the rule for merging them.

A fact describes one ring member and can be written only by that member. A document can be written
by any member. A tombstone is a record without a body, which marks its key as withdrawn. Every
record has a version, which is a pair of numbers. A document's revision is the first of the two, and
it increases with every write.

For each key, the store retains the highest `RecordType.versions_kept` versions, ordered by
(version, content hash). Nothing older than a tombstone is retained, so withdrawing a document
discards its history. A member can publish a special fact named `floor`, and its other facts are
dropped if their version is below the floor's. As a result, the state depends only on the set of
records received, not on their order or on duplicates. Members that have seen the same records hold
the same state, and a key never reverts to an older version.

A record is accepted only if its key has a type in record_types.py, its author may write that key
and has signed the record, and the member to which it is bound is known. In a locked ring, the guard
must also accept each document. Other records are rejected and counted by reason. A received record
never raises an exception.

The floor exists because withdrawn facts must be remembered, or an outdated peer would reintroduce
them. A member with many tombstones republishes its live facts and then publishes a floor below
them, which replaces all of its tombstones (see fact_tombstones.py).

Two limits do depend on the order of arrival, and they stop a single member from filling or wedging
the ring. One is the set of quotas in steadlib/limits.py. The other is that the revision of a known
document may advance by at most RING_REVISION_STEP at a time. Members that follow the protocol never
reach either limit.

This module does not interpret record bodies. See membership/broadcast_queue.py and push_pull.py for
replication, disk_store.py for persistence, and concurrency/ for what happens to a write that loses.
"""

from __future__ import annotations

import secrets
from collections import Counter, deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from enum import StrEnum
from typing import Final, NamedTuple, Protocol

from msgspec import Struct, field

from steadlib.errors import ConflictError, FormatError, LimitError
from steadlib.limits import (
    KIB,
    RING_DOCUMENTS_BYTES,
    RING_FACT_KEYS,
    RING_FACTS,
    RING_FACTS_BYTES,
    RING_GENERATION_MAX,
    RING_PROOF_MAX,
    RING_REVISION_STEP,
)
from supervisor.gossip.change_log import ChangeLog
from supervisor.gossip.keys.identity import (
    MemberKey,
    Verify,
    member_id,
    sign_record,
    verify,
    verify_record,
)
from supervisor.gossip.messages import SIGNATURE_SIZE, MemberId, Record, RecordVersion
from supervisor.gossip.record_types import (
    CONFLICT,
    DEPARTED_KEY_PREFIX,
    FLOOR,
    FUTURE_TYPE,
    RecordPlace,
    RecordType,
    classify_key,
    fact_prefix,
)
from supervisor.gossip.records.digest import SetDigest, bucket_of, hash16

# The quota for one member's facts. It fits 300 facts of typical size and prevents one member from
# using up the ring-wide quota.
RING_MEMBER_BYTES: Final = 512 * KIB
RING_DOCUMENTS: Final = 2000  # The maximum number of live documents in a ring.
# The maximum number of document keys, including tombstones. A tombstone takes about 250 bytes and
# must be kept so that lagging members cannot reintroduce the document.
RING_DOCUMENT_KEYS: Final = 8000
# The bytes charged per record in addition to its key and body, so that a flood of empty records
# also counts against the quota.
RING_RECORD_OVERHEAD: Final = 256
# A stored deletion may have no lineage at all, so the wait for one must be limited.
UNDECIDED_MAX: Final = 32
NO_REVISION = 0  # The revision of a document that has never been written.


class Refusal(StrEnum):
    """The reason why a record was rejected. Outdated and duplicate records are just ignored."""

    SHAPE = "shape"  # A field has the wrong type, due to a fault in the codec or the author.
    KEY = "key"  # The key matches no record type.
    VERSION = "version"  # The version is out of range for the record type.
    SIZE = "size"  # The body is too large.
    AUTHOR = "author"  # The author may not write this key.
    UNKNOWN = "unknown"  # The record is bound to an unknown member.
    STEP = "step"  # The revision is too far ahead of the current one.
    FULL = "full"  # A quota would be exceeded.
    SIGNATURE = "signature"
    UNAPPROVED = "unapproved"  # The ring is locked, and no operator has permitted the write.


class RingLockPort(Protocol):
    """The component that decides which documents a locked ring accepts (see ring/lock/)."""

    @property
    def is_locked(self) -> bool: ...
    def admit(self, record: Record, /) -> bool: ...
    def may_run(self, public_key: bytes, group: str, /) -> bool: ...
    def list_outranked(self, versions: Sequence[Record], /) -> list[Record]: ...


class RecordEntry(NamedTuple):
    """The summary of a record version that members compare during a sync."""

    key_hash: bytes  # The 16-byte hash of the key.
    version: RecordVersion
    digest: bytes  # The 16-byte content hash of the record.


class StoredVersion(NamedTuple):
    """A stored version of a record. Instances are ordered by (version, digest)."""

    version: RecordVersion
    digest: bytes
    record: Record


class RecordSlot(Struct):
    """The stored versions of one key. `versions` is sorted highest first and is never empty."""

    key_info: RecordPlace
    key_hash: bytes
    versions: tuple[StoredVersion, ...]

    @property
    def is_live(self) -> bool:
        """Whether the current version has a body, as opposed to being a tombstone."""
        return self.versions[0].record.body is not None


class QuotaUsage(Struct):
    """The quota usage of a set of slots, measured in live keys, total keys and bytes."""

    live_keys: int = 0
    total_keys: int = 0
    size: int = 0

    def plus(self, slot: RecordSlot | None, sign: int = 1) -> QuotaUsage:
        """Return this usage with the slot's usage added, or subtracted if `sign` is -1."""
        if slot is None:
            return self
        size = sum(quota_size(entry.record) for entry in slot.versions)
        return QuotaUsage(
            self.live_keys + sign * slot.is_live, self.total_keys + sign, self.size + sign * size
        )

    def replacing(self, old: RecordSlot | None, new: RecordSlot | None) -> QuotaUsage:
        """Return the usage after one slot has replaced another."""
        return self.plus(old, sign=-1).plus(new)

    def is_within_quota(self, before: QuotaUsage, quota: QuotaUsage) -> bool:
        """Return whether each value is within its quota or has not grown since `before`."""
        return all(
            current <= max(previous, cap)
            for current, previous, cap in zip(
                self.as_tuple(), before.as_tuple(), quota.as_tuple(), strict=True
            )
        )

    def as_tuple(self) -> tuple[int, int, int]:
        return self.live_keys, self.total_keys, self.size


# The extra live key is for the floor record.
MEMBER_QUOTA = QuotaUsage(RING_FACTS + 1, RING_FACT_KEYS, RING_MEMBER_BYTES)
DOCUMENT_QUOTA = QuotaUsage(RING_DOCUMENTS, RING_DOCUMENT_KEYS, RING_DOCUMENTS_BYTES)


class _MemberRecords(Struct):
    """The keys and quota usage of the records that are bound to one member."""

    keys: dict[str, None] = field(default_factory=dict)  # An ordered set.
    fact_usage: QuotaUsage = field(default_factory=QuotaUsage)


def content_hash(record: Record) -> bytes:
    """Return a 16-byte hash of the whole record.

    The hash includes the signature, because an author could produce several signatures for one body
    and all members must store the same one. The signature also distinguishes a tombstone from an
    empty body.
    """
    version = record.version.major.to_bytes(8, "big") + record.version.minor.to_bytes(8, "big")
    return hash16(record.key.encode(), version, record.author, record.signature, record.body or b"")


def quota_size(record: Record) -> int:
    """Return the number of bytes that a record counts against quotas."""
    return RING_RECORD_OVERHEAD + len(record.key) + len(record.body or b"") + len(record.proof)


def merge_versions(
    candidates: Iterable[StoredVersion], versions_kept: int
) -> tuple[StoredVersion, ...]:
    """Return the `versions_kept` highest versions of a key, stopping after the first tombstone."""
    highest_first = sorted(
        set(candidates), key=lambda entry: (entry.version, entry.digest), reverse=True
    )
    retained: list[StoredVersion] = []
    for candidate in highest_first[:versions_kept]:
        retained.append(candidate)
        if candidate.record.body is None:
            break
    return tuple(retained)


class Records:
    """The local replica of the ring's records.

    `ring` is the 8-byte ring ID. `is_known_member` is a callback, set by the owner of the member
    table, that returns whether a member is known. It keeps out the facts of unknown and removed
    members.
    """

    def __init__(
        self,
        ring: bytes,
        verify: Verify = verify,
        *,
        is_known_member: Callable[[MemberId], bool] = lambda _: True,
    ) -> None:
        self.ring = ring
        # This identifies the writes of one process. A member's ID would not do, because a host
        # that is restored from a disk image has not seen all of its own writes.
        self.writer_id = secrets.token_bytes(8)
        self.is_known_member = is_known_member
        # A callback that returns the generation in which a member joined or recovered. It is set
        # together with `is_known_member`.
        self.get_joined_generation: Callable[[MemberId], int] = lambda _: 0
        self.refusal_counts: Counter[str] = Counter()  # Rejection counts by `Refusal` value.
        self.changes = ChangeLog[str]()  # The keys whose stored versions have changed.
        self._verify = verify
        self._guard: RingLockPort | None = None
        self._discarded: list[Record] = []
        self._slots: dict[str, RecordSlot] = {}
        # The same slots by bucket number (see digest.py) and key hash.
        self._buckets: dict[int, dict[bytes, RecordSlot]] = {}
        self._member_records: dict[MemberId, _MemberRecords] = {}
        self._document_key_set: dict[str, None] = {}  # The keys that are not bound to a member.
        self._ring_key_set: dict[str, None] = {}  # Those of them that belong to no group.
        self._conflict_keys: set[str] = set()  # The keys of the live conflict records.
        self._displaced: list[Record] = []  # The documents that are no longer current.
        # Pairs of a displaced document and the deletion whose lineage has not arrived.
        self.undecided: deque[tuple[Record, Record]] = deque(maxlen=UNDECIDED_MAX)
        self._document_usage = QuotaUsage()
        self._facts_size = 0
        self._set_digest = SetDigest()

    def __len__(self) -> int:
        """Return the number of keys, including withdrawn ones."""
        return len(self._slots)

    @property
    def facts_size(self) -> int:
        """The size in bytes of all members' facts, as counted against the quota."""
        return self._facts_size

    @property
    def is_locked(self) -> bool:
        return self._guard is not None and self._guard.is_locked

    def may_run(self, public_key: bytes, group: str) -> bool:
        """Return whether a member's facts about a group count (see groups/fact_view.py)."""
        return self._guard is None or self._guard.may_run(public_key, group)

    def set_guard(self, guard: RingLockPort) -> None:
        self._guard = guard

    # --- Queries

    def get(self, key: str) -> Record | None:
        """Return the current record for a key, if any. A withdrawn record has a body of None."""
        slot = self._slots.get(key)
        return None if slot is None else slot.versions[0].record

    def is_stale(self, fact: Record, member: MemberId) -> bool:
        """Return whether a fact predates the member's last outage.

        Such a fact is stale because the host may have lost power and may not be running the
        services yet. Replacing the supervisor while its services keep running is not an outage, so
        the old supervisor's facts remain valid until the new one publishes its own.
        """
        return fact.version.major < self.get_joined_generation(member)

    def history(self, key: str) -> list[Record]:
        """Return all stored versions of a key, newest first."""
        slot = self._slots.get(key)
        return [] if slot is None else [entry.record for entry in slot.versions]

    def keys(self, prefix: str) -> list[str]:
        """Return the sorted keys that start with `prefix` and have not been withdrawn."""
        # Search the smallest index that contains every key with this prefix.
        member = _parse_member_prefix(prefix)
        # Departure documents are bound to a member, so they are not in `_document_key_set`.
        may_match_departures = prefix.startswith(
            DEPARTED_KEY_PREFIX
        ) or DEPARTED_KEY_PREFIX.startswith(prefix)
        only_documents = prefix.startswith(("group/", "ring/")) and not may_match_departures
        candidates: Iterable[str] = self._document_key_set if only_documents else self._slots
        if only_documents and prefix.startswith("ring/"):
            candidates = self._ring_key_set
        if member is not None:
            candidates = self._member_records[member].keys if member in self._member_records else ()
        return sorted(
            key for key in candidates if key.startswith(prefix) and self._slots[key].is_live
        )

    def document_keys(self, prefix: str) -> list[str]:
        """Return the keys of the documents that begin with a prefix, including deleted ones."""
        return sorted(key for key in self._document_key_set if key.startswith(prefix))

    def list_conflict_records(self) -> list[Record]:
        return [self._slots[key].versions[0].record for key in sorted(self._conflict_keys)]

    def find_members_with_fact(self, fact: str) -> set[MemberId]:
        """Return the members that have a live fact with this name."""
        return {
            member
            for member in self._member_records
            if (slot := self._slots.get(fact_prefix(member) + fact)) is not None and slot.is_live
        }

    def facts_of(self, member: MemberId, *, include_withdrawn: bool = False) -> list[Record]:
        """Return a member's live facts, sorted by key.

        If `include_withdrawn` is true, also include the tombstones and the floor record.
        """
        member_records = self._member_records.get(member)
        slots = (
            []
            if member_records is None
            else [self._slots[key] for key in sorted(member_records.keys)]
        )
        fact_slots = [slot for slot in slots if slot.key_info.record_type.is_fact]
        return [
            slot.versions[0].record
            for slot in fact_slots
            if include_withdrawn or (slot.is_live and slot.key_info.record_type.name != FLOOR)
        ]

    def iter_all(self) -> Iterator[Record]:
        """Yield all records, including old versions and tombstones.

        The versions of a key are yielded oldest first, so that merging them in this order loses
        nothing.
        """
        for slot in self._slots.values():
            for entry in reversed(slot.versions):
                yield entry.record

    # --- Merging

    def merge(self, record: Record) -> bool:
        """Merge a record and return True if it was accepted as new.

        Rejected records are counted. Merging a floor record drops the facts below it.
        """
        if not _has_valid_types(record):
            return self._refuse(Refusal.SHAPE)
        slot = self._slots.get(record.key)
        if slot is not None and any(entry.record == record for entry in slot.versions):
            return False  # The record is a duplicate.
        key_info = slot.key_info if slot is not None else classify_key(record.key)
        if key_info is None:
            return self._refuse(Refusal.KEY)
        if (refusal := self._find_refusal(record, key_info)) is not None:
            return self._refuse(refusal)
        if key_info.record_type.is_fact and self._is_below_floor(record, key_info):
            return False
        return self._add_version(record, key_info, slot)

    def _add_version(self, record: Record, key_info: RecordPlace, slot: RecordSlot | None) -> bool:
        new_entry = StoredVersion(record.version, content_hash(record), record)
        previous = slot.versions if slot is not None else ()
        candidates = (new_entry, *previous)
        outranked = self._list_outranked(candidates) if key_info.member is None else ()
        if outranked:
            candidates = tuple(entry for entry in candidates if entry.record not in outranked)
        retained = merge_versions(candidates, key_info.record_type.versions_kept)
        if new_entry not in retained:
            return False  # The record is older than all retained versions.
        if not key_info.record_type.is_fact and record.version.major > _get_max_next(previous):
            return self._refuse(Refusal.STEP)
        key_hash = slot.key_hash if slot is not None else hash16(record.key.encode())
        new_slot = RecordSlot(key_info, key_hash, retained)
        if not self._fits_quota(slot, new_slot):
            return self._refuse(Refusal.FULL)
        # Verify the signatures last because that is the most expensive check.
        if (refusal := self._check_signatures(record, key_info)) is not None:
            return self._refuse(refusal)
        self._replace_slot(record.key, slot, new_slot)
        if key_info.member is None:
            self._discarded += outranked
            self._track_document(new_slot, previous)
        elif key_info.record_type.name == FLOOR:
            self._raise_floor(key_info, record.version)
        return True

    def is_superseded(self, record: Record) -> bool:
        """Return whether a higher version of the record's key is stored."""
        slot = self._slots.get(record.key)
        return slot is not None and slot.versions[0][:2] > (record.version, content_hash(record))

    def add_displaced(self, record: Record) -> None:
        """Treat a document that was superseded on arrival as if it had been current."""
        self._displaced.append(record)

    def take_displaced(self) -> list[Record]:
        """Return the documents that have been replaced since the last call."""
        displaced, self._displaced = self._displaced, []
        return displaced

    def discard(self, record: Record) -> None:
        """Forget one version of a document, which the guard no longer accepts."""
        slot = self._slots[record.key]
        remaining = tuple(entry for entry in slot.versions if entry.record != record)
        new_slot = RecordSlot(slot.key_info, slot.key_hash, remaining) if remaining else None
        self._replace_slot(record.key, slot, new_slot)
        self._conflict_keys.discard(record.key)
        self._discarded.append(record)

    def take_discarded(self) -> list[Record]:
        """Return the documents that have been discarded since the last call."""
        discarded, self._discarded = self._discarded, []
        return discarded

    def _track_document(self, slot: RecordSlot, previous: tuple[StoredVersion, ...]) -> None:
        key = slot.versions[0].record.key
        if slot.key_info.record_type.name == CONFLICT:
            self._conflict_keys.discard(key)
            if slot.is_live:
                self._conflict_keys.add(key)
        elif previous and previous[0] != slot.versions[0]:
            self._displaced.append(previous[0].record)

    def drop_member(self, member: MemberId) -> None:
        """Remove all records that are bound to a member."""
        member_records = self._member_records.get(member)
        if member_records is None:
            return
        for key in list(member_records.keys):
            self._remove(key)

    def _find_refusal(self, record: Record, key_info: RecordPlace) -> Refusal | None:
        """Return the reason to reject a record, or None. The signature is not checked."""
        record_type = key_info.record_type
        if not _is_valid_version(record.version, record_type):
            return Refusal.VERSION
        proof_max = 0 if record_type.is_fact else RING_PROOF_MAX
        if len(record.body or b"") > record_type.body_max:
            return Refusal.SIZE
        if len(record.signature) > SIGNATURE_SIZE + proof_max:
            return Refusal.SIZE
        if record_type.is_fact and member_id(record.author) != key_info.member:
            return Refusal.AUTHOR
        if key_info.member is not None and not self.is_known_member(key_info.member):
            return Refusal.UNKNOWN
        return None

    def _list_outranked(self, candidates: Iterable[StoredVersion]) -> Sequence[Record]:
        if self._guard is None or not self._guard.is_locked:
            return ()
        highest_first = sorted(candidates, key=lambda entry: entry[:2], reverse=True)
        return self._guard.list_outranked([entry.record for entry in highest_first])

    def _check_signatures(self, record: Record, key_info: RecordPlace) -> Refusal | None:
        if not verify_record(record, self.ring, self._verify):
            return Refusal.SIGNATURE
        if key_info.record_type.is_fact or self._guard is None or self._guard.admit(record):
            return None
        return Refusal.UNAPPROVED

    def _is_below_floor(self, record: Record, key_info: RecordPlace) -> bool:
        assert key_info.member is not None
        floor = self.get(fact_prefix(key_info.member) + FLOOR)
        return (
            floor is not None
            and key_info.record_type.name != FLOOR
            and record.version < floor.version
        )

    def _raise_floor(self, key_info: RecordPlace, floor: RecordVersion) -> None:
        assert key_info.member is not None
        for record in self.facts_of(key_info.member, include_withdrawn=True):
            if record.version < floor and not record.key.endswith(f"/{FLOOR}"):
                self._remove(record.key)

    def _refuse(self, reason: Refusal) -> bool:
        self.refusal_counts[reason] += 1
        return False

    # --- Quotas

    def _fits_quota(self, old: RecordSlot | None, new: RecordSlot) -> bool:
        if new.key_info.record_type.is_fact:
            assert new.key_info.member is not None
            before = self._member_records.get(new.key_info.member, _MemberRecords()).fact_usage
            after = before.replacing(old, new)
            growth = after.size - before.size
            return after.is_within_quota(before, MEMBER_QUOTA) and (
                growth <= 0 or self._facts_size + growth <= RING_FACTS_BYTES
            )
        if new.key_info.member is not None:
            return True  # There is at most one such small document per known member.
        after = self._document_usage.replacing(old, new)
        return after.is_within_quota(self._document_usage, DOCUMENT_QUOTA)

    def _replace_slot(self, key: str, old: RecordSlot | None, new: RecordSlot | None) -> None:
        """Replace or remove a slot, and update the buckets, digests and quota usage.

        All changes go through this method so that these structures stay consistent.
        """
        slot = new or old
        assert slot is not None
        self.changes.record(key)
        bucket = bucket_of(slot.key_hash)
        if old is not None:
            for removed in old.versions:
                self._set_digest.remove(bucket, removed.digest)
        if new is not None:
            for added in new.versions:
                self._set_digest.add(bucket, added.digest)
        self._update_quota_usage(slot.key_info, old, new)
        member = slot.key_info.member
        index = self._document_key_set if member is None else self._member_records[member].keys
        if new is None:
            del self._slots[key], self._buckets[bucket][slot.key_hash], index[key]
            self._ring_key_set.pop(key, None)
        else:
            self._slots[key] = self._buckets.setdefault(bucket, {})[slot.key_hash] = new
            index[key] = None
            if member is None and key.startswith("ring/"):
                self._ring_key_set[key] = None
        if member is not None and not index:
            del self._member_records[member]

    def _update_quota_usage(
        self, key_info: RecordPlace, old: RecordSlot | None, new: RecordSlot | None
    ) -> None:
        """Account for a replaced slot, creating the entry in `_member_records` if necessary."""
        if key_info.member is None:
            self._document_usage = self._document_usage.replacing(old, new)
            return
        member_records = self._member_records.setdefault(key_info.member, _MemberRecords())
        if key_info.record_type.is_fact:
            previous_size = member_records.fact_usage.size
            member_records.fact_usage = member_records.fact_usage.replacing(old, new)
            self._facts_size += member_records.fact_usage.size - previous_size

    def _remove(self, key: str) -> None:
        self._replace_slot(key, self._slots[key], None)

    # --- Writing documents

    def draft_document(
        self,
        key: str,
        body: bytes | None,
        *,
        expect: int | None,
        author: MemberKey,
        revision: int | None = None,
    ) -> Record:
        """Sign and return the next revision of a document without storing it.

        A `body` of None withdraws the document and its history.

        Raise ConflictError if `expect` is given and differs from the current revision, which is
        NO_REVISION for a new document. Also raise ConflictError if an explicit `revision` is not
        higher than the current one.
        """
        key_info = _classify_document_key(key)
        slot = self._slots.get(key)
        current = slot.versions[0].version.major if slot is not None else NO_REVISION
        _check_expected_revision(key, current=current, expected=expect)
        if body is not None and len(body) > key_info.record_type.body_max:
            raise LimitError(
                f"document {key}",
                f"is {len(body)} bytes, but the limit is {key_info.record_type.body_max}",
            )
        next_revision = current + 1 if revision is None else revision
        _check_next_revision(key, current=current, next_revision=next_revision)
        if key_info.member is not None and not self.is_known_member(key_info.member):
            raise ConflictError(
                f"document {key}",
                "refers to a member that this host does not know",
                next="stead ring members",
            )
        record = sign_record(
            author,
            ring=self.ring,
            record_key=key,
            version=RecordVersion(next_revision, 0),
            body=body,
        )
        self._check_document_quota(record, key_info, slot)
        return record

    def _check_document_quota(
        self, record: Record, key_info: RecordPlace, slot: RecordSlot | None
    ) -> None:
        """Raise LimitError if merging a document into its current slot would exceed the quota."""
        key = record.key
        new_entry = StoredVersion(record.version, content_hash(record), record)
        previous = slot.versions if slot is not None else ()
        retained = merge_versions((new_entry, *previous), key_info.record_type.versions_kept)
        # The slot is only measured, so it needs no key hash.
        if not self._fits_quota(slot, RecordSlot(key_info, key_hash=b"", versions=retained)):
            raise LimitError(
                f"document {key}",
                f"the ring would exceed its limit of {RING_DOCUMENTS} documents or "
                f"{RING_DOCUMENTS_BYTES} bytes",
                next="delete documents that are no longer needed, which also removes their history",
            )

    # --- Synchronization

    @property
    def digest(self) -> bytes:
        """The 16-byte digest of all stored records."""
        return self._set_digest.digest

    def bucket_sums(self) -> list[bytes]:
        """Return the 16-byte digest of each bucket."""
        return self._set_digest.bucket_sums()

    def entries(self, bucket: int) -> list[RecordEntry]:
        return [
            RecordEntry(slot.key_hash, entry.version, entry.digest)
            for slot in self._buckets.get(bucket, {}).values()
            for entry in slot.versions
        ]

    def diff_bucket(
        self, bucket: int, peer_entries: Iterable[RecordEntry]
    ) -> tuple[list[Record], list[RecordEntry]]:
        """Return the records of a bucket that the peer lacks, and the entries missing locally.

        Only versions that both sides would retain after merging are included.
        """
        to_request: list[RecordEntry] = []
        by_key: dict[bytes, set[tuple[RecordVersion, bytes]]] = {}
        for entry in peer_entries:
            by_key.setdefault(entry.key_hash, set()).add((entry.version, entry.digest))
        local_slots = self._buckets.get(bucket, {})
        to_send: list[Record] = []
        # For the keys that are stored locally, either side may lack some versions.
        for key, slot in local_slots.items():
            peer_versions = by_key.get(key, set())
            local_versions = {(stored.version, stored.digest) for stored in slot.versions}
            highest_first = sorted(local_versions | peer_versions, reverse=True)
            retained = highest_first[: slot.key_info.record_type.versions_kept]
            for stored in slot.versions:
                version_id = (stored.version, stored.digest)
                if version_id not in peer_versions and version_id in retained:
                    to_send.append(stored.record)
            to_request.extend(
                RecordEntry(key, *item) for item in retained if item not in local_versions
            )
        # For the keys that only the peer has, request every version.
        for key, versions in by_key.items():
            if key not in local_slots:
                to_request.extend(
                    RecordEntry(key, *item) for item in sorted(versions, reverse=True)
                )
        return to_send, to_request

    def find(self, key_hash: bytes, digest: bytes) -> Record | None:
        """Return the record with this key hash and content hash, or None if it is not stored."""
        slot = self._buckets.get(bucket_of(key_hash), {}).get(key_hash)
        if slot is None:
            return None
        return next((entry.record for entry in slot.versions if entry.digest == digest), None)


def _classify_document_key(key: str) -> RecordPlace:
    """Classify a key, and raise FormatError unless it names a document of a known type."""
    key_info = classify_key(key)
    if key_info is None or key_info.record_type.is_fact or key_info.record_type.name == FUTURE_TYPE:
        raise FormatError(
            f"document {key!r}",
            "is not a valid ring document name",
            next="group/SERVICE.GROUP/config",
        )
    return key_info


def _check_expected_revision(key: str, *, current: int, expected: int | None) -> None:
    if expected is not None and expected != current:
        current_state = f"the current revision is {current}" if current else "it does not exist"
        raise ConflictError(
            f"document {key}",
            f"{current_state}, but revision {expected} was expected",
            next="review the current revision and apply your change again",
            current=current,
            stale=True,
        )


def _check_next_revision(key: str, *, current: int, next_revision: int) -> None:
    if next_revision <= current:
        raise ConflictError(
            f"document {key}",
            f"revision {next_revision} is not newer than {current}",
            next="omit the revision number",
            current=current,
        )
    if next_revision > RING_GENERATION_MAX:
        raise LimitError(
            f"document {key}",
            f"has reached the maximum revision: {current}",
            next="use a different group name",
        )
    if current and next_revision - current > RING_REVISION_STEP:
        raise LimitError(
            f"document {key}",
            f"revision {next_revision} is too far ahead of {current}",
            next="use a lower revision number, or omit it",
        )


def _is_valid_version(version: RecordVersion, record_type: RecordType) -> bool:
    if not 0 < version.major <= RING_GENERATION_MAX:
        return False
    if record_type.is_fact:
        return 0 <= version.minor <= RING_GENERATION_MAX
    return version.minor == 0


def _get_max_next(stored: tuple[StoredVersion, ...]) -> int:
    """Return the highest revision that may follow the current one.

    If the document is unknown, the bound is high enough to accept whatever revision the peers have
    reached, but still far below the maximum.
    """
    return stored[0].version.major + RING_REVISION_STEP if stored else RING_GENERATION_MAX // 2


def _has_valid_types(record: Record) -> bool:
    key, version, author, signature, body = record
    return (
        type(key) is str
        and key.isascii()
        and type(version) is RecordVersion
        and type(version.major) is type(version.minor) is int
        and type(author) is type(signature) is bytes
        and (body is None or type(body) is bytes)
    )


def _parse_member_prefix(prefix: str) -> MemberId | None:
    """Return the member if `prefix` can only match that member's facts, or else None."""
    length = 40  # The length of "member/<32 hex digits>/".
    if not prefix.startswith("member/") or len(prefix) < length:
        return None
    # Append a dummy fact name to form a complete key.
    key_info = classify_key(f"{prefix[:length]}x")
    return None if key_info is None else key_info.member
