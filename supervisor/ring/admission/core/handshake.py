"""The handshake through which a new host obtains the ring key on the ring's TCP port.

It consists of four messages, with sizes in bytes:

    host   → member   MAGIC | ring id 8 | host's key 32
    member → host     MAGIC | member's key 32 | ring's public key 32 | signature 64
    host   → member   encrypted: ["proof", {…}]
    member → host     encrypted: ["key", text of the ring key] or ["refused", text]

The member generates an X25519 key for each handshake, and the host generates one at each start.
Neither key is stored, so recorded traffic cannot be decrypted if another key leaks later.

The member signs its response with an Ed25519 key that all members share. The host knows that key's
fingerprint in advance, so an impostor can neither obtain the proof nor supply a false ring key.

A proof is tied to `Session.binding`, which covers the ring, the purpose and both X25519 keys, so it
cannot be reused in another handshake.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from hashlib import blake2b
from typing import Any, Final

from nacl.exceptions import CryptoError
from nacl.public import Box, PrivateKey, PublicKey

from steadlib.errors import FormatError, TrustError
from steadlib.limits import JOIN_FRAME_MAX
from steadlib.wire import decode, encode
from supervisor.gossip.keys.identity import MemberKey, member_id, verify
from supervisor.gossip.keys.keyring import ring_id
from supervisor.gossip.messages import SIGNATURE_SIZE

MAGIC: Final = b"SJ\x01"
KEY_SIZE: Final = 32
RING_ID_SIZE: Final = 8
ERROR_SUBJECT: Final = "join handshake"
RING_KEY_PURPOSE: Final = "ring key"  # The purpose string for a proof that requests the ring key.


def fingerprint(ring_public_key: bytes) -> str:
    """Return the 32-digit hex fingerprint of a ring's public key. It is not secret."""
    return member_id(ring_public_key).hex()


@dataclass(frozen=True, slots=True)
class Session:
    """The encrypted session that the first two messages establish."""

    binding: bytes  # The 32-byte value that a proof must include.
    _box: Box = field(repr=False)

    def seal(self, kind: str, value: Any) -> bytes:
        sealed: bytes = self._box.encrypt(encode([kind, value]))
        return sealed

    def open(self, data: bytes) -> tuple[str, Any]:
        """Decrypt a message and return its kind and value.

        Raise TrustError if it was tampered with and FormatError if it is malformed.
        """
        try:
            plain = self._box.decrypt(data)
        except CryptoError, ValueError, TypeError:
            raise TrustError(ERROR_SUBJECT, "a message was modified in transit") from None
        match decode(plain, thing=ERROR_SUBJECT, limit=JOIN_FRAME_MAX):
            case [str(kind), value]:
                return kind, value
            case _:
                raise FormatError(ERROR_SUBJECT, "received a malformed message")


def _create_session(
    ring: bytes, purpose: str, ring_public_key: bytes, host_key: bytes, member_key: bytes, box: Box
) -> Session:
    parts = encode([purpose, ring, ring_public_key, host_key, member_key])
    return Session(blake2b(parts, digest_size=32, person=b"stead join").digest(), box)


def _create_box(private_key: PrivateKey, peer_public_key: bytes) -> Box:
    try:
        return Box(private_key, PublicKey(peer_public_key))
    except CryptoError, ValueError, TypeError:
        # A low-order public key would make the shared secret predictable.
        raise TrustError(ERROR_SUBJECT, "the peer's key is not valid") from None


def _encode_offer_for_signing(ring: bytes, host_key: bytes, member_key: bytes) -> bytes:
    return b"stead join offer" + encode([ring, host_key, member_key])


# --- The new host's side


def build_request(ring: str, private_key: PrivateKey) -> bytes:
    """Build the first message of the handshake."""
    return MAGIC + ring_id(ring) + bytes(private_key.public_key)


def accept_offer(
    data: bytes,
    ring: str,
    private_key: PrivateKey,
    expected_fingerprint: str,
    purpose: str = RING_KEY_PURPOSE,
) -> Session:
    """Verify the member's response and return the session.

    Raise TrustError unless the response is signed by the ring with the `expected_fingerprint`
    fingerprint, and FormatError if it is malformed.
    """
    if len(data) != len(MAGIC) + 2 * KEY_SIZE + SIGNATURE_SIZE or not data.startswith(MAGIC):
        raise FormatError(ERROR_SUBJECT, "the response is not from a ring member")
    payload = data[len(MAGIC) :]
    member_key = payload[:KEY_SIZE]
    ring_public_key = payload[KEY_SIZE : 2 * KEY_SIZE]
    signature = payload[2 * KEY_SIZE :]
    if fingerprint(ring_public_key) != expected_fingerprint:
        raise TrustError(
            f"ring {ring}",
            f"its fingerprint is {fingerprint(ring_public_key)}, but {expected_fingerprint} was "
            "expected",
            next="check the fingerprint with stead ring token list on a member",
        )
    host_key = bytes(private_key.public_key)
    if not verify(
        ring_public_key, _encode_offer_for_signing(ring_id(ring), host_key, member_key), signature
    ):
        raise TrustError(f"ring {ring}", "the signature of its response is not valid")
    return _create_session(
        ring_id(ring),
        purpose,
        ring_public_key,
        host_key,
        member_key,
        _create_box(private_key, member_key),
    )


# --- The member's side


def parse_request(data: bytes, ring: bytes) -> bytes | None:
    """Return the host's public key if `data` starts a handshake with this ring, else None."""
    if len(data) != len(MAGIC) + RING_ID_SIZE + KEY_SIZE or not data.startswith(MAGIC + ring):
        return None
    return data[-KEY_SIZE:]


def build_offer(
    ring_signing_key: MemberKey,
    ring: bytes,
    host_key: bytes,
    private_key: PrivateKey,
    purpose: str = RING_KEY_PURPOSE,
) -> tuple[bytes, Session]:
    """Return the signed response to a host's first message, and the session.

    Raise TrustError if the host's key is invalid.
    """
    member_key = bytes(private_key.public_key)
    response = (
        MAGIC
        + member_key
        + ring_signing_key.public_key
        + ring_signing_key.sign(_encode_offer_for_signing(ring, host_key, member_key))
    )
    return response, _create_session(
        ring,
        purpose,
        ring_signing_key.public_key,
        host_key,
        member_key,
        _create_box(private_key, host_key),
    )
