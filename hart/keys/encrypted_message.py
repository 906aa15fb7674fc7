"""Encrypt service configuration, files and origin secrets as text messages.

There are two formats, neither of which has a trailing newline:

    BOX-1                      ANONYMOUS-BOX-1
    <sender's key name>        <receiver's key name>
    <receiver's key name>      <base64 of the sealed box>
    <base64 of the nonce>
    <base64 of the box>

BOX-1 uses X25519-XSalsa20-Poly1305 with the sender's secret key and the receiver's public key, so
it authenticates the sender. ANONYMOUS-BOX-1 is a libsodium sealed box and has no sender. The caller
looks up the keys by the names in the message.

Ring traffic is encrypted separately, by `supervisor/gossip/wire/codec.py`.
"""

from __future__ import annotations

import base64
import secrets
from dataclasses import dataclass
from typing import Final

from nacl import bindings
from nacl.exceptions import CryptoError

from hart.keys.format import KeyName, PublicBoxKey, SecretBoxKey, decode_base64
from steadlib.errors import FormatError, LimitError, TrustError
from steadlib.limits import MIB
from steadlib.text import decode_text

# A message holds a configuration or a file that is sent to a service.
SEALED_TEXT_MAX: Final = 16 * MIB
_SIGNED = "BOX-1"
_ANONYMOUS = "ANONYMOUS-BOX-1"


@dataclass(frozen=True, slots=True, kw_only=True)
class Sealed:
    """An encrypted message. `sender` and the 24-byte `nonce` are None if it is anonymous."""

    sender: KeyName | None
    receiver: KeyName
    nonce: bytes | None
    box: bytes

    @classmethod
    def parse(cls, text: str | bytes, *, thing: str = "encrypted message") -> Sealed:
        """Parse a message, or raise a FormatError that names the invalid line."""
        if len(text) > SEALED_TEXT_MAX:
            raise LimitError(thing, f"is larger than {SEALED_TEXT_MAX} bytes")
        lines = decode_text(text, subject=thing).rstrip().split("\n")
        line_count = {_SIGNED: 5, _ANONYMOUS: 3}.get(lines[0].strip())
        if line_count is None:
            raise FormatError(thing, f"line 1: expected {_SIGNED} or {_ANONYMOUS}")
        if len(lines) != line_count:
            raise FormatError(thing, f"has {len(lines)} lines, not {line_count}")
        box = decode_base64(lines[-1].strip(), thing=thing, where=f"line {line_count}")
        if line_count == 3:
            return cls(sender=None, receiver=KeyName.parse(lines[1].strip()), nonce=None, box=box)
        nonce = decode_base64(lines[3].strip(), thing=thing, where="line 4")
        if len(nonce) != bindings.crypto_box_NONCEBYTES:
            raise FormatError(
                thing,
                f"line 4: the nonce has {len(nonce)} bytes, expected "
                f"{bindings.crypto_box_NONCEBYTES}",
            )
        return cls(
            sender=KeyName.parse(lines[1].strip()),
            receiver=KeyName.parse(lines[2].strip()),
            nonce=nonce,
            box=box,
        )

    def text(self) -> str:
        box = base64.b64encode(self.box).decode()
        if self.sender is None or self.nonce is None:
            return f"{_ANONYMOUS}\n{self.receiver}\n{box}"
        nonce = base64.b64encode(self.nonce).decode()
        return f"{_SIGNED}\n{self.sender}\n{self.receiver}\n{nonce}\n{box}"

    def open(self, receiver: SecretBoxKey, sender: PublicBoxKey | None = None) -> bytes:
        """Decrypt the message, or raise TrustError if the receiver or sender does not match."""
        subject = f"encrypted message to {self.receiver}"
        sender_name = None if sender is None else sender.key
        if (receiver.key, sender_name) != (self.receiver, self.sender):
            raise TrustError(
                subject,
                f"cannot be decrypted with {receiver.key} from "
                f"{sender_name or 'an anonymous sender'}",
            )
        try:
            if sender is None or self.nonce is None:
                return bindings.crypto_box_seal_open(self.box, receiver.public.raw, receiver.raw)
            return bindings.crypto_box_open(self.box, self.nonce, sender.raw, receiver.raw)
        except CryptoError, ValueError:  # A box that is too short raises ValueError.
            raise TrustError(
                subject, "cannot be decrypted: it was modified or encrypted with different keys"
            ) from None


def seal(
    message: bytes,
    receiver: PublicBoxKey,
    sender: SecretBoxKey | None = None,
    *,
    nonce: bytes | None = None,
) -> Sealed:
    """Encrypt a message for `receiver`, anonymously unless a `sender` is given.

    `nonce` has 24 bytes and is random by default. It must never be reused with the same pair of
    keys.
    """
    if sender is None:
        return Sealed(
            sender=None,
            receiver=receiver.key,
            nonce=None,
            box=bindings.crypto_box_seal(message, receiver.raw),
        )
    box_nonce = secrets.token_bytes(bindings.crypto_box_NONCEBYTES) if nonce is None else nonce
    box = bindings.crypto_box(message, box_nonce, receiver.raw, sender.raw)
    return Sealed(sender=sender.key, receiver=receiver.key, nonce=box_nonce, box=box)
