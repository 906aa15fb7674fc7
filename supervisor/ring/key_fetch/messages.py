"""The request for the key document and its response.

The two hosts share no key, so they rely on their identity keys. The request needs no signature,
because only the identity that it names can decrypt the response.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from nacl.exceptions import CryptoError

from steadlib.errors import InputError
from steadlib.wire import decode, encode
from supervisor.gossip.keys.identity import (
    PUBLIC_KEY_SIZE,
    MemberKey,
    member_id,
    seal_for,
    verify,
    verify_record,
)
from supervisor.gossip.keys.key_rotation import DOCUMENT_KEY
from supervisor.gossip.keys.keyring import Refused
from supervisor.gossip.messages import MemberId, Record
from supervisor.gossip.records.records import content_hash
from supervisor.gossip.wire.codec import to_record

MAGIC: Final = b"SK\x01"
SUBJECT: Final = "key fetch"


class KeyRequest(NamedTuple):
    ring: bytes
    public_key: bytes
    expulsion_id: bytes  # The latest expulsion that the requester knows.


def encode_request(request: KeyRequest) -> bytes:
    return MAGIC + encode(request)


def parse_request(data: bytes) -> KeyRequest | None:
    try:
        value = decode(data.removeprefix(MAGIC), thing=SUBJECT)
    except InputError:
        return None
    match value:
        case [bytes(ring), bytes(key), bytes(expulsion_id)] if len(key) == PUBLIC_KEY_SIZE:
            return KeyRequest(ring, key, expulsion_id)
        case _:
            return None


def build_response(responder: MemberKey, request: KeyRequest, document: Record) -> bytes:
    signature = responder.sign(_encode_for_signing(request, document))
    return seal_for(request.public_key, encode([responder.public_key, signature, document]))


def open_response(
    requester: MemberKey, request: KeyRequest, data: bytes
) -> tuple[MemberId, Record] | None:
    """Return the responder and the key document, or None if the response is invalid."""
    try:
        public_key, signature, fields = decode(requester.unseal(data), thing=SUBJECT)
        document = to_record(fields)
    except CryptoError, InputError, Refused, TypeError, ValueError:
        return None
    is_valid = (
        document.key == DOCUMENT_KEY
        and verify_record(document, request.ring)
        and verify(public_key, _encode_for_signing(request, document), signature)
    )
    return (member_id(public_key), document) if is_valid else None


def _encode_for_signing(request: KeyRequest, document: Record) -> bytes:
    return b"stead key fetch" + encode([*request, content_hash(document)])
