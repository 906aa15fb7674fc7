"""The evidence that a locked ring permits a write. It is stored after the record's signature.

A proof needs nothing but the operator list to be verified, so all hosts reach the same result, also
years after the writer has left.
"""

from __future__ import annotations

from hashlib import blake2b
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.errors import InputError
from steadlib.messages import from_plain, to_plain
from steadlib.wire import decode, encode
from supervisor.base.control.messages import Revision
from supervisor.gossip.keys.identity import PUBLIC_KEY_SIZE, MemberKey, verify
from supervisor.gossip.messages import Record
from supervisor.model.lock.grants import Grant

DIGEST_SIZE: Final = 16


class Intent(Struct, frozen=True, array_like=True):
    """What an operator has decided with one revision of a document.

    `allowed` holds what hosts may write after it (see progress.py). `releases` holds the releases
    that hosts may download without finding them in their channel.
    """

    key: str
    revision: Revision = 0
    allowed: tuple[str, ...] = ()
    releases: tuple[str, ...] = ()

    @property
    def message(self) -> bytes:
        return b"stead intent" + encode(to_plain(self))

    @property
    def digest(self) -> bytes:
        return blake2b(self.message, digest_size=DIGEST_SIZE).digest()


class Approval(Struct, frozen=True, array_like=True):
    """An intent that a grant's key has signed, or that the operator list carries."""

    intent: Intent
    grant: Grant | None = None
    signature: bytes = b""


class Proof(Struct, frozen=True, array_like=True):
    """The approvals on which a write relies, and the *seal*, a signature by the acting `key`.

    That key is the grant's if an operator makes the write. Otherwise it is the key that the intent
    or the `permit` entitles.
    """

    approval: Approval | None
    permit: Approval | None = None
    key: bytes = b""
    seal: bytes = b""

    def sealed(self, subject: bytes, key: MemberKey) -> bytes:
        """Return the encoded proof with a seal that ties it to `subject`."""
        unsealed = replace(self, key=key.public_key)
        return encode(
            to_plain(replace(unsealed, seal=key.sign(_encode_for_seal(unsealed, subject))))
        )

    def is_sealed(self, subject: bytes) -> bool:
        return verify_safely(self.key, _encode_for_seal(self, subject), self.seal)


def _encode_for_seal(proof: Proof, subject: bytes) -> bytes:
    return b"stead proof" + encode([subject, to_plain(replace(proof, seal=b""))])


def verify_safely(key: bytes, message: bytes, signature: bytes) -> bool:
    """Verify a signature whose key and length have not been checked."""
    return len(key) == PUBLIC_KEY_SIZE and len(signature) == 64 and verify(key, message, signature)


def get_subject(record: Record) -> bytes:
    """Return what a record's seal covers: everything in the record except the proof."""
    return blake2b(encode(record.with_proof(b""))).digest()


def parse_canonical[T](data: bytes, value_type: type[T]) -> T | None:
    """Decode a value, or return None unless `data` is its only encoding.

    Other encodings would let any member make copies of a record that displace its history.
    """
    try:
        value = from_plain(decode(data, thing="proof"), value_type, thing="proof")
    except InputError:
        return None
    return value if encode(to_plain(value)) == data else None
