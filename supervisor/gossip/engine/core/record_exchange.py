"""Receive, merge, broadcast and publish replicated records.

A record is either a fact, which only the member that it describes can write, or a document, which
any member can write. A member's generation increases each time that its supervisor starts.
A new record is broadcast in full if it fits in a datagram. Otherwise only a notice is broadcast,
and members that lack the record fetch it over a stream from the sender of the notice.

A `ring/departed/…` document removes one generation of a member from the ring. If a peer sends back
a fact that the local member published before its restart but no longer publishes, the fact is
withdrawn.

See records/records.py for the version that wins, concurrency/ for the one that loses, and
records/fact_tombstones.py for the tombstones of local facts.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from typing import Final

from msgspec import Struct, field

from steadlib.errors import FormatError, InputError, LimitError, NotFoundError, SteadError
from steadlib.limits import RING_FACTS
from steadlib.messages import from_plain, to_plain
from steadlib.wire import decode, encode
from supervisor.gossip.concurrency.reconciler import Reconciler
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.membership.broadcast_queue import BroadcastQueue, Urgency
from supervisor.gossip.membership.member_state import MemberStates
from supervisor.gossip.membership.members import Members, RingMember
from supervisor.gossip.membership.packet_sender import PacketSender
from supervisor.gossip.messages import (
    JournalNote,
    MemberId,
    Record,
    RecordAccepted,
    RecordNotice,
    RecordVersion,
    RemovedFromRing,
)
from supervisor.gossip.record_types import (
    FLOOR,
    RecordPlace,
    classify_key,
    departed_key,
    fact_prefix,
)
from supervisor.gossip.records.digest import bucket_of, hash16
from supervisor.gossip.records.fact_tombstones import plan_tombstone_compaction
from supervisor.gossip.records.records import RecordEntry, Records, content_hash
from supervisor.gossip.wire.codec import PACKET_ROOM, size_of

# The prefix of an all-zero member ID, for validating fact names.
PLACEHOLDER_FACT_PREFIX: Final = fact_prefix(bytes(16))
DEPARTURE_PREFIX: Final = departed_key(b"")  # The key prefix of departure documents.
DEPARTURE_REASON_MAX: Final = 500  # In characters.
DEPARTURE_BYTES_MAX: Final = 1024


class RecordExchange:
    """The component that merges and broadcasts records and publishes the local member's facts."""

    def __init__(
        self,
        key: MemberKey,
        ring: bytes,
        members: Members,
        records: Records,
        broadcasts: BroadcastQueue,
        states: MemberStates,
        packet_sender: PacketSender,
        generation: int,
    ) -> None:
        self._key = key
        self._ring = ring
        self._members = members
        self._records = records
        self._reconciler = Reconciler(records)
        self._broadcasts = broadcasts
        self._states = states
        self._packet_sender = packet_sender
        self._generation = generation
        self._counter = 0  # The minor version of the last fact that was written.
        self._own_fact_prefix = fact_prefix(key.id)
        # The key of the fact whose version is a lower bound for all of this member's facts.
        self._floor_key = f"{self._own_fact_prefix}{FLOOR}"
        self._facts: dict[str, bytes] = {}
        records.is_known_member = lambda member_id: members.get(member_id) is not None

        def get_joined_generation(member_id: MemberId) -> int:
            member = members.get(member_id)
            return member.joined_generation if member is not None else 0

        records.get_joined_generation = get_joined_generation

    def apply_stored_departures(self, now: float) -> None:
        """Apply departures that were loaded from disk."""
        for key in self._records.keys(DEPARTURE_PREFIX):
            record = self._records.get(key)
            if record is not None:
                self._receive_departure(record, now)

    def reconcile(self, now: float, changed_key: str = "") -> None:
        """Merge the records that follow from a changed document, or from the loaded ones."""
        for derived in self._reconciler.derive(changed_key):
            self.merge(derived, now, self._members.me)

    # --- Records from other members

    def receive(self, records: Iterable[Record], now: float, sender: RingMember | None) -> None:
        """Merge records from another member."""
        for record in records:
            self.merge(record, now, sender)

    def merge(self, record: Record, now: float, sender: RingMember | None) -> None:
        """Merge one record, and broadcast it if it is new."""
        if not self._records.merge(record):
            return
        if not record.key.startswith("member/"):
            # This comes first, so that a displaced version is saved before its replacement.
            self.reconcile(now, record.key)
        self._broadcast(record)
        self._packet_sender.effects.append(RecordAccepted(record))
        if record.key.startswith(DEPARTURE_PREFIX):
            self._receive_departure(record, now)
        elif record.key.startswith(self._own_fact_prefix) and sender is not self._members.me:
            self._correct_stale_fact(record)

    def find_missing_keys(self, notices: Iterable[RecordNotice]) -> list[str]:
        """Return the keys of the announced records that are missing locally."""
        keys = []
        for notice in notices:
            key_hash = hash16(notice.key.encode())
            # A record whose content is not stored locally is fetched only if it would be kept.
            if self._records.find(key_hash, notice.digest) is None:
                _, missing = self._records.diff_bucket(
                    bucket_of(key_hash), (RecordEntry(key_hash, notice.version, notice.digest),)
                )
                if missing:
                    keys.append(notice.key)
        return keys

    def _broadcast(self, record: Record) -> None:
        if self._records.get(record.key) != record:
            # The record is an older revision, or it lost a tie between equal revision numbers. It
            # must not replace the current record in the broadcast queue.
            return
        size = size_of(record)
        if size <= PACKET_ROOM:
            self._broadcasts.enqueue(Urgency.RECORD, record.key, record, size)
        else:
            notice = RecordNotice(record.key, record.version, content_hash(record))
            self._broadcasts.enqueue(Urgency.RECORD, record.key, notice, size_of(notice))

    # --- Departures

    def _receive_departure(self, record: Record, now: float) -> None:
        removal = parse_departure(record)
        if removal is None:
            return
        subject = bytes.fromhex(record.key[len(DEPARTURE_PREFIX) :])
        reason = (
            f"removed from the ring by {self._states.describe_member(removal.author)}: "
            f"{removal.reason}"
        )
        if subject == self._key.id:
            # Peers cannot know of a generation higher than the current one.
            if removal.generation == self._generation:
                self._packet_sender.effects.append(RemovedFromRing(reason))
        else:
            self._states.receive_departure(subject, removal.generation, now, reason)

    def draft_removal(self, member_id: MemberId, reason: str, *, is_final: bool) -> Record:
        """Draft the document that removes the member's current generation from the ring."""
        member = self._members.get(member_id)
        if member is None:
            raise NotFoundError(
                f"member {member_id.hex()}", "is not in this ring", next="stead ring members"
            )
        departure = Departure(
            member.generation, self._key.id, reason[:DEPARTURE_REASON_MAX], is_final
        )
        body = encode(to_plain(departure))
        return self._records.draft_document(
            departed_key(member_id), body, expect=None, author=self._key
        )

    # --- Local records

    def draft(
        self, key: str, body: bytes | None, *, expect: int | None, revision: int | None
    ) -> Record:
        return self._records.draft_document(
            key, body, expect=expect, author=self._key, revision=revision
        )

    def publish(self, facts: Mapping[str, bytes]) -> None:
        """Replace all of the local member's facts.

        Raise FormatError or LimitError, without changing anything, if peers would reject the facts.
        """
        self._validate_facts(facts)
        self._facts = dict(facts)
        for record in self._records.facts_of(self._key.id):
            if record.key[len(self._own_fact_prefix) :] not in facts:
                self._write_fact(record.key, body=None)
        for name, body in facts.items():
            stored = self._records.get(self._own_fact_prefix + name)
            if stored is None or stored.body != body or stored.version.major != self._generation:
                self._write_fact(self._own_fact_prefix + name, body)
        # The floor is a special fact. Peers drop every fact of this member with a lower version, so
        # raising it discards old tombstones. Live facts below it must be written again first.
        records_to_renew, floor_version = plan_tombstone_compaction(self._records, self._key.id)
        for record in records_to_renew:
            self._write_fact(record.key, record.body)
        if floor_version is not None:
            # The floor has no content. Only its version matters.
            self._write_fact(self._floor_key, body=b"", version=floor_version)

    def advance_generation(self, generation: int) -> None:
        """Republish all facts under a higher generation."""
        self._generation = generation
        self.publish(self._facts)

    def _correct_stale_fact(self, record: Record) -> None:
        """Replace or withdraw a local fact from a previous run that a peer has sent back."""
        body = self._facts.get(record.key[len(self._own_fact_prefix) :])
        if record.key != self._floor_key and record.body != body:
            self._write_fact(record.key, body)

    def _write_fact(
        self, key: str, body: bytes | None, version: RecordVersion | None = None
    ) -> None:
        """Sign, store and broadcast a local fact. A `body` of None withdraws the fact."""
        if version is None:
            self._counter = max(self._counter, self._get_version_counter(key)) + 1
            version = RecordVersion(self._generation, self._counter)
        record = sign_record(self._key, ring=self._ring, record_key=key, version=version, body=body)
        if self._records.merge(record):
            self._broadcast(record)
            self._packet_sender.effects.append(RecordAccepted(record))
        else:
            self._packet_sender.effects.append(
                JournalNote(
                    key,
                    "the ring's record store is full, so this record is not replicated to other "
                    "hosts",
                )
            )

    def _get_version_counter(self, key: str) -> int:
        """Return the key's latest version counter in the current generation, or 0.

        A generation can be used twice if the disk was restored from a backup.
        """
        stored = self._records.get(key)
        if stored is not None and stored.version.major == self._generation:
            return stored.version.minor
        return 0

    def _validate_facts(self, facts: Mapping[str, bytes]) -> None:
        if len(facts) > RING_FACTS:
            raise LimitError(
                "facts of this member", f"{len(facts)} exceeds the limit of {RING_FACTS}"
            )
        for name, body in facts.items():
            validate_fact(name, body)


@lru_cache(maxsize=RING_FACTS)
def _parse_fact_name(fact_name: str) -> RecordPlace | None:
    """Parse the name of a local fact.

    The result is cached because every publication validates all facts and their names rarely
    change.
    """
    return classify_key(PLACEHOLDER_FACT_PREFIX + fact_name)


def validate_fact(name: str, body: bytes) -> None:
    """Raise FormatError or LimitError if other members would reject the fact."""
    key_info = _parse_fact_name(name)
    if key_info is None or not key_info.record_type.is_fact or name == FLOOR:
        raise FormatError(
            f"fact {name[:40]!r}",
            "is not a valid fact name: it is too long or of the wrong kind",
            next="service/NAME.GROUP",
        )
    if len(body) > key_info.record_type.body_max:
        raise LimitError(
            f"fact {name}",
            f"is {len(body)} bytes, but the limit is {key_info.record_type.body_max}",
        )


def select_publishable_facts(facts: Mapping[str, bytes]) -> tuple[dict[str, bytes], list[str]]:
    """Return the facts that peers will accept, and error messages for the rest.

    If there are more facts than the limit allows, the first ones are kept.
    """
    accepted, errors = dict[str, bytes](), []
    for name, body in facts.items():
        try:
            validate_fact(name, body)
        except InputError as error:
            errors.append(str(error))
            continue
        if len(accepted) < RING_FACTS:
            accepted[name] = body
    excess = len(facts) - len(accepted) - len(errors)
    if excess > 0:
        errors.append(f"{excess} facts of this host exceed the limit of {RING_FACTS} per member")
    return accepted, errors


def has_left(record: Record | None, generation: int) -> bool:
    """Return whether the departure document removes this generation of the member.

    A graceful shutdown, for example before a reboot, does not count as leaving the ring.
    """
    removal = parse_departure(record) if record is not None else None
    return removal is not None and removal.generation >= generation


def is_terminated(records: Records, member: RingMember) -> bool:
    """Return whether a member has left the ring because its machine no longer exists."""
    record = records.get(departed_key(member.id))
    removal = parse_departure(record) if record is not None else None
    return removal is not None and removal.is_final and removal.generation == member.generation


class Departure(Struct, frozen=True, omit_defaults=True):
    """The document that removes one generation of a member from the ring."""

    generation: int
    author: MemberId = field(name="by")  # The member that issued the removal.
    reason: str = field(name="why")
    is_final: bool = field(name="final", default=False)  # Whether the machine is terminated.


def parse_departure(record: Record) -> Departure | None:
    """Return the content of a departure document, or None if it is withdrawn or invalid."""
    if record.body is None:
        return None
    try:
        fields = decode(record.body, thing="departure", limit=DEPARTURE_BYTES_MAX)
        return from_plain(fields, Departure, thing="departure")
    except SteadError:
        return None
