"""Tests for encoding and decoding gossip packets and stream frames.

Valid messages must round-trip and fit in a datagram. Invalid input may only raise `Refused`.
"""

from __future__ import annotations

import random
from typing import Any

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from steadlib.limits import DATAGRAM_MAX, RING_GENERATION_MAX
from supervisor.gossip.keys.keyring import OVERHEAD, TCP, Keyring, Reason, Refused
from supervisor.gossip.messages import (
    ANY_RECEIVER,
    Announcement,
    MemberClaim,
    MessageKind,
    Packet,
    Record,
    RecordNotice,
    RecordVersion,
)
from supervisor.gossip.wire.codec import PACKET_ROOM, Codec, size_of, to_packet, unpack

KEY = b"k" * 32
ID = st.binary(min_size=16, max_size=16)
NUMBER = st.integers(0, RING_GENERATION_MAX)
VERSION = st.builds(RecordVersion, NUMBER, NUMBER)
TEXT = st.text(max_size=60)
HOST = st.sampled_from(["192.0.2.7", "2001:db8:1111:2222:3333:4444:5555:6666"])
ADDRESS = st.tuples(HOST, st.integers(0, 65535))
ANNOUNCEMENT = st.builds(
    Announcement,
    st.binary(min_size=32, max_size=32),
    NUMBER,
    NUMBER,
    st.binary(min_size=8, max_size=8),
    HOST,
    st.integers(0, 65535),
    TEXT,
    st.booleans(),
    st.binary(min_size=64, max_size=64),
)
CLAIM = st.builds(MemberClaim, st.sampled_from([1, 2]), ID, NUMBER, NUMBER, ID)
RECORD = st.builds(
    Record,
    TEXT,
    VERSION,
    st.binary(min_size=32, max_size=32),
    st.binary(min_size=64, max_size=64),
    st.none() | st.binary(max_size=100),
)
NOTICE = st.builds(RecordNotice, TEXT, VERSION, ID)
PACKET = st.builds(
    Packet,
    ID,
    NUMBER,
    NUMBER,
    st.just(ANY_RECEIVER) | ID,
    NUMBER,
    st.sampled_from([int(kind) for kind in MessageKind]),
    NUMBER,
    st.just(b"") | ID,
    st.none() | ADDRESS,
    st.lists(ANNOUNCEMENT, max_size=1).map(tuple),
    st.lists(CLAIM, max_size=2).map(tuple),
    st.lists(RECORD, max_size=1).map(tuple),
    st.lists(NOTICE, max_size=1).map(tuple),
)


def get_refusal(function: Any) -> Reason | None:
    """Call the function, and return the reason if it raises `Refused` or None otherwise."""
    try:
        function()
    except Refused as refused:
        return refused.reason
    return None


def make_codec(key: bytes | None = KEY) -> Codec:
    return Codec(Keyring("ring", key), random.Random(1).randbytes)


def make_packet(**changes: Any) -> Packet:
    fields: dict[str, Any] = {
        "sender": b"s" * 16,
        "generation": 1,
        "counter": 1,
        "to": b"t" * 16,
        "epoch": 1,
        "kind": 1,
        "seq": 1,
        "target": b"",
        "address": None,
        "announcements": (),
        "claims": (),
        "records": (),
        "notices": (),
    }
    return Packet(**(fields | changes))


@given(PACKET, st.sampled_from([KEY, None]))
def test_packet_round_trips_with_and_without_encryption(packet: Packet, key: bytes | None) -> None:
    decoded = make_codec(key).decode(make_codec(key).encode(packet))
    assert decoded == packet
    assert all(
        type(one) is type(other) for one, other in zip(decoded.records, packet.records, strict=True)
    )


@given(st.lists(ANNOUNCEMENT | CLAIM | RECORD | NOTICE))
def test_items_within_packet_room_fit_in_a_datagram(items: list[Any]) -> None:
    """`size_of` must never underestimate, even when all header fields have their maximum size."""
    room, chosen = PACKET_ROOM, []
    for item in items:
        if size_of(item) <= room:
            room -= size_of(item)
            chosen.append(item)
    maximum = RING_GENERATION_MAX
    kinds = {
        kind: tuple(item for item in chosen if isinstance(item, kind))
        for kind in (Announcement, MemberClaim, Record, RecordNotice)
    }
    packet = make_packet(
        generation=maximum,
        counter=maximum,
        epoch=maximum,
        seq=maximum,
        kind=int(MessageKind.PING_REQ),
        target=b"t" * 16,
        address=("2001:db8:1111:2222:3333:4444:5555:6666", 65535),
        announcements=kinds[Announcement],
        claims=kinds[MemberClaim],
        records=kinds[Record],
        notices=kinds[RecordNotice],
    )
    assert len(make_codec().encode(packet)) <= DATAGRAM_MAX


def test_an_idle_ping_is_small() -> None:
    """An idle member's only traffic is two such packets per second in each direction."""
    assert (
        len(
            make_codec().encode(
                make_packet(generation=1_700_000_000, counter=100_000, epoch=1_000_000, seq=100_000)
            )
        )
        < 140
    )


@given(st.binary(max_size=DATAGRAM_MAX - OVERHEAD))
def test_arbitrary_plaintext_is_parsed_or_refused(plaintext: bytes) -> None:
    """A member that holds the key can send anything."""
    assert get_refusal(lambda: to_packet(unpack(plaintext))) in (None, Reason.SHAPE)


@given(PACKET, st.data())
def test_mutated_packet_is_parsed_or_refused(packet: Packet, data: st.DataObject) -> None:
    plaintext = bytearray(msgpack.packb(packet))
    for _ in range(data.draw(st.integers(1, 4))):
        plaintext[data.draw(st.integers(0, len(plaintext) - 1))] = data.draw(st.integers(0, 255))
    cut = data.draw(st.integers(0, len(plaintext)))
    assert get_refusal(lambda: to_packet(unpack(bytes(plaintext)))) in (None, Reason.SHAPE)
    refusal = get_refusal(lambda: to_packet(unpack(bytes(plaintext[:cut]))))
    if cut < len(plaintext):
        assert refusal is Reason.SHAPE


@pytest.mark.parametrize(
    "changes",
    [
        {"sender": b"short"},
        {"sender": "s" * 16},
        {"generation": -1},
        {"generation": 1 << 63},
        {"generation": True},
        {"counter": 1.0},
        # The message kinds are numbered from 1 to 5.
        {"kind": 0},
        {"kind": 6},
        {"kind": True},
        {"to": b"short"},
        {"to": None},
        {"target": b"short"},
        {"address": ["192.0.2.7"]},
        {"address": ("192.0.2.7", 65536)},
        {"address": ("x" * 46, 1)},
        {"announcements": None},
        {"announcements": [[1]]},
        # A claim's health must be 1 (suspect) or 2 (dead).
        {"claims": [[0, b"t" * 16, 1, 1, b"a" * 16]]},
        {"claims": [[3, b"t" * 16, 1, 1, b"a" * 16]]},
        {"records": [["k", [1], b"a" * 32, b"s" * 64, b""]]},
        {"records": [["k" * 513, [1, 1], b"a" * 32, b"s" * 64, b""]]},
        {"records": [["k", [1, 1], b"a" * 32, b"s" * 64, "text"]]},
        {"notices": [["k", [1, 1], b"short"]]},
    ],
)
def test_a_field_of_another_type_or_out_of_range_is_refused(changes: dict[str, Any]) -> None:
    """Each case violates exactly one rule."""
    assert to_packet(unpack(msgpack.packb(make_packet()))) == make_packet()
    with pytest.raises(Refused):
        to_packet(unpack(msgpack.packb(make_packet(**changes))))


@pytest.mark.parametrize(
    "plaintext",
    [
        b"\x91" * 1300,
        b"\xdd\xff\xff\xff\xff",
        b"\xc6\xff\xff\xff\xff",
        b"\x80",
        b"\xc7\x01\x05x",
        b"",
        b"\xc1",
    ],
)
def test_malicious_msgpack_is_refused(plaintext: bytes) -> None:
    """The cases include deep nesting, false lengths, maps, extension types and empty input."""
    with pytest.raises(Refused):
        to_packet(unpack(plaintext))


def test_oversized_datagram_is_refused_before_decryption() -> None:
    with pytest.raises(Refused) as caught:
        make_codec().decode(bytes(DATAGRAM_MAX + 1))
    assert caught.value.reason is Reason.SIZE


@given(
    st.recursive(
        st.none() | st.integers(0, 9) | st.binary(max_size=9) | TEXT,
        lambda inner: st.lists(inner, max_size=4),
    )
)
def test_frame_round_trips_and_is_refused_as_a_datagram(value: Any) -> None:
    frame = make_codec().encode_frame(value)
    assert make_codec().decode_frame(frame) == value
    with pytest.raises(Refused) as caught:
        make_codec().decode(frame)
    assert caught.value.reason in (Reason.PURPOSE, Reason.SIZE)


@given(st.binary(max_size=300))
def test_arbitrary_encrypted_frame_is_parsed_or_refused(plaintext: bytes) -> None:
    frame = Keyring("ring", KEY).seal(plaintext, purpose=TCP, nonce=b"n" * 24)
    assert get_refusal(lambda: make_codec().decode_frame(frame)) in (None, Reason.SHAPE)
