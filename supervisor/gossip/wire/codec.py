"""Encode packets and frames as positional msgpack, encrypted with the keyring.

A message is a list of fixed length in which each field has a defined type and range. If any field
is invalid, the whole message is rejected. `decode` and `decode_frame` raise no exception other than
Refused. A datagram fits in DATAGRAM_MAX bytes as long as its items fit in PACKET_ROOM. Interpreting
the values and verifying signatures is left to the caller.

The source of random nonces is passed in.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NoReturn

import msgpack

from steadlib.errors import SteadError
from steadlib.limits import (
    DATAGRAM_MAX,
    RING_FRAME_MAX,
    RING_GENERATION_MAX,
    RING_KEY_TEXT_MAX,
    RING_NAME_MAX,
    RING_PROOF_MAX,
)
from steadlib.wire import decode as decode_value
from steadlib.wire import encode as encode_value
from supervisor.gossip.keys.keyring import HEADER_SIZE, OVERHEAD, TCP, UDP, Keyring, Reason, Refused
from supervisor.gossip.messages import (
    ANY_RECEIVER,
    Address,
    Announcement,
    MemberClaim,
    MemberHealth,
    MessageKind,
    Packet,
    Record,
    RecordNotice,
    RecordVersion,
)

# The maximum encoded size of all packet fields other than the items, which are the announcements,
# claims, records and notices. The terms are the array header, the nine leading fields of `Packet`
# in order, and the headers of the four item arrays.
_FIXED_FIELDS_SIZE = 1 + 18 + 9 + 9 + 18 + 9 + 1 + 9 + 18 + 51 + 4 * 3
# The number of bytes available for items.
PACKET_ROOM = DATAGRAM_MAX - OVERHEAD - _FIXED_FIELDS_SIZE
_MEMBER_ID_SIZE = 16
_PUBLIC_KEY_SIZE = 32
_SIGNATURE_SIZE = 64
_NONCE_SIZE = 24
_SESSION_SIZE = 8
_CONTENT_HASH_SIZE = 16
_PORT_MAX = 65535
_HOST_MAX = 45  # The maximum length of an IPv6 address in text form.
_KINDS = frozenset(MessageKind)
_CLAIM_HEALTH_VALUES = frozenset({int(MemberHealth.SUSPECT), int(MemberHealth.DEAD)})
_pack = msgpack.Packer(use_bin_type=True, autoreset=True).pack


class Codec:
    """An encoder and decoder that uses the current keyring."""

    __slots__ = ("_random_bytes", "keyring")

    def __init__(self, keyring: Keyring, random_bytes: Callable[[int], bytes]) -> None:
        self.keyring, self._random_bytes = keyring, random_bytes

    def set_keyring(self, keyring: Keyring) -> None:
        """Use a different keyring for all subsequent packets."""
        self.keyring = keyring

    def encode(self, packet: Packet) -> bytes:
        """Serialize and encrypt a packet as a datagram."""
        data = self.keyring.seal(_pack(packet), purpose=UDP, nonce=self._random_bytes(_NONCE_SIZE))
        assert len(data) <= DATAGRAM_MAX, packet
        return data

    def decode(self, data: bytes) -> Packet:
        """Decrypt and parse a datagram. Raise Refused unless it is valid for this ring."""
        if len(data) > DATAGRAM_MAX:
            raise Refused(Reason.SIZE)
        return to_packet(unpack(self.keyring.open(data, purpose=UDP)))

    def encode_frame(self, value: Any) -> bytes:
        """Serialize and encrypt a stream frame.

        The caller must split its data into frames of at most RING_FRAME_MAX bytes, so a LimitError
        indicates a bug in the caller.
        """
        return self.keyring.seal(
            encode_value(value), purpose=TCP, nonce=self._random_bytes(_NONCE_SIZE)
        )

    def decode_frame(self, data: bytes) -> Any:
        """Decrypt and decode a stream frame.

        Raise Refused unless it holds a msgpack value within the limits of steadlib/wire.py.
        """
        if len(data) > RING_FRAME_MAX + OVERHEAD:
            raise Refused(Reason.SIZE)
        try:
            return decode_value(
                self.keyring.open(data, purpose=TCP), thing="frame", limit=RING_FRAME_MAX
            )
        except SteadError:
            raise Refused(Reason.SHAPE) from None


def unpack(payload: bytes) -> Any:
    """Unpack a datagram's msgpack payload, capping declared lengths at the payload size."""
    size = len(payload)
    try:
        return msgpack.unpackb(
            payload,
            raw=False,
            use_list=False,
            strict_map_key=True,
            max_str_len=size,
            max_bin_len=size,
            max_array_len=size,
            max_map_len=0,
            max_ext_len=0,
        )
    except ValueError, TypeError, RecursionError, msgpack.UnpackException:
        raise Refused(Reason.SHAPE) from None


def to_packet(value: Any) -> Packet:
    """Convert an unpacked value to a Packet. Raise Refused if any field is invalid."""
    if type(value) is not tuple or len(value) != 13:
        refuse()
    (
        sender,
        generation,
        counter,
        to,
        epoch,
        kind,
        seq,
        target,
        address,
        announcements,
        claims,
        records,
        notices,
    ) = value
    check_bytes(sender, _MEMBER_ID_SIZE)
    for field_value in (generation, counter, epoch, seq):
        check_int(field_value)
    # `to` and `target` are each either an empty byte string or a member ID.
    if to != ANY_RECEIVER or type(to) is not bytes:
        check_bytes(to, _MEMBER_ID_SIZE)
    if type(kind) is not int or kind not in _KINDS:
        refuse()
    if target or type(target) is not bytes:
        check_bytes(target, _MEMBER_ID_SIZE)
    # Most packets have no items, so the comparisons with () skip needless calls.
    return Packet(
        sender,
        generation,
        counter,
        to,
        epoch,
        kind,
        seq,
        target,
        None if address is None else to_address(address),
        tuple(map(to_announcement, _check_items(announcements))) if announcements != () else (),
        tuple(map(to_claim, _check_items(claims))) if claims != () else (),
        tuple(map(to_record, _check_items(records))) if records != () else (),
        tuple(map(to_notice, _check_items(notices))) if notices != () else (),
    )


def to_address(value: Any) -> Address:
    host, port = _check_fields(value, 2)
    check_str(host, _HOST_MAX)
    check_int(port, _PORT_MAX)
    return (host, port)


def to_announcement(value: Any) -> Announcement:
    public_key, generation, incarnation, session, host, port, name, departing, signature = (
        _check_fields(value, 9)
    )
    check_bytes(public_key, _PUBLIC_KEY_SIZE)
    check_int(generation)
    check_int(incarnation)
    check_bytes(session, _SESSION_SIZE)
    check_str(host, _HOST_MAX)
    check_int(port, _PORT_MAX)
    check_str(name, RING_NAME_MAX)
    check_bool(departing)
    check_bytes(signature, _SIGNATURE_SIZE)
    return Announcement(
        public_key, generation, incarnation, session, host, port, name, departing, signature
    )


def to_claim(value: Any) -> MemberClaim:
    health, subject, generation, incarnation, accuser = _check_fields(value, 5)
    if type(health) is not int or health not in _CLAIM_HEALTH_VALUES:
        refuse()
    check_bytes(subject, _MEMBER_ID_SIZE)
    check_int(generation)
    check_int(incarnation)
    check_bytes(accuser, _MEMBER_ID_SIZE)
    return MemberClaim(health, subject, generation, incarnation, accuser)


def to_record(value: Any) -> Record:
    key, version, author, signature, body = _check_fields(value, 5)
    check_str(key, RING_KEY_TEXT_MAX)
    check_bytes(author, _PUBLIC_KEY_SIZE)
    if type(signature) is not bytes or not 0 <= len(signature) - _SIGNATURE_SIZE <= RING_PROOF_MAX:
        refuse()
    if body is not None and type(body) is not bytes:
        refuse()
    return Record(key, to_version(version), author, signature, body)


def to_notice(value: Any) -> RecordNotice:
    key, version, digest = _check_fields(value, 3)
    check_str(key, RING_KEY_TEXT_MAX)
    check_bytes(digest, _CONTENT_HASH_SIZE)
    return RecordNotice(key, to_version(version), digest)


def to_version(value: Any) -> RecordVersion:
    major, minor = _check_fields(value, 2)
    check_int(major)
    check_int(minor)
    return RecordVersion(major, minor)


def size_of(item: Announcement | MemberClaim | Record | RecordNotice) -> int:
    """Return an upper bound on an item's encoded size in bytes."""
    # Each sum is one byte for the array header plus the largest msgpack encoding of each field, in
    # order. An integer takes 9 bytes, and a short byte string takes its length plus 2.
    match item:
        case Announcement(host=host, name=name):
            return 1 + 34 + 9 + 9 + 10 + 2 + len(host) + 3 + 3 + len(name.encode()) + 1 + 66
        case MemberClaim():
            return 1 + 1 + 18 + 9 + 9 + 18
        case Record(key=key, signature=signature, body=body):
            signature_size = len(signature) + (2 if len(signature) == _SIGNATURE_SIZE else 3)
            return 1 + 3 + len(key.encode()) + 19 + 34 + signature_size + 5 + len(body or b"")
        case RecordNotice(key=key):
            return 1 + 3 + len(key.encode()) + 19 + 18


def refuse() -> NoReturn:
    raise Refused(Reason.SHAPE)


def _check_items(value: Any) -> Any:
    if type(value) is not tuple and type(value) is not list:
        refuse()
    return value


def _check_fields(value: Any, count: int) -> Any:
    """Validate a sequence of `count` fields. Frames use lists and datagrams use tuples."""
    if (type(value) is not tuple and type(value) is not list) or len(value) != count:
        refuse()
    return value


def check_bytes(value: Any, *sizes: int) -> bytes:
    """Validate and return a byte string whose length is one of `sizes`."""
    if type(value) is not bytes or len(value) not in sizes:
        refuse()
    return value


def check_int(value: Any, maximum: int = RING_GENERATION_MAX) -> int:
    if type(value) is not int or not 0 <= value <= maximum:
        refuse()
    return value


def check_str(value: Any, max_length: int) -> str:
    if type(value) is not str or len(value) > max_length:
        refuse()
    return value


def check_bool(value: Any) -> bool:
    if type(value) is not bool:
        refuse()
    return value


assert PACKET_ROOM > 1000, HEADER_SIZE
