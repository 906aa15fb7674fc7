"""Define, serialize and validate the messages that two members exchange on a stream.

A frame is a list of plain values that holds the message type followed by its fields. The parser
validates every type, length and range, and raises only Refused. Entries and IDs are sent as
concatenated fixed-size byte strings, so a frame has few values and only their length needs
checking. Frames built here fit in RING_FRAME_MAX with room for the codec's envelope.

See push_pull.py for the message sequence, wire/codec.py for encryption and engine/core/streams.py
for frame numbering.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from enum import IntEnum
from struct import Struct
from typing import Any, Final, NamedTuple

from steadlib.limits import RING_FETCH_KEYS, RING_FRAME_MAX, RING_KEY_TEXT_MAX
from supervisor.gossip.keys.keyring import Reason, Refused
from supervisor.gossip.messages import Announcement, MemberClaim, MemberId, Record, RecordVersion
from supervisor.gossip.records.digest import BUCKETS, HASH_SIZE
from supervisor.gossip.records.records import RecordEntry
from supervisor.gossip.wire.codec import (
    check_bool,
    check_bytes,
    check_int,
    check_str,
    to_announcement,
    to_claim,
    to_record,
)
from supervisor.gossip.wire.codec import size_of as size_on_wire

# The payload capacity of a frame in bytes. The rest is reserved for the type tag, list headers and
# the codec's envelope.
FRAME_CAPACITY: Final = RING_FRAME_MAX - 4096
SUMS_SIZE: Final = BUCKETS * HASH_SIZE
_HEADER_SIZE_BOUND: Final = 16  # An upper bound on the encoding overhead of a frame or part.
MEMBER_ENTRY = Struct(">16sQQB")  # ID, generation, incarnation and health.
RECORD_ENTRY = Struct(">16sQQ16s")  # Key hash, version and content hash.
RECORD_REQUEST = Struct(">16s16s")  # Key hash and content hash.
MemberEntry = tuple[MemberId, int, int, int]  # ID, generation, incarnation and health.


class FrameTag(IntEnum):
    """The type tag with which a frame starts."""

    SYNC = 1
    SAME = 2
    SUMS = 3
    ASK = 4
    GIVE = 5
    GO = 6
    FETCH = 7
    PING = 8
    PONG = 9


class Sync(NamedTuple):
    """The opening frame of a sync, with the digests of the member and record tables."""

    members_digest: bytes
    records_digest: bytes


class Same(NamedTuple):
    """The response that ends a sync because both digests match."""


class Sums(NamedTuple):
    """The concatenated bucket sums of each table. A field is empty if its digest matched."""

    member_sums: bytes
    record_sums: bytes


class BucketPart(NamedTuple):
    """A chunk of a bucket's concatenated entries. `is_last` marks the bucket's final chunk."""

    is_record_bucket: bool  # True for record entries, False for member entries.
    bucket: int
    entries: bytes
    is_last: bool


class Ask(NamedTuple):
    """The sender's entries in the buckets that differ."""

    parts: tuple[BucketPart, ...]
    has_more: bool


class Give(NamedTuple):
    """The items that the receiver lacks, in merge order, and the items requested from it."""

    announcements: tuple[Announcement, ...]
    claims: tuple[MemberClaim, ...]
    records: tuple[Record, ...]
    member_requests: bytes  # Concatenated member IDs.
    record_requests: bytes  # Concatenated `RECORD_REQUEST` structs.
    has_more: bool


class Go(NamedTuple):
    """A request for the next frame, sent in response to a frame that has `has_more` set."""


class Fetch(NamedTuple):
    """An opening frame that requests the current records for the given keys."""

    keys: tuple[str, ...]


class Ping(NamedTuple):
    """An opening frame that checks a peer's liveness and identity when UDP fails."""

    target: MemberId


class Pong(NamedTuple):
    member: MemberId


Frame = Sync | Same | Sums | Ask | Give | Go | Fetch | Ping | Pong
_TAG_BY_FRAME_TYPE: Final[dict[type[Frame], FrameTag]] = {
    Sync: FrameTag.SYNC,
    Same: FrameTag.SAME,
    Sums: FrameTag.SUMS,
    Ask: FrameTag.ASK,
    Give: FrameTag.GIVE,
    Go: FrameTag.GO,
    Fetch: FrameTag.FETCH,
    Ping: FrameTag.PING,
    Pong: FrameTag.PONG,
}


# --- Serialization


def serialize(frame: Frame) -> list[Any]:
    """Convert a frame to the nested lists of plain values that the codec accepts."""
    tag = int(_TAG_BY_FRAME_TYPE[type(frame)])
    if isinstance(frame, Ask):
        return [tag, [list(part) for part in frame.parts], frame.has_more]
    if isinstance(frame, Give):
        return [
            tag,
            [list(announcement) for announcement in frame.announcements],
            [[int(claim.health), *claim[1:]] for claim in frame.claims],
            [
                [record.key, list(record.version), record.author, record.signature, record.body]
                for record in frame.records
            ],
            frame.member_requests,
            frame.record_requests,
            frame.has_more,
        ]
    if isinstance(frame, Fetch):
        return [tag, list(frame.keys)]
    return [tag, *frame]


def size_of(item: Announcement | MemberClaim | Record | BucketPart) -> int:
    """Return a close upper bound on an item's encoded size in bytes."""
    if isinstance(item, BucketPart):
        return _HEADER_SIZE_BOUND + len(item.entries)
    return size_on_wire(item)


def estimate_frame_size(frame: Frame) -> int:
    """Return a close upper bound on a frame's payload size in bytes."""
    if isinstance(frame, Give):
        items_size = (
            sum(map(size_of, frame.announcements))
            + sum(map(size_of, frame.claims))
            + sum(map(size_of, frame.records))
        )
        requests_size = len(frame.member_requests) + len(frame.record_requests)
        return _HEADER_SIZE_BOUND + items_size + requests_size
    if isinstance(frame, Ask):
        return _HEADER_SIZE_BOUND + sum(map(size_of, frame.parts))
    if isinstance(frame, Fetch):
        return _HEADER_SIZE_BOUND + sum(map(len, frame.keys))
    return _HEADER_SIZE_BOUND + sum(map(len, frame))


# --- Packed entries


def pack_member_entries(entries: Iterable[MemberEntry]) -> bytes:
    return b"".join(MEMBER_ENTRY.pack(*entry) for entry in entries)


def pack_record_entries(entries: Iterable[RecordEntry]) -> bytes:
    return b"".join(RECORD_ENTRY.pack(key, *version, digest) for key, version, digest in entries)


def unpack_member_entries(packed: bytes) -> Iterator[MemberEntry]:
    return MEMBER_ENTRY.iter_unpack(packed)


def unpack_record_entries(packed: bytes) -> Iterator[RecordEntry]:
    return (
        RecordEntry(key, RecordVersion(major, minor), digest)
        for key, major, minor, digest in RECORD_ENTRY.iter_unpack(packed)
    )


def unpack_member_ids(packed: bytes) -> Iterator[MemberId]:
    return (packed[offset : offset + HASH_SIZE] for offset in range(0, len(packed), HASH_SIZE))


# --- Parsing


def parse_frame(value: object) -> Frame:
    """Parse a decoded value into a frame. Raise Refused if it is malformed."""
    tag, *fields = _parse_list(value, min_length=1)
    match check_int(tag, maximum=len(FrameTag)), fields:
        case FrameTag.SYNC, [members, records]:
            return Sync(check_bytes(members, HASH_SIZE), check_bytes(records, HASH_SIZE))
        case FrameTag.SAME, []:
            return Same()
        case FrameTag.SUMS, [members, records]:
            # Each field is either empty or holds all of the sums.
            return Sums(check_bytes(members, 0, SUMS_SIZE), check_bytes(records, 0, SUMS_SIZE))
        case FrameTag.ASK, [parts, more]:
            return Ask(
                tuple(_parse_part(item) for item in _parse_list(parts, max_length=2 * BUCKETS)),
                check_bool(more),
            )
        case FrameTag.GIVE, [
            announcements,
            claims,
            records,
            member_requests,
            record_requests,
            more,
        ]:
            return Give(
                tuple(to_announcement(item) for item in _parse_list(announcements)),
                tuple(to_claim(item) for item in _parse_list(claims)),
                tuple(to_record(item) for item in _parse_list(records)),
                _parse_packed(member_requests, HASH_SIZE),
                _parse_packed(record_requests, RECORD_REQUEST.size),
                check_bool(more),
            )
        case FrameTag.GO, []:
            return Go()
        case FrameTag.FETCH, [keys]:
            return Fetch(
                tuple(
                    check_str(item, RING_KEY_TEXT_MAX)
                    for item in _parse_list(keys, RING_FETCH_KEYS)
                )
            )
        case FrameTag.PING, [target]:
            return Ping(check_bytes(target, HASH_SIZE))
        case FrameTag.PONG, [member]:
            return Pong(check_bytes(member, HASH_SIZE))
        case _:
            raise Refused(Reason.SHAPE)


def _parse_part(value: object) -> BucketPart:
    records, bucket, entries, last = _parse_list(value, max_length=4, min_length=4)
    is_record_bucket = check_bool(records)
    return BucketPart(
        is_record_bucket,
        check_int(bucket, maximum=BUCKETS - 1),
        _parse_packed(entries, RECORD_ENTRY.size if is_record_bucket else MEMBER_ENTRY.size),
        check_bool(last),
    )


def _parse_list(value: object, max_length: int = RING_FRAME_MAX, min_length: int = 0) -> list[Any]:
    """Validate a list and its length.

    Tuples are also accepted, because the simulator's codec passes values through unchanged.
    """
    if not isinstance(value, (list, tuple)) or not min_length <= len(value) <= max_length:
        raise Refused(Reason.SHAPE)
    return list(value)


def _parse_packed(value: object, size: int) -> bytes:
    if type(value) is not bytes or len(value) % size or len(value) > RING_FRAME_MAX:
        raise Refused(Reason.SHAPE)
    return value
