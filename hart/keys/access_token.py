"""Create and parse access tokens.

A token consists of a prefix, a public ID, 32 random bytes and a checksum. The prefix lets secret
scanners recognize tokens, and the checksum detects typos. Servers store only a digest of the token.

This module does not handle permissions.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import re
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

ID_BYTES: Final = 10
SECRET_BYTES: Final = 32
_CHECK_BYTES: Final = 3
# The lengths of the three parts in unpadded base32.
_ID_CHARS = 16
_SECRET_CHARS = 52
_CHECK_CHARS = 5


@dataclass(frozen=True, slots=True)
class PresentedToken:
    """The public ID and the digest of a well-formed token."""

    public_id: str
    digest: bytes


@dataclass(frozen=True, slots=True)
class TokenFormat:
    """The token format of one kind of server.

    `person` is the BLAKE2b personalization string, which keeps the digests of different formats
    distinct.
    """

    prefix: str
    person: bytes

    def mint(self, identity: bytes, secret: bytes) -> str:
        """Build a token from a random 10-byte public ID and a random 32-byte secret."""
        assert len(identity) == ID_BYTES, len(identity)
        assert len(secret) == SECRET_BYTES, len(secret)
        body = self.prefix + _encode_base32(identity) + _encode_base32(secret)
        return body + _compute_checksum(body)

    def new(self, random_bytes: Callable[[int], bytes]) -> tuple[str, PresentedToken]:
        """Generate a token, and return it together with the ID and digest to store."""
        token = self.mint(random_bytes(ID_BYTES), random_bytes(SECRET_BYTES))
        presented = self.present(token)
        assert presented is not None, "mint returns a valid token"
        return token, presented

    def present(self, token: str) -> PresentedToken | None:
        """Parse a token, or return None if its format or checksum is invalid."""
        encoded_length = _ID_CHARS + _SECRET_CHARS + _CHECK_CHARS
        # The prefix is followed by exactly that many lowercase base32 characters.
        if not re.fullmatch(rf"{self.prefix}[a-z2-7]{{{encoded_length}}}", token):
            return None
        body, checksum = token[:-_CHECK_CHARS], token[-_CHECK_CHARS:]
        if not hmac.compare_digest(_compute_checksum(body), checksum):
            return None
        digest = hashlib.blake2b(token.encode(), digest_size=32, person=self.person).digest()
        public_id = body.removeprefix(self.prefix)[:_ID_CHARS]
        return PresentedToken(public_id, digest)


def _encode_base32(raw: bytes) -> str:
    return base64.b32encode(raw).decode().rstrip("=").lower()


def _compute_checksum(body: str) -> str:
    return _encode_base32(
        hashlib.blake2b(body.encode(), digest_size=_CHECK_BYTES, person=b"stead-check").digest()
    )
