"""The Ed25519 identity key of a member, and the signatures made with it.

A member ID is the fingerprint of the member's public key. Addresses and names are never used as IDs
because they can be reused. Signed data includes the ring ID and the message type, so that a
signature is not valid in any other context. The fields of an announcement are range-checked
together with its signature.
"""

from __future__ import annotations

from collections.abc import Callable
from hashlib import blake2b
from ipaddress import ip_address

from nacl.bindings import (
    crypto_box_seal,
    crypto_box_seal_open,
    crypto_sign,
    crypto_sign_ed25519_pk_to_curve25519,
    crypto_sign_ed25519_sk_to_curve25519,
    crypto_sign_open,
    crypto_sign_seed_keypair,
)
from nacl.exceptions import CryptoError

from steadlib.limits import RING_GENERATION_MAX, RING_NAME_MAX
from steadlib.wire import encode
from supervisor.gossip.messages import SIGNATURE_SIZE, Announcement, MemberId, Record, RecordVersion

PUBLIC_KEY_SIZE = 32
SESSION_ID_SIZE = 8
# The arguments are the public key, the message and the signature.
Verify = Callable[[bytes, bytes, bytes], bool]


def member_id(public_key: bytes) -> MemberId:
    """Return the 16-byte member ID for a public key."""
    return blake2b(public_key, digest_size=16).digest()


class MemberKey:
    """A member's key pair, derived from a secret 32-byte `seed`."""

    __slots__ = ("_secret", "id", "public_key", "seed")

    def __init__(self, seed: bytes) -> None:
        self.seed = seed
        self.public_key, self._secret = crypto_sign_seed_keypair(seed)
        self.id = member_id(self.public_key)

    def unseal(self, sealed: bytes) -> bytes:
        """Decrypt a message that `seal_for` encrypted for this member.

        Raise CryptoError or ValueError for any other input.
        """
        public_key = crypto_sign_ed25519_pk_to_curve25519(self.public_key)
        secret = crypto_sign_ed25519_sk_to_curve25519(self._secret)
        plaintext: bytes = crypto_box_seal_open(sealed, public_key, secret)
        return plaintext

    def sign(self, message: bytes) -> bytes:
        """Return the 64-byte signature of the message."""
        signed: bytes = crypto_sign(message, self._secret)
        return signed[:SIGNATURE_SIZE]


def seal_for(public_key: bytes, message: bytes) -> bytes:
    """Encrypt a message anonymously for the member with the given public key.

    The ciphertext is 48 bytes longer than the message. Raise ValueError or RuntimeError if the key
    is invalid.

    libsodium derives the encryption key from the identity key, so a member does not need to publish
    or store a second key.
    """
    sealed: bytes = crypto_box_seal(message, crypto_sign_ed25519_pk_to_curve25519(public_key))
    return sealed


def verify(public_key: bytes, message: bytes, signature: bytes) -> bool:
    """Return whether the signature is valid. This takes about 60 microseconds."""
    try:
        crypto_sign_open(signature + message, public_key)
    except CryptoError, ValueError, TypeError:
        return False
    return True


def announce(
    key: MemberKey,
    *,
    ring: bytes,
    generation: int,
    incarnation: int,
    session: bytes,
    host: str,
    port: int,
    name: str,
    departing: bool = False,
) -> Announcement:
    """Create a signed announcement, with which a member states its address and that it is alive."""
    unsigned = Announcement(
        key.public_key, generation, incarnation, session, host, port, name, departing, signature=b""
    )
    return unsigned._replace(signature=key.sign(_encode_announcement_for_signing(unsigned, ring)))


def verify_announcement(
    announcement: Announcement, ring_id: bytes, verify: Verify = verify
) -> bool:
    """Return whether the announcement has valid field values and a valid signature.

    The field types are checked by the codec.
    """
    fields = announcement
    return (
        len(fields.public_key) == PUBLIC_KEY_SIZE
        and len(fields.session) == SESSION_ID_SIZE
        and len(fields.signature) == SIGNATURE_SIZE
        and 0 < fields.generation <= RING_GENERATION_MAX
        and 0 <= fields.incarnation <= RING_GENERATION_MAX
        and 0 < fields.port < 1 << 16
        and len(fields.name) <= RING_NAME_MAX
        and fields.name.isprintable()
        and _is_unicast_ip(fields.host)
        and verify(
            fields.public_key, _encode_announcement_for_signing(fields, ring_id), fields.signature
        )
    )


def sign_record(
    key: MemberKey, *, ring: bytes, record_key: str, version: RecordVersion, body: bytes | None
) -> Record:
    unsigned = Record(record_key, version, author=key.public_key, signature=b"", body=body)
    return unsigned._replace(signature=key.sign(_encode_record_for_signing(unsigned, ring)))


def verify_record(record: Record, ring_id: bytes, verify: Verify = verify) -> bool:
    """Return whether the record is signed by its author.

    The author's permission to write the record is checked in records/records.py.
    """
    signature = record.signature[:SIGNATURE_SIZE]
    return (
        len(record.author) == PUBLIC_KEY_SIZE
        and len(signature) == SIGNATURE_SIZE
        and verify(record.author, _encode_record_for_signing(record, ring_id), signature)
    )


def _encode_announcement_for_signing(announcement: Announcement, ring_id: bytes) -> bytes:
    # The slice leaves out the last field, which is the signature.
    return b"stead announcement" + encode([ring_id, *announcement[:-1]])


def _encode_record_for_signing(record: Record, ring_id: bytes) -> bytes:
    return b"stead record" + encode(
        [ring_id, record.key, *record.version, record.author, record.body]
    )


def _is_unicast_ip(host: str) -> bool:
    try:
        address = ip_address(host)
    except ValueError:
        return False
    return not (address.is_unspecified or address.is_multicast) and "%" not in host
