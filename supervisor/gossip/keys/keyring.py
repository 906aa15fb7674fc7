"""Encrypt and decrypt ring traffic with an immutable keyring.

A datagram or frame has the following layout, with sizes in bytes:

    "SR" | version 1 | purpose 1 | ring id 8 | key id 8 | nonce 24 | XChaCha20-Poly1305(plain)

The primary key encrypts, and up to four more keys are accepted for decryption, so that keys can be
rotated without interrupting traffic. Everything before the nonce is authenticated as associated
data, so a message is only valid for its own ring, key and purpose.

An empty keyring writes an all-zero key ID followed by plaintext, which only other empty keyrings
accept. The driver restricts such traffic to the loopback interface.

A rejection carries only a one-word reason, which is used for counters.
"""

from __future__ import annotations

from enum import StrEnum
from hashlib import blake2b

from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_decrypt as _open
from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_encrypt as _seal
from nacl.exceptions import CryptoError

from steadlib.errors import LimitError
from steadlib.limits import RING_KEYS_MAX

MAGIC = b"SR\x01"
# Values of the purpose byte. COMMAND is used by supervisor/ring/remote_commands/conversation.py.
UDP, TCP, COMMAND = 1, 2, 3
SNAPSHOT_PURPOSE = 4  # The purpose used by supervisor/features/snapshots/content.py.
NONCE = 24  # The nonce size in bytes.
HEADER_SIZE = len(MAGIC) + 1 + 8 + 8  # The magic, the purpose, the ring ID and the key ID.
TAG_SIZE = 16
OVERHEAD = HEADER_SIZE + NONCE + TAG_SIZE
PLAINTEXT_KEY_ID = bytes(8)  # The key ID of an unencrypted message.
KEY_SIZE = 32


class Reason(StrEnum):
    """The reason why a message was rejected."""

    SIZE = "size"  # The message is too short or too long.
    MAGIC = "magic"  # The message uses a different protocol or protocol version.
    PURPOSE = "purpose"  # A datagram arrived on a stream, or vice versa.
    RING = "ring"  # The message belongs to a different ring.
    PLAIN = "plain"  # An encrypted ring received plaintext, or vice versa.
    KEY = "key"  # The key is not in the keyring.
    TAG = "tag"  # The message was altered, or was not encrypted with the key in its header.
    SHAPE = "shape"  # The payload is not a well-formed message.
    REPLAY = "replay"
    RECEIVER = "receiver"  # The message is addressed to a different member.


class Refused(Exception):  # noqa: N818  an expected result, handled within the gossip code
    """The received data is invalid or is addressed to a different receiver."""

    def __init__(self, reason: Reason) -> None:
        super().__init__(reason)
        self.reason = reason


def key_id(raw: bytes) -> bytes:
    """Return an 8-byte ID that identifies the key without revealing it."""
    return blake2b(raw, digest_size=8, person=b"stead ring key").digest()


def read_key_id(message: bytes) -> bytes:
    """Return the ID of the key that a message's header names."""
    return message[HEADER_SIZE - 8 : HEADER_SIZE]


def ring_id(name: str) -> bytes:
    """Return the 8-byte ID for a ring name."""
    return blake2b(name.encode(), digest_size=8, person=b"stead ring").digest()


class Keyring:
    """The encryption keys of a ring.

    `primary` is used to encrypt, and any key in `keys` can decrypt. Without a primary key, messages
    are sent as plaintext.
    """

    __slots__ = ("_headers", "_keys", "primary", "primary_id", "ring", "ring_id")

    def __init__(
        self, ring: str, primary: bytes | None = None, secondaries: tuple[bytes, ...] = ()
    ) -> None:
        all_keys = () if primary is None else tuple(dict.fromkeys((primary, *secondaries)))
        assert all(len(raw) == KEY_SIZE for raw in all_keys)
        if len(all_keys) > RING_KEYS_MAX:
            raise LimitError(
                f"keys of ring {ring}",
                f"exceed the limit of {RING_KEYS_MAX}",
                next="remove an unused key: stead ring key remove",
            )
        self.ring, self.primary = ring, primary
        self.ring_id = ring_id(ring)
        self.primary_id = PLAINTEXT_KEY_ID if primary is None else key_id(primary)
        self._keys = {key_id(raw): raw for raw in all_keys}
        self._headers = {
            purpose: MAGIC + bytes([purpose]) + self.ring_id + self.primary_id
            for purpose in (UDP, TCP, COMMAND, SNAPSHOT_PURPOSE)
        }

    @property
    def key_ids(self) -> tuple[bytes, ...]:
        """The key IDs, starting with that of the primary key."""
        return tuple(self._keys)

    @property
    def keys(self) -> tuple[bytes, ...]:
        """The raw keys, starting with the primary key."""
        return tuple(self._keys.values())

    def seal(self, plaintext: bytes, *, purpose: int, nonce: bytes) -> bytes:
        """Encrypt a message with the primary key and prepend the header.

        If the keyring has a key, the result is OVERHEAD bytes longer than `plaintext`. `nonce` must
        be 24 random bytes and must never be reused.
        """
        header = self._headers[purpose]
        if self.primary is None:
            return header + plaintext
        sealed: bytes = _seal(plaintext, header, nonce, self.primary)
        return header + nonce + sealed

    def uses_primary(self, data: bytes) -> bool:
        """Return whether the header of the encrypted data names the primary key."""
        return data[:HEADER_SIZE].endswith(self.primary_id)

    def open(self, data: bytes, *, purpose: int) -> bytes:
        """Decrypt a message. Invalid input raises Refused and no other exception."""
        if len(data) < HEADER_SIZE:
            raise Refused(Reason.SIZE)
        header = data[:HEADER_SIZE]
        raw = self.primary if header == self._headers[purpose] else self._find_key(header, purpose)
        if raw is None:
            return data[HEADER_SIZE:]
        if len(data) < OVERHEAD:
            raise Refused(Reason.SIZE)
        try:
            plaintext: bytes = _open(
                data[HEADER_SIZE + NONCE :], header, data[HEADER_SIZE : HEADER_SIZE + NONCE], raw
            )
        except CryptoError:
            raise Refused(Reason.TAG) from None
        return plaintext

    def _find_key(self, header: bytes, purpose: int) -> bytes:
        """Return the secondary key that the header names, or raise Refused with the reason."""
        # The offsets follow the layout in the module docstring.
        if header[:3] != MAGIC:
            raise Refused(Reason.MAGIC)
        if header[3] != purpose:
            raise Refused(Reason.PURPOSE)
        if header[4:12] != self.ring_id:
            raise Refused(Reason.RING)
        header_key_id = header[12:]
        if (header_key_id == PLAINTEXT_KEY_ID) != (self.primary is None):
            raise Refused(Reason.PLAIN)
        raw = self._keys.get(header_key_id)
        if raw is None:
            raise Refused(Reason.KEY)
        return raw
