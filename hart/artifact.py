"""Sign and verify files that consist of a five-line header and a payload.

    1  HART-1, or HART-2 for a package in Stead's format
    2  <key name>-<14 digits>
    3  BLAKE2b
    4  base64 of Ed25519 signature (64 bytes) || message
    5  (empty)
       payload to the end of the file

In HART-1, the signed message is the BLAKE2b-256 digest of the payload as 64 lowercase hex digits.
The payload of a package is a tar archive in a single xz stream. A package's list of checksums, the
file FILES, is signed in the same way.

In HART-2, the message is a prefix that no other kind of signature uses, followed by the digest of
the payload's index. The index contains the checksums of the rest of the payload. See
docs/internals/package-format.md.

Whitespace around header lines is ignored, as in Habitat. Any other deviation is an error. The
signature does not cover the header itself. Changing the key name or the signed message still makes
verification fail, so only the header's whitespace can be altered unnoticed.

Signing is deterministic, memory use is constant, and no data is decompressed before its checksum
has been verified. Callers supply trusted keys through a `Trust` callback. `hart/package.py`
interprets the payload. The parameter `thing` names the file in error messages.
"""

from __future__ import annotations

import base64
import io
import re
from collections.abc import Callable
from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path
from typing import BinaryIO, Final

from hart.archive.archive_index import ArchiveIndex, decode
from hart.archive.block_reader import check_blocks, stored_index
from hart.archive.members import DEFAULT
from hart.ident import Ident
from hart.keys.format import KeyName, PublicSigningKey, SecretSigningKey, decode_base64
from steadlib.errors import ConflictError, FormatError, LimitError, TrustError
from steadlib.files import open_atomic, open_regular, prepend, translate_os_errors
from steadlib.limits import COPY_CHUNK_SIZE, HEADER_LINE_MAX, PAYLOAD_MAX

FORMAT: Final = "HART-1"  # Habitat's package format.
BLOCK_FORMAT: Final = "HART-2"  # Stead's package format.
HASH_TYPE: Final = "BLAKE2b"
# Prefix of the digest in a HART-2 signed message.
PURPOSE: Final = b"index of a Stead package, BLAKE2b-256: "
# Combined size of the signature and the message, in bytes.
SIGNED_SIZE: Final = {FORMAT: 128, BLOCK_FORMAT: 128 + len(PURPOSE)}
_DIGEST = re.compile(rb"[0-9A-Fa-f]{64}")

# Returns the trusted public key with a given name, or raises an error.
type Trust = Callable[[KeyName], PublicSigningKey]


@dataclass(frozen=True, slots=True, kw_only=True)
class Header:
    """The unverified five-line header of a signed file.

    `signature` is the signature followed by the signed message. `payload_offset` is in bytes.
    """

    format: str
    key: KeyName
    hash_type: str
    signature: bytes
    payload_offset: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Verified:
    """The result of successfully verifying a file against a trusted key.

    `payload_blake2b` is the lowercase hex digest of the payload, or of the index if there is one.
    `size` is the payload size in bytes.
    """

    header: Header
    payload_blake2b: str
    size: int
    index: ArchiveIndex | None = None


def read_header(stream: BinaryIO, *, thing: str = "artifact") -> Header:
    """Parse the header and leave the stream at the start of the payload.

    Raise FormatError, with the line number, if the header is invalid.
    """
    offset = 0

    def read_line(number: int) -> bytes:
        nonlocal offset
        raw = stream.readline(HEADER_LINE_MAX + 1)
        offset += len(raw)
        if len(raw) > HEADER_LINE_MAX:
            raise FormatError(
                thing,
                f"line {number}: is longer than {HEADER_LINE_MAX} bytes",
                next="check that this is a signed file",
            )
        if not raw.endswith(b"\n"):
            raise FormatError(thing, f"line {number}: unexpected end of file")
        return raw.strip()

    def expect(number: int, *allowed: bytes) -> str:
        actual = read_line(number)
        if actual not in allowed:
            raise FormatError(
                thing,
                f"line {number}: expected {_quote_line(allowed[0])}, found {_quote_line(actual)}",
            )
        return actual.decode()

    format_ = expect(1, FORMAT.encode(), BLOCK_FORMAT.encode())
    key = _parse_key_name(read_line(2), thing)
    hash_type = expect(3, HASH_TYPE.encode())
    signature = decode_base64(read_line(4), thing=thing, where="line 4")
    if len(signature) != SIGNED_SIZE[format_]:
        raise FormatError(
            thing,
            f"line 4: the signature has {len(signature)} bytes, expected {SIGNED_SIZE[format_]}",
        )
    expect(5, b"")
    return Header(
        format=format_, key=key, hash_type=hash_type, signature=signature, payload_offset=offset
    )


def _parse_key_name(line: bytes, thing: str) -> KeyName:
    try:
        return KeyName.parse(line.decode("ascii"))
    except FormatError, UnicodeDecodeError:
        raise FormatError(
            thing,
            f"line 2: {_quote_line(line)} is not a valid key name (expected <name>-<14 digits>)",
        ) from None


def _quote_line(line: bytes) -> str:
    return ascii(line[:64].decode("ascii", "backslashreplace")) if line else "an empty line"


def header_bytes(digest_hex: str, key: SecretSigningKey, *, format_: str = FORMAT) -> bytes:
    """Return the signed header for a payload or an index with the given digest."""
    prefix = PURPOSE if format_ == BLOCK_FORMAT else b""
    signed = key.sign(prefix + digest_hex.encode("ascii"))
    return b"\n".join(
        [
            format_.encode(),
            str(key.key).encode(),
            HASH_TYPE.encode(),
            base64.b64encode(signed),
            b"",
            b"",
        ]
    )


def signed_beginning(beginning: bytes, key: SecretSigningKey, *, thing: str) -> bytes:
    """Return `beginning` with a signed header in front of it.

    `beginning` is the index and the first block of an archive in Stead's format.
    """
    digest = blake2b(_read_index(io.BytesIO(beginning), thing=thing), digest_size=32).hexdigest()
    return header_bytes(digest, key, format_=BLOCK_FORMAT) + beginning


def sign_in_place(
    file: BinaryIO,
    key: SecretSigningKey,
    *,
    beginning: bytes = b"",
    thing: str,
    written: Callable[[bytes], None] = lambda _: None,
) -> None:
    """Sign the payload in `file` by prepending a header.

    No other process may write to the file. For Stead's format, `beginning` contains the index and
    the first block, and `file` contains the remaining blocks. See `steadlib.files.prepend` for the
    `written` callback.
    """
    if beginning:
        head = signed_beginning(beginning, key, thing=thing)
    else:
        file.seek(0)
        digest, _size = _hash_stream(file, thing=thing)
        head = header_bytes(digest, key)
    prepend(file, head, written)


def sign_blocks(beginning: bytes, blocks: Path, out: Path, key: SecretSigningKey) -> None:
    """Sign a package in Stead's format and write it atomically to `out`.

    `beginning` contains the index and the first block.
    """
    with open_regular(blocks) as source, open_atomic(out) as sink:
        while block := source.read(COPY_CHUNK_SIZE):
            sink.write(block)
        sign_in_place(sink, key, beginning=beginning, thing=str(out))


def sign_bytes(payload: bytes, key: SecretSigningKey) -> bytes:
    """Sign a small payload and return the header followed by the payload."""
    return header_bytes(blake2b(payload, digest_size=32).hexdigest(), key) + payload


def sign_payload(payload: Path, out: Path, key: SecretSigningKey) -> None:
    """Sign the file `payload` and write the result atomically to `out`.

    Raise ConflictError if the file changes while it is being signed.
    """
    with open_regular(payload) as source:
        digest, size = _hash_stream(source, thing=str(payload))
        source.seek(0)
        with open_atomic(out) as sink:
            sink.write(header_bytes(digest, key))
            copied = _hash_stream(source, thing=str(payload), sink=sink)
            if copied != (digest, size):
                raise ConflictError(
                    str(payload),
                    "changed while it was being signed",
                    next="sign the file again when no other process is writing to it",
                )


def verify(stream: BinaryIO, trust: Trust, *, thing: str, whole: bool = True) -> Verified:
    """Verify a file's signature and digest, and leave the stream at the payload.

    If `whole` is false, the blocks of a Stead archive are skipped. The block reader verifies each
    block when it reads it.

    Raise FormatError for an invalid header and TrustError for an invalid signature. If the key is
    unknown, the exception from `trust` propagates.
    """
    stream.seek(0)
    header = read_header(stream, thing=thing)
    message = _open_signature(header, trust, thing)
    encoded_index = _read_index(stream, thing) if header.format == BLOCK_FORMAT else None
    if encoded_index is None:
        digest, size = _hash_stream(stream, thing=thing)
    else:
        digest = blake2b(encoded_index, digest_size=32).hexdigest()
        size = len(encoded_index)
        # A message without the prefix becomes empty, which `_check_digest` rejects.
        message = message[len(PURPOSE) :] if message.startswith(PURPOSE) else b""
    _check_digest(message, digest, header, thing)
    index = None
    if encoded_index is not None:
        index = decode(encoded_index, caps=DEFAULT, thing=thing)
        size += sum(block.length for block in index.blocks)
        if whole:
            check_blocks(stream, index.blocks, thing=thing)
    stream.seek(header.payload_offset)
    return Verified(header=header, payload_blake2b=digest, size=size, index=index)


def _open_signature(header: Header, trust: Trust, thing: str) -> bytes:
    """Verify the header's signature with a trusted key, and return the signed message."""
    signer = trust(header.key)
    if signer.key != header.key:
        raise TrustError(
            thing, f"is signed with key {header.key}, not with {signer.key}", reason="other_key"
        )
    try:
        return signer.open(header.signature)
    except TrustError as error:
        raise TrustError(
            thing,
            f"the signature does not match the trusted key {header.key} ({signer.fingerprint})",
            next="do not use this file; download it again from a trusted source",
        ) from error


def _check_digest(signed_digest: bytes, actual_digest: str, header: Header, thing: str) -> None:
    """Raise TrustError unless the digest that was signed is that of the file's content."""
    if not _DIGEST.fullmatch(signed_digest):
        raise TrustError(thing, "the signed message is not a digest", reason="not_a_digest")
    # Neither value is secret, so the comparison need not take constant time.
    if signed_digest.lower() != actual_digest.encode():
        raise TrustError(
            thing,
            f"its content does not match the signature of {header.key}: "
            "the file is corrupt or was tampered with",
            next="do not use this file; download it again from a trusted source",
            signed=signed_digest.decode().lower(),
            found=actual_digest,
        )


def _read_index(stream: BinaryIO, thing: str) -> bytes:
    if (stored := stored_index(stream, thing=thing)) is None:
        raise FormatError(thing, f"has no index, which {BLOCK_FORMAT} requires")
    return stored


def authorise_key(key: KeyName, ident: Ident) -> None:
    """Raise TrustError unless the key belongs to the package's origin."""
    if key.name != ident.origin:
        raise TrustError(
            f"package {ident}",
            f"is signed with a key of origin {key.name}, which cannot sign packages of origin "
            f"{ident.origin}",
            next="do not install it; ask the origin's owner for a package with a valid signature",
            reason="foreign_origin",
        )


def checksum(path: Path) -> str:
    """Return a file's BLAKE2b-256 digest in lowercase hex, as depots use for artifacts."""
    with translate_os_errors(path), path.open("rb") as source:
        digest, _size = _hash_stream(source, thing=str(path))
    return digest


def _hash_stream(source: BinaryIO, *, thing: str, sink: BinaryIO | None = None) -> tuple[str, int]:
    """Read `source` to EOF, and return its BLAKE2b-256 hex digest and its size.

    If `sink` is given, the data is also copied to it.
    """
    blake = blake2b(digest_size=32)
    size = 0
    while block := source.read(COPY_CHUNK_SIZE):
        size += len(block)
        if size > PAYLOAD_MAX:
            raise LimitError(thing, f"is larger than {PAYLOAD_MAX} bytes")
        blake.update(block)
        if sink is not None:
            sink.write(block)
    return blake.hexdigest(), size
