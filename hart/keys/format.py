"""Define the key types, and read and write them in Habitat's key file format.

A key file has four lines and no trailing newline: a tag, `<name>-<14 digits>`, an empty line, and
the raw key in base64.

    Kind             Tag        File name             Raw bytes
    signing, public  SIG-PUB-1  <name>-<rev>.pub      32, Ed25519
    signing, secret  SIG-SEC-1  <name>-<rev>.sig.key  64, seed then public key
    box, public      BOX-PUB-1  <name>-<rev>.pub      32, Curve25519
    box, secret      BOX-SEC-1  <name>-<rev>.box.key  32
    ring, secret     SYM-SEC-1  <name>-<rev>.sym.key  32, XSalsa20-Poly1305

Box keys are encryption keys. Those of origins (package publishers), users (`jane`) and services
(`redis.default@acme`) differ only in their names. A ring key is shared by the hosts of a ring.

The parser tolerates a byte order mark, CRLF, trailing whitespace and extra lines. The tag and the
name must match exactly, and the base64 must be canonical. A secret signing key must contain the
matching public key, because signing with a wrong one would leak the secret.

A fingerprint is `SHA256:` followed by the SHA-256 digest of the raw public key in unpadded base64.
This command computes the same digest:

    tail -n 1 FILE | base64 -d | openssl dgst -sha256 -binary | base64

A secret key has the fingerprint of its public key. A ring key has no public part, so its
fingerprint is the hash of the string `stead ring key` and the raw key. It serves only to check
whether two hosts have the same key.

In every key class, `key` is the key's name and `raw` or `raw64` is the key material. A parameter
named `thing` is the subject of error messages, such as a file name.

See `hart/keys/cache.py` for key storage and `hart/keys/encrypted_message.py` for encryption.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import os
import re
from dataclasses import dataclass, field
from datetime import UTC, datetime
from enum import StrEnum
from typing import ClassVar, assert_never

from nacl import bindings
from nacl.bindings import crypto_sign, crypto_sign_open, crypto_sign_seed_keypair
from nacl.exceptions import BadSignatureError

from steadlib.errors import FormatError, LimitError, TrustError
from steadlib.limits import KEY_NAME_MAX, KEY_TEXT_MAX
from steadlib.text import decode_text, normalize_newlines

# For example, `acme-20260101120000` or `redis.default@acme-20260101120000`.
_KEY_NAME = re.compile(r"(?P<name>[A-Za-z0-9_][A-Za-z0-9_.@+-]*)-(?P<revision>[0-9]{14})")
_REVISION_SUFFIX_LENGTH = 15  # A dash and 14 digits.

# Text that has the form of a tag, such as `SIG-PUB-1`.
_TAG_PATTERN = re.compile(r"[A-Z]+(?:-[A-Z]+)*-[0-9]{1,2}")


class KeyKind(StrEnum):
    """The type of a key. The value is the first line of the key file."""

    SIGNING_PUBLIC = "SIG-PUB-1"
    SIGNING_SECRET = "SIG-SEC-1"  # noqa: S105  the tag, not a secret
    BOX_PUBLIC = "BOX-PUB-1"
    BOX_SECRET = "BOX-SEC-1"  # noqa: S105  the tag, not a secret
    RING = "SYM-SEC-1"

    @property
    def suffix(self) -> str:
        """The file name suffix. Both kinds of public key use the same one."""
        match self:
            case KeyKind.SIGNING_PUBLIC | KeyKind.BOX_PUBLIC:
                return "pub"
            case KeyKind.SIGNING_SECRET:
                return "sig.key"
            case KeyKind.BOX_SECRET:
                return "box.key"
            case KeyKind.RING:
                return "sym.key"
            case _:
                assert_never(self)

    @property
    def is_secret(self) -> bool:
        return self.suffix != "pub"


@dataclass(frozen=True, slots=True, order=True)
class KeyName:
    """A key identifier, `<name>-<revision>`. The revision is a 14-digit UTC timestamp."""

    name: str
    revision: str

    def __post_init__(self) -> None:
        if len(self.name) > KEY_NAME_MAX:
            raise FormatError(
                f"key name {self.name[:32]}…", f"is longer than {KEY_NAME_MAX} characters"
            )
        match = _KEY_NAME.fullmatch(str(self))
        if match is None or match["name"] != self.name:
            raise FormatError(f"key name {str(self)!r}", "is not <name>-<14 digits>")

    @classmethod
    def parse(cls, text: str) -> KeyName:
        """Parse `<name>-<14 digits>` by splitting at the last dash, or raise FormatError."""
        name, _, revision = text.rpartition("-")
        max_length = KEY_NAME_MAX + _REVISION_SUFFIX_LENGTH
        if len(text) > max_length:
            raise FormatError(f"key name {text[:32]!r}…", f"is longer than {max_length} characters")
        if not _KEY_NAME.fullmatch(text):
            raise FormatError(f"key name {text!r}", "is not <name>-<14 digits>")
        return cls(name, revision)

    def file_name(self, kind: KeyKind) -> str:
        return f"{self}.{kind.suffix}"

    def __str__(self) -> str:
        return f"{self.name}-{self.revision}"


@dataclass(frozen=True, slots=True)
class PublicSigningKey:
    """An Ed25519 public key for verifying signatures. `raw` has 32 bytes."""

    key: KeyName
    raw: bytes
    kind: ClassVar[KeyKind] = KeyKind.SIGNING_PUBLIC

    def __post_init__(self) -> None:
        _require_length(self.key, self.raw, 32)

    @property
    def fingerprint(self) -> str:
        return _compute_fingerprint(self.raw)

    def open(self, signed: bytes) -> bytes:
        """Verify `signed`, a signature followed by a message, and return the message.

        Raise TrustError if the signature is invalid.
        """
        try:
            return crypto_sign_open(signed, self.raw)
        except BadSignatureError:
            raise TrustError(f"signature by {self.key}", "is not valid") from None

    def text(self) -> str:
        return _format_key(self.kind, self.key, self.raw)


@dataclass(frozen=True, slots=True)
class SecretSigningKey:
    """An Ed25519 secret key for signing.

    `raw64` uses libsodium's layout, which is the 32-byte seed followed by the public key.
    """

    key: KeyName
    raw64: bytes = field(repr=False)
    kind: ClassVar[KeyKind] = KeyKind.SIGNING_SECRET

    def __post_init__(self) -> None:
        _require_length(self.key, self.raw64, 64)
        public, _ = crypto_sign_seed_keypair(self.raw64[:32])
        if public != self.raw64[32:]:
            raise FormatError(
                f"key {self.key}",
                "its secret and public key do not match",
                reason="mismatched_pair",
            )

    @property
    def public(self) -> PublicSigningKey:
        return PublicSigningKey(self.key, self.raw64[32:])

    @property
    def fingerprint(self) -> str:
        return self.public.fingerprint

    def sign(self, message: bytes) -> bytes:
        """Return a deterministic 64-byte signature followed by the message."""
        return crypto_sign(message, self.raw64)

    def text(self) -> str:
        return _format_key(self.kind, self.key, self.raw64)


@dataclass(frozen=True, slots=True)
class PublicBoxKey:
    """A 32-byte Curve25519 public key. See `hart/keys/encrypted_message.py` for its use."""

    key: KeyName
    raw: bytes
    kind: ClassVar[KeyKind] = KeyKind.BOX_PUBLIC

    def __post_init__(self) -> None:
        _require_length(self.key, self.raw, 32)

    @property
    def fingerprint(self) -> str:
        return _compute_fingerprint(self.raw)

    def text(self) -> str:
        return _format_key(self.kind, self.key, self.raw)


@dataclass(frozen=True, slots=True)
class SecretBoxKey:
    """A secret key for decrypting messages and for encrypting them as a known sender.

    `raw` has 32 bytes, and the public key is derived from it.
    """

    key: KeyName
    raw: bytes = field(repr=False)
    kind: ClassVar[KeyKind] = KeyKind.BOX_SECRET

    def __post_init__(self) -> None:
        _require_length(self.key, self.raw, 32)

    @property
    def public(self) -> PublicBoxKey:
        return PublicBoxKey(self.key, bindings.crypto_scalarmult_base(self.raw))

    @property
    def fingerprint(self) -> str:
        return self.public.fingerprint

    def text(self) -> str:
        return _format_key(self.kind, self.key, self.raw)


@dataclass(frozen=True, slots=True)
class RingKey:
    """The 32-byte symmetric key that the members of a ring share."""

    key: KeyName
    raw: bytes = field(repr=False)
    kind: ClassVar[KeyKind] = KeyKind.RING

    def __post_init__(self) -> None:
        _require_length(self.key, self.raw, 32)

    @property
    def fingerprint(self) -> str:
        return _compute_fingerprint(b"stead ring key" + self.raw)

    def text(self) -> str:
        return _format_key(self.kind, self.key, self.raw)


Key = PublicSigningKey | SecretSigningKey | PublicBoxKey | SecretBoxKey | RingKey


def generate_signing_pair(name: str, revision: str, seed: bytes | None = None) -> SecretSigningKey:
    """Generate a secret signing key, whose `public` attribute is the public key.

    The result is deterministic if a 32-byte `seed` is given.
    """
    public, secret = crypto_sign_seed_keypair(seed if seed is not None else os.urandom(32))
    assert secret[32:] == public
    return SecretSigningKey(KeyName(name, revision), secret)


def generate_box_pair(name: str, revision: str, seed: bytes | None = None) -> SecretBoxKey:
    """Generate an encryption key for an origin, a user or a service.

    If a 32-byte `seed` is given, it is used as the secret key.
    """
    return SecretBoxKey(KeyName(name, revision), seed if seed is not None else os.urandom(32))


def generate_ring_key(name: str, revision: str, seed: bytes | None = None) -> RingKey:
    """Generate a ring key. If a 32-byte `seed` is given, it is used as the key."""
    return RingKey(KeyName(name, revision), seed if seed is not None else os.urandom(32))


def service_key_name(service: str, group: str, organisation: str) -> str:
    """Return the name of a service group's encryption key."""
    return f"{service}.{group}@{organisation}"


def revision_at(epoch_s: float) -> str:
    """Format a Unix time as a 14-digit UTC revision."""
    return datetime.fromtimestamp(epoch_s, UTC).strftime("%Y%m%d%H%M%S")


def parse_key(text: str | bytes, *, thing: str = "key") -> Key:
    """Parse the text of a key file of any kind.

    Raise a FormatError that names the invalid line, or LimitError if the text is too long.
    """
    if len(text) > KEY_TEXT_MAX:
        raise LimitError(thing, f"is larger than {KEY_TEXT_MAX} bytes: this is not a key file")
    lines = [
        line.rstrip() for line in normalize_newlines(decode_text(text, subject=thing)).split("\n")
    ]
    if not any(lines):
        raise FormatError(thing, "line 1: the file is empty")
    while not lines[0]:
        del lines[0]  # Some tools insert blank lines before a multiline value.
    tag = lines[0]
    if tag not in frozenset(KeyKind):
        raise FormatError(
            thing,
            f"line 1: {_explain_invalid_tag(tag)}",
            next=(
                "check the key file: it must have four lines, starting with the key type, such as "
                "SYM-SEC-1"
            ),
        )
    if len(lines) < 4:
        raise FormatError(thing, "has fewer than four lines")
    try:
        key = KeyName.parse(lines[1])
    except FormatError:
        # Do not quote the line, because it may be the key itself.
        raise FormatError(thing, "line 2: is not <name>-<14 digits>") from None
    raw = decode_base64(lines[3].strip(), thing=thing, where="line 4")
    try:
        return _KEY_CLASSES[KeyKind(tag)](key, raw)
    except FormatError as error:
        raise FormatError(thing, f"line 4: {error.cause}") from error


def _explain_invalid_tag(line: str) -> str:
    """Explain why the first line of a key file is not a valid tag.

    The line is quoted only if it resembles a tag, because it could be part of a secret key.
    """
    if _TAG_PATTERN.fullmatch(line):
        return f"{line!r} is not a known key type"
    if "\\n" in line:
        return "contains literal \\n sequences instead of line breaks"
    if line[:1] in ("'", '"'):
        return "begins with a quotation mark"
    return "is not a known key type"


_KEY_CLASSES: dict[KeyKind, type[Key]] = {
    KeyKind.SIGNING_PUBLIC: PublicSigningKey,
    KeyKind.SIGNING_SECRET: SecretSigningKey,
    KeyKind.BOX_PUBLIC: PublicBoxKey,
    KeyKind.BOX_SECRET: SecretBoxKey,
    KeyKind.RING: RingKey,
}


def decode_base64(text: str | bytes, *, thing: str, where: str) -> bytes:
    """Decode base64 strictly, so that any changed character is detected.

    The text must be canonical and padded, and must not contain line breaks.
    """
    try:
        raw = base64.b64decode(text, validate=True)
    except binascii.Error, ValueError:
        raise FormatError(thing, f"{where}: is not base64") from None
    if base64.b64encode(raw) != (text.encode() if isinstance(text, str) else text):
        raise FormatError(thing, f"{where}: is not canonical base64")
    return raw


def _format_key(kind: KeyKind, key: KeyName, raw: bytes) -> str:
    return f"{kind}\n{key}\n\n{base64.b64encode(raw).decode()}"


def _compute_fingerprint(data: bytes) -> str:
    return "SHA256:" + base64.b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")


def _require_length(key: KeyName, raw: bytes, length: int) -> None:
    if len(raw) != length:
        raise FormatError(f"key {key}", f"has {len(raw)} bytes, not {length}")
