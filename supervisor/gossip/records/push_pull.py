"""The stream protocol between two members, for push/pull syncs, record fetches and TCP pings.

A sync finds and exchanges the members and records on which the two sides differ. Each side hashes
its entries into buckets (see digest.py), so that only the differing buckets are compared in detail.

    Opener                        Responder
    Sync(digests)            →
                             ←    Same (ends the sync), or Sums(bucket sums)
    Ask(bucket entries)      →
                             ←    Give(items that the opener lacks, requests)
    Give(requested items)    →

    Fetch(keys)              →
                             ←    Give(records)

    Ping(member)             →
                             ←    Pong(member)

Ask and Give can span several frames, and the receiver requests each further frame with Go. After a
sync, both members hold the union of their state. Content beyond RING_SYNC_BYTES is left for the
next conversation.

The two sides take turns, so each buffers at most one frame from the other. A frame that is out of
turn (such as a replay), malformed or over a limit ends the conversation. This is reported as an
`AbortReason` in the returned `Turn`, never as an exception.

This module does not modify the member or record tables. The caller verifies signatures and merges
the received content in the order given, which is announcements, claims and then records, because
facts about unknown members are rejected.

The design follows memberlist's push/pull, which SWIM (section 4.3) omits, but exchanges digests
instead of the full state. See stream_messages.py for the frames, engine/core/node.py for
scheduling, and wire/codec.py and engine/driver.py for the transport.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from enum import StrEnum, auto
from itertools import chain
from typing import Any, Final, NamedTuple, Protocol

from steadlib.limits import MIB, RING_FETCH_KEYS
from supervisor.gossip.keys.keyring import Refused
from supervisor.gossip.messages import (
    RETENTION_CLAIM,
    Announcement,
    MemberClaim,
    MemberHealth,
    MemberId,
    Record,
)
from supervisor.gossip.record_types import departed_key
from supervisor.gossip.records import stream_messages
from supervisor.gossip.records.digest import HASH_SIZE, bucket_of
from supervisor.gossip.records.records import Records
from supervisor.gossip.records.stream_messages import (
    Ask,
    BucketPart,
    Fetch,
    Frame,
    Give,
    Go,
    MemberEntry,
    Ping,
    Pong,
    Same,
    Sums,
)

# The size limit per conversation and direction. The remainder waits for the next sync.
RING_SYNC_BYTES: Final = 64 * MIB
# The frame limit per conversation and direction. It allows 64 MiB in frames of a quarter of the
# usual size.
RING_SYNC_FRAMES: Final = 4096
# The maximum number of entries per bucket, or a million in total. Comparing a full bucket takes
# about 50 ms.
RING_SYNC_BUCKET_ENTRIES_MAX: Final = 16_384
# The maximum number of records requested per conversation, at 32 bytes each. This covers the facts
# of 1,024 members and all documents.
RING_SYNC_REQUESTS_MAX: Final = 400_000


class MemberView(Protocol):
    """The attributes of a member that a conversation uses."""

    @property
    def id(self) -> MemberId: ...
    @property
    def announcement(self) -> Announcement: ...
    @property
    def health(self) -> MemberHealth: ...


class MemberTable(Protocol):
    """The part of the member table (membership/members.py) that a conversation uses."""

    @property
    def me(self) -> MemberView: ...
    @property
    def digest(self) -> bytes: ...
    def bucket_sums(self) -> list[bytes]: ...
    def list_bucket_entries(self, bucket: int) -> list[MemberEntry]: ...
    def get(self, member_id: MemberId, /) -> MemberView | None: ...


class AbortReason(StrEnum):
    """The reason why a conversation was aborted."""

    SHAPE = "shape"  # The frame is malformed.
    TURN = "turn"  # The frame is not expected in the current state.
    BUCKET = "bucket"  # Entries are in the wrong bucket, or a bucket was repeated.
    SIZE = "size"  # A limit was exceeded.


class Turn(NamedTuple):
    """The result of processing a frame.

    The caller sends the frames in `write`, merges the received content, and closes the stream if
    `done` is set. `abort_reason` gives the reason if the conversation was aborted.
    """

    write: tuple[list[object], ...] = ()
    announcements: tuple[Announcement, ...] = ()
    claims: tuple[MemberClaim, ...] = ()
    records: tuple[Record, ...] = ()
    ping_responder: MemberId = b""  # The member that responded to a ping.
    done: bool = False
    abort_reason: str = ""


class SyncState(StrEnum):
    """The frame for which a conversation is waiting."""

    OPENING = auto()  # The first frame.
    SUMS = auto()  # The response to Sync.
    GO_ASK = auto()  # A Go that allows the next Ask to be sent.
    ASK = auto()  # The peer's bucket entries.
    GO_GIVE = auto()  # A Go that allows the next Give to be sent.
    GIVE = auto()  # The items that are missing locally.
    PONG = auto()
    OVER = auto()


Item = Announcement | MemberClaim | Record


class SyncConversation:
    """One side of a conversation on a stream.

    By default, the opener starts a sync. If `want` is given, it fetches the records for those keys
    instead, up to RING_FETCH_KEYS. If `ping` is given, it checks whether that member is reachable.
    `get_retention_s` returns the time until this host forgets a member.
    """

    def __init__(
        self,
        members: MemberTable,
        records: Records,
        *,
        opener: bool,
        want: Iterable[str] | None = None,
        ping: MemberId | None = None,
        get_retention_s: Callable[[MemberId], float] = lambda _: math.inf,
    ) -> None:
        assert opener or (want is None and ping is None)
        self.is_opener = opener
        self.state = SyncState.OPENING
        self._members = members
        self._records = records
        self._keys_to_fetch = want
        self._ping_target = ping
        self._get_retention_s = get_retention_s
        self._bytes_received = 0
        self._frames_received = 0
        # The buckets that were received in full, as (is a record bucket, bucket number).
        self._complete_buckets: set[tuple[bool, int]] = set()
        # The data of a partially received bucket.
        self._partial_buckets: dict[tuple[bool, int], bytearray] = {}
        # An ordered set of the members for which the peer's state is outdated.
        self._members_to_send: dict[MemberId, None] = {}
        self._records_to_send: list[Record] = []
        # The members that the peer has requested.
        self._peer_member_requests: dict[MemberId, None] = {}
        # The records that the peer has requested, by content hash.
        self._peer_record_requests: dict[bytes, Record] = {}
        self._state_after_give = SyncState.OVER  # The state to enter after sending the last Give.
        # The packed member IDs and RECORD_REQUEST structs that remain to be sent to the peer.
        self._own_member_requests = bytearray()
        self._own_record_requests = bytearray()
        self._outgoing_parts: ChunkReader[BucketPart] | None = None
        self._outgoing_items: ChunkReader[Item] | None = None

    def begin(self) -> list[list[object]]:
        """Return the opener's initial frames."""
        assert self.is_opener
        assert self.state is SyncState.OPENING
        if self._ping_target is not None:
            self.state = SyncState.PONG
            return [stream_messages.serialize(Ping(self._ping_target))]
        if self._keys_to_fetch is not None:
            self.state = SyncState.GIVE
            keys = tuple(sorted(set(self._keys_to_fetch))[:RING_FETCH_KEYS])
            return [stream_messages.serialize(Fetch(keys))]
        self.state = SyncState.SUMS
        return [
            stream_messages.serialize(
                stream_messages.Sync(self._members.digest, self._records.digest)
            )
        ]

    def receive_frame(self, value: object) -> Turn:
        """Process the next decoded frame from the peer."""
        try:
            frame = stream_messages.parse_frame(value)
        except Refused:
            return self._abort(AbortReason.SHAPE)
        self._bytes_received += stream_messages.estimate_frame_size(frame)
        self._frames_received += 1
        if self._bytes_received > RING_SYNC_BYTES or self._frames_received > RING_SYNC_FRAMES:
            return self._abort(AbortReason.SIZE)
        handler = FRAME_HANDLERS.get((self.is_opener, self.state, type(frame)))
        if handler is None:
            return self._abort(AbortReason.TURN)
        return handler(self, frame)

    def _abort(self, abort_reason: AbortReason) -> Turn:
        self.state = SyncState.OVER
        return Turn(done=True, abort_reason=abort_reason)

    def _send(self, frame: Frame, next_state: SyncState) -> Turn:
        self.state = next_state
        return Turn(write=(stream_messages.serialize(frame),), done=next_state is SyncState.OVER)

    # --- Responses to an opening frame

    def handle_ping(self, _: Ping) -> Turn:
        """Respond with the local member ID, regardless of the ping's target."""
        return self._send(Pong(self._members.me.id), SyncState.OVER)

    def handle_fetch(self, frame: Fetch) -> Turn:
        records = (self._records.get(key) for key in sorted(set(frame.keys)))
        self._queue_items((), (record for record in records if record is not None), SyncState.OVER)
        return self.send_next_give()

    def handle_sync(self, frame: stream_messages.Sync) -> Turn:
        members_match = frame.members_digest == self._members.digest
        records_match = frame.records_digest == self._records.digest
        if members_match and records_match:
            return self._send(Same(), SyncState.OVER)
        sums = Sums(
            b"" if members_match else b"".join(self._members.bucket_sums()),
            b"" if records_match else b"".join(self._records.bucket_sums()),
        )
        return self._send(sums, SyncState.ASK)

    # --- The opener's handling of Pong and Same

    def handle_pong(self, frame: Pong) -> Turn:
        self.state = SyncState.OVER
        return Turn(ping_responder=frame.member, done=True)

    def handle_same(self, _: Same) -> Turn:
        self.state = SyncState.OVER
        return Turn(done=True)

    # --- Comparing buckets

    def handle_sums(self, frame: Sums) -> Turn:
        """Send an Ask with the entries of the buckets that differ.

        The Ask is sent even if no bucket differs, because gossip may have resolved the difference
        in the meantime.
        """
        # Each bucket is identified by (is a record bucket, bucket number).
        buckets = [
            (False, bucket)
            for bucket in find_differing_buckets(self._members.bucket_sums(), frame.member_sums)
        ]
        buckets += [
            (True, bucket)
            for bucket in find_differing_buckets(self._records.bucket_sums(), frame.record_sums)
        ]
        self._outgoing_parts = ChunkReader(
            self._split_buckets(buckets), stream_messages.size_of, RING_SYNC_BYTES
        )
        return self.send_next_ask()

    def send_next_ask(self, _: object = None) -> Turn:
        assert self._outgoing_parts is not None
        parts = tuple(self._outgoing_parts.take(stream_messages.FRAME_CAPACITY))
        return self._send(
            Ask(parts, self._outgoing_parts.has_more),
            SyncState.GO_ASK if self._outgoing_parts.has_more else SyncState.GIVE,
        )

    def _split_buckets(self, buckets: list[tuple[bool, int]]) -> Iterator[BucketPart]:
        for is_record_bucket, bucket in buckets:
            if is_record_bucket:
                packed = stream_messages.pack_record_entries(self._records.entries(bucket))
                entry_size = stream_messages.RECORD_ENTRY.size
            else:
                packed = stream_messages.pack_member_entries(
                    self._members.list_bucket_entries(bucket)
                )
                entry_size = stream_messages.MEMBER_ENTRY.size
            # A part holds whole entries and fills at most half a frame.
            entries_per_part = stream_messages.FRAME_CAPACITY // 2 // entry_size
            step = entries_per_part * entry_size
            # An empty bucket still yields one part.
            for offset in range(0, max(len(packed), 1), step):
                yield BucketPart(
                    is_record_bucket,
                    bucket,
                    packed[offset : offset + step],
                    offset + step >= len(packed),
                )

    def handle_ask(self, frame: Ask) -> Turn:
        """Compare each complete bucket, and respond once all buckets have arrived."""
        for part in frame.parts:
            if (abort_reason := self._receive_part(part)) is not None:
                return self._abort(abort_reason)
        if frame.has_more:
            return self._send(Go(), SyncState.ASK)
        if self._partial_buckets:
            return self._abort(AbortReason.BUCKET)
        self._queue_items(self._members_to_send, self._records_to_send, SyncState.GIVE)
        return self.send_next_give()

    def _receive_part(self, part: BucketPart) -> AbortReason | None:
        """Buffer one part of a bucket, and compare the bucket once it is complete."""
        bucket_key = (part.is_record_bucket, part.bucket)
        interrupts_other_bucket = (
            bool(self._partial_buckets) and bucket_key not in self._partial_buckets
        )
        if bucket_key in self._complete_buckets or interrupts_other_bucket:
            return AbortReason.BUCKET
        packed = self._partial_buckets.setdefault(bucket_key, bytearray())
        packed += part.entries
        size = (
            stream_messages.RECORD_ENTRY.size
            if part.is_record_bucket
            else stream_messages.MEMBER_ENTRY.size
        )
        if len(packed) > RING_SYNC_BUCKET_ENTRIES_MAX * size:
            return AbortReason.SIZE
        if not part.is_last:
            return None
        self._complete_buckets.add(bucket_key)
        del self._partial_buckets[bucket_key]
        return self._compare_bucket(
            part.bucket, bytes(packed), is_record_bucket=part.is_record_bucket
        )

    def _compare_bucket(
        self, bucket: int, packed: bytes, *, is_record_bucket: bool
    ) -> AbortReason | None:
        """Compare one bucket and record which items to send and which to request."""
        if is_record_bucket:
            return self._compare_record_bucket(bucket, packed)
        return self._compare_member_bucket(bucket, packed)

    def _compare_record_bucket(self, bucket: int, packed: bytes) -> AbortReason | None:
        peer_entries = list(stream_messages.unpack_record_entries(packed))
        if any(bucket_of(entry.key_hash) != bucket for entry in peer_entries):
            return AbortReason.BUCKET
        to_send, to_request = self._records.diff_bucket(bucket, peer_entries)
        self._records_to_send += to_send
        request_count = len(self._own_record_requests) // stream_messages.RECORD_REQUEST.size
        self._own_record_requests += b"".join(
            stream_messages.RECORD_REQUEST.pack(entry.key_hash, entry.digest)
            for entry in to_request[: RING_SYNC_REQUESTS_MAX - request_count]
        )
        return None

    def _compare_member_bucket(self, bucket: int, packed: bytes) -> AbortReason | None:
        peer_entries = list(stream_messages.unpack_member_entries(packed))
        if any(bucket_of(member_id) != bucket for member_id, _, _, _ in peer_entries):
            return AbortReason.BUCKET
        to_send, to_request = compare_members(
            self._members.list_bucket_entries(bucket), peer_entries
        )
        self._members_to_send.update(dict.fromkeys(to_send))
        request_count = len(self._own_member_requests) // HASH_SIZE
        self._own_member_requests += b"".join(to_request[: RING_SYNC_REQUESTS_MAX - request_count])
        return None

    # --- Transferring items

    def _queue_items(
        self, members: Iterable[MemberId], records: Iterable[Record], next_state: SyncState
    ) -> None:
        """Queue the items to send, ordered as announcements, claims and then records."""
        self._state_after_give = next_state
        entries = [member for member in map(self._members.get, members) if member is not None]
        retentions = {member.id: self._get_retention_s(member.id) for member in entries}
        entries = [member for member in entries if retentions[member.id] > 0]
        own_id = self._members.me.id
        retention_claims = (
            MemberClaim(int(MemberHealth.DEAD), subject, RETENTION_CLAIM, int(seconds), own_id)
            for subject, seconds in retentions.items()
            if 0 < seconds < math.inf
        )
        announcements = (member.announcement for member in entries)
        dead_claims = (
            self._build_dead_claim(member)
            for member in entries
            if member.health is MemberHealth.DEAD
        )
        departure_records = (
            departure
            for member in entries
            if member.health is MemberHealth.DEPARTED
            and (departure := self._records.get(departed_key(member.id)))
        )
        items: Iterator[Item] = chain(
            announcements, dead_claims, retention_claims, departure_records, records
        )
        self._outgoing_items = ChunkReader(items, stream_messages.size_of, RING_SYNC_BYTES)

    def _build_dead_claim(self, member: MemberView) -> MemberClaim:
        """Build a DEAD claim about a member, with the local member as the accuser."""
        announcement = member.announcement
        return MemberClaim(
            int(MemberHealth.DEAD),
            member.id,
            announcement.generation,
            announcement.incarnation,
            self._members.me.id,
        )

    def send_next_give(self, _: object = None) -> Turn:
        """Send the next chunk of items, and fill the rest of the frame with requests."""
        assert self._outgoing_items is not None
        items = self._outgoing_items.take(stream_messages.FRAME_CAPACITY)
        room = stream_messages.FRAME_CAPACITY - sum(stream_messages.size_of(item) for item in items)
        ids = take_prefix(self._own_member_requests, room, HASH_SIZE)
        record_requests = take_prefix(
            self._own_record_requests, room - len(ids), stream_messages.RECORD_REQUEST.size
        )
        more = (
            self._outgoing_items.has_more
            or bool(self._own_member_requests)
            or bool(self._own_record_requests)
        )
        announcements, claims, records = group_by_type(items)
        return self._send(
            Give(announcements, claims, records, ids, record_requests, more),
            SyncState.GO_GIVE if more else self._state_after_give,
        )

    def handle_give_with_requests(self, frame: Give) -> Turn:
        """Handle a Give frame on the opener's side.

        Return the received items and collect the peer's requests. After the last frame, start
        sending the requested items.
        """
        if self._keys_to_fetch is not None:  # The response to a Fetch contains no requests.
            return self.handle_final_give(frame)
        self._peer_member_requests.update(
            dict.fromkeys(stream_messages.unpack_member_ids(frame.member_requests))
        )
        for key, digest in stream_messages.RECORD_REQUEST.iter_unpack(frame.record_requests):
            if (record := self._records.find(key, digest)) is not None:
                self._peer_record_requests[digest] = record
        if len(self._peer_member_requests) > RING_SYNC_REQUESTS_MAX:
            return self._abort(AbortReason.SIZE)
        if frame.has_more:
            turn = self._send(Go(), SyncState.GIVE)
        else:
            self._queue_items(
                self._peer_member_requests, self._peer_record_requests.values(), SyncState.OVER
            )
            turn = self.send_next_give()
        return turn._replace(
            announcements=frame.announcements, claims=frame.claims, records=frame.records
        )

    def handle_final_give(self, frame: Give) -> Turn:
        """Handle a Give frame at a stage where the peer may no longer request anything."""
        if frame.member_requests or frame.record_requests:
            return self._abort(AbortReason.TURN)
        turn = self._send(Go(), SyncState.GIVE) if frame.has_more else Turn(done=True)
        if turn.done:
            self.state = SyncState.OVER
        return turn._replace(
            announcements=frame.announcements, claims=frame.claims, records=frame.records
        )


def find_differing_buckets(local_sums: list[bytes], peer_sums: bytes) -> list[int]:
    """Return the buckets whose sums differ.

    The result is empty if the peer sent no sums because the overall digests matched.
    """
    return [
        bucket
        for bucket, local_sum in enumerate(local_sums)
        if peer_sums and peer_sums[bucket * HASH_SIZE : (bucket + 1) * HASH_SIZE] != local_sum
    ]


def compare_members(
    local_entries: Iterable[MemberEntry], peer_entries: Iterable[MemberEntry]
) -> tuple[list[MemberId], list[MemberId]]:
    """Return the member IDs to send to the peer and the member IDs to request from it.

    A standing is (generation, incarnation, health), and the side with the greater standing sends
    it. A departure is sent regardless of the incarnation, because it is final for its generation.
    """
    local = {member: standing for member, *standing in local_entries}
    remote = {member: standing for member, *standing in peer_entries}
    to_send = [
        member
        for member, local_standing in local.items()
        if member not in remote or _should_send(local_standing, remote[member])
    ]
    to_request = [
        member
        for member, remote_standing in remote.items()
        if member not in local or _should_send(remote_standing, local[member])
    ]
    return to_send, to_request


def _should_send(standing: list[int], other_standing: list[int]) -> bool:
    generation, _, health = standing
    other_generation, _, other_health = other_standing
    is_unseen_departure = (
        health == MemberHealth.DEPARTED
        and other_health != MemberHealth.DEPARTED
        and generation == other_generation
    )
    return standing > other_standing or is_unseen_departure


def group_by_type(
    items: Iterable[Item],
) -> tuple[tuple[Announcement, ...], tuple[MemberClaim, ...], tuple[Record, ...]]:
    announcements, claims, records = list[Announcement](), list[MemberClaim](), list[Record]()
    for item in items:
        if isinstance(item, Announcement):
            announcements.append(item)
        elif isinstance(item, MemberClaim):
            claims.append(item)
        else:
            records.append(item)
    return tuple(announcements), tuple(claims), tuple(records)


def take_prefix(buffer: bytearray, room: int, size: int) -> bytes:
    """Remove and return as many leading items of `size` bytes as fit in `room` bytes."""
    count = max(room, 0) // size * size
    chunk = bytes(buffer[:count])
    del buffer[:count]
    return chunk


# The frame handlers, indexed by (is opener, state, frame type). Any other combination is out of
# turn.
FRAME_HANDLERS: Final[
    dict[tuple[bool, SyncState, type[Frame]], Callable[[SyncConversation, Any], Turn]]
] = {
    (False, SyncState.OPENING, Ping): SyncConversation.handle_ping,
    (False, SyncState.OPENING, Fetch): SyncConversation.handle_fetch,
    (False, SyncState.OPENING, stream_messages.Sync): SyncConversation.handle_sync,
    (False, SyncState.ASK, Ask): SyncConversation.handle_ask,
    (False, SyncState.GO_GIVE, Go): SyncConversation.send_next_give,
    (False, SyncState.GIVE, Give): SyncConversation.handle_final_give,
    (True, SyncState.PONG, Pong): SyncConversation.handle_pong,
    (True, SyncState.SUMS, Same): SyncConversation.handle_same,
    (True, SyncState.SUMS, Sums): SyncConversation.handle_sums,
    (True, SyncState.GO_ASK, Go): SyncConversation.send_next_ask,
    (True, SyncState.GIVE, Give): SyncConversation.handle_give_with_requests,
    (True, SyncState.GO_GIVE, Go): SyncConversation.send_next_give,
}


class ChunkReader[T]:
    """A reader that consumes a possibly lazy iterable one chunk at a time.

    `size` returns the size of an item in bytes. `budget` limits the total size of all chunks, and
    items beyond it are left for a later transfer.
    """

    __slots__ = ("_budget", "_items", "_next", "_size")

    def __init__(self, items: Iterable[T], size: Callable[[T], int], budget: int) -> None:
        self._items = iter(items)
        self._size = size
        self._budget = budget
        self._next = next(self._items, None)

    def take(self, room: int) -> list[T]:
        """Return the next items that fit in `room` bytes.

        At least one item is returned if any remain, since no single item is larger than a frame.
        """
        chunk: list[T] = []
        while self._next is not None:
            size = self._size(self._next)
            if size > self._budget:
                self._next = None
            elif chunk and size > room:
                break
            else:
                room -= size
                self._budget -= size
                chunk.append(self._next)
                self._next = next(self._items, None)
        return chunk

    @property
    def has_more(self) -> bool:
        return self._next is not None and self._size(self._next) <= self._budget
