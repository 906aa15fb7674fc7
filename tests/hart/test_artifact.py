"""Tests for signing and verifying files in Habitat's HART-1 format.

A signed file has five header lines (format, key name, hash type, signature, blank) followed by the
payload. Each key belongs to an origin, which is a package publisher.
"""

from __future__ import annotations

import base64
import hashlib
import io
import os
import tracemalloc
from pathlib import Path
from typing import BinaryIO

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart import artifact
from hart.archive.pack import pack_blocks
from hart.artifact import authorise_key, checksum, read_header, sign_bytes, sign_payload, verify
from hart.ident import Ident
from hart.keys.cache import KeyName, PublicSigningKey, SecretSigningKey, generate_signing_pair
from steadlib.errors import (
    FormatError,
    LimitError,
    NotFoundError,
    SteadError,
    TrustError,
)
from tests.support.errors import raises_error
from tests.support.explanations import raises_explained

KEY = generate_signing_pair("acme", "20240102030405", bytes(32))
NEWER_KEY = generate_signing_pair("acme", "20250102030405", bytes([1] * 32))
OTHER_ORIGIN_KEY = generate_signing_pair("evil", "20240102030405", bytes([2] * 32))
HEADER_SIZE_WITHOUT_KEY_NAME = 190
TRUSTED = {key.key: key.public for key in (KEY, NEWER_KEY, OTHER_ORIGIN_KEY)}


def trust(key: KeyName) -> PublicSigningKey:
    if key not in TRUSTED:
        raise NotFoundError(f"public key {key}", "is not known")
    return TRUSTED[key]


def open_signed(data: bytes) -> bytes:
    """Verify a signed file and return its payload."""
    stream = io.BytesIO(data)
    verified = verify(stream, trust, thing="file")
    payload = stream.read()
    assert (verified.size, verified.payload_blake2b) == (
        len(payload),
        hashlib.blake2b(payload, digest_size=32).hexdigest(),
    )
    return payload


def replace_header_line(number: int, line: bytes, data: bytes | None = None) -> bytes:
    """Return a signed file in which header line `number` is replaced by `line`."""
    lines = (data or sign_bytes(b"payload", KEY)).split(b"\n", 5)
    lines[number - 1] = line
    return b"\n".join(lines)


# --- writing


def test_layout_matches_habitat() -> None:
    """The signed message is the payload's digest in lowercase hex."""
    lines = sign_bytes(b"pay\nload", KEY).split(b"\n", 5)
    digest = hashlib.blake2b(b"pay\nload", digest_size=32).hexdigest().encode()
    assert lines[:3] == [b"HART-1", b"acme-20240102030405", b"BLAKE2b"]
    assert base64.b64decode(lines[3]) == KEY.sign(digest)
    assert lines[4:] == [b"", b"pay\nload"]
    assert read_header(
        io.BytesIO(sign_bytes(b"", KEY))
    ).payload_offset == HEADER_SIZE_WITHOUT_KEY_NAME + len("acme-20240102030405")


@given(st.binary(max_size=300))
def test_signed_payload_round_trips(payload: bytes) -> None:
    """The payload may itself be a signed file."""
    assert open_signed(sign_bytes(payload, KEY)) == payload
    assert open_signed(open_signed(sign_bytes(sign_bytes(payload, KEY), NEWER_KEY))) == payload


def test_signing_a_file_matches_signing_bytes(tmp_path: Path) -> None:
    """The output is world-readable, and no temporary file remains."""
    payload = os.urandom(700_000)
    (tmp_path / "payload").write_bytes(payload)
    sign_payload(tmp_path / "payload", tmp_path / "out.hart", KEY)
    assert (tmp_path / "out.hart").read_bytes() == sign_bytes(payload, KEY)
    assert (tmp_path / "out.hart").stat().st_mode & 0o777 == 0o644
    assert sorted(path.name for path in tmp_path.iterdir()) == ["out.hart", "payload"]


def test_a_file_may_be_signed_in_place(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(b"payload")
    sign_payload(path, path, KEY)
    assert path.read_bytes() == sign_bytes(b"payload", KEY)


def test_a_payload_that_changes_while_it_is_signed_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the invalid signature would go unnoticed until installation."""
    payload, out = tmp_path / "payload", tmp_path / "out.hart"
    payload.write_bytes(b"before")
    real_header_bytes = artifact.header_bytes

    def modify_payload_first(digest: str, key: SecretSigningKey) -> bytes:
        payload.write_bytes(b"after!")
        return real_header_bytes(digest, key)

    monkeypatch.setattr(artifact, "header_bytes", modify_payload_first)
    with raises_explained("conflict", thing=f"{tmp_path}/payload"):
        sign_payload(payload, out, KEY)
    assert [path.name for path in tmp_path.iterdir()] == ["payload"]


def test_signing_with_an_invalid_source_or_destination_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(NotFoundError):
        sign_payload(tmp_path / "missing", tmp_path / "out", KEY)
    with raises_error("format", thing=str(tmp_path)):
        sign_payload(tmp_path, tmp_path / "out", KEY)
    (tmp_path / "payload").write_bytes(b"x")
    with pytest.raises(NotFoundError):
        sign_payload(tmp_path / "payload", tmp_path / "missing" / "out", KEY)


# --- reading headers


def test_white_space_around_header_lines_is_tolerated() -> None:
    """Habitat trims this whitespace too. It is not signed and has no meaning."""
    lines = sign_bytes(b"payload", KEY).split(b"\n", 5)
    for padding in (b"%s\r", b" %s", b"%s \t"):
        assert (
            open_signed(b"\n".join([*(padding % line for line in lines[:5]), lines[5]]))
            == b"payload"
        )


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (b"", "line 1: unexpected end of file"),
        (b"HART-1", "line 1: unexpected end of file"),
        (replace_header_line(1, b"HART-3"), "line 1: expected 'HART-1', found 'HART-3'"),
        (replace_header_line(1, b"hart-1"), "line 1"),
        (replace_header_line(1, b""), "line 1: expected 'HART-1', found an empty line"),
        (b"\x7fELF\x02" + bytes(2000), "line 1: is longer"),
        (replace_header_line(2, b"acme"), "line 2"),
        (replace_header_line(2, b"../acme-20240102030405"), "line 2"),
        (replace_header_line(2, b"acme-20240102030405 x"), "line 2"),
        (replace_header_line(2, "ac\u00e9-20240102030405".encode()), "line 2"),
        (replace_header_line(2, b"a" * 490 + b"-20240102030405"), "line 2"),
        (replace_header_line(3, b"SHA256"), "line 3: expected 'BLAKE2b', found 'SHA256'"),
        # A valid line 4 encodes 128 bytes (a signature and a hex digest) in 172 characters.
        (replace_header_line(4, b""), "line 4: the signature has 0 bytes"),
        (replace_header_line(4, b"AAAA"), "line 4: the signature has 3 bytes"),
        (replace_header_line(4, b"!" * 172), "line 4: is not base64"),
        (
            replace_header_line(4, base64.b64encode(bytes(128)).rstrip(b"=")),
            "line 4: is not base64",
        ),
        (
            replace_header_line(4, base64.b64encode(bytes(128))[:-2] + b"B="),
            "line 4: is not canonical",
        ),
        (
            replace_header_line(4, base64.b64encode(bytes(129))),
            "line 4: the signature has 129 bytes",
        ),
        (replace_header_line(4, base64.b64encode(bytes(127)) + b" ="), "line 4"),
        (replace_header_line(5, b"x"), "line 5: expected an empty line, found 'x'"),
        (b"\n".join(sign_bytes(b"", KEY).split(b"\n")[:4]), "line 4: unexpected end of file"),
        (
            b"\n".join(sign_bytes(b"", KEY).split(b"\n")[:4]) + b"\n",
            "line 5: unexpected end of file",
        ),
    ],
)
def test_a_malformed_header_is_refused_with_its_line(data: bytes, cause: str) -> None:
    """The message stays short and ASCII regardless of the input."""
    with pytest.raises(FormatError, match=cause) as caught:
        read_header(io.BytesIO(data), thing="x.hart")
    assert caught.value.thing == "x.hart"  # The subject of the error.
    assert len(str(caught.value)) < 300
    assert str(caught.value).isascii()


class EndlessLine(io.RawIOBase):
    """An infinite stream without newlines that counts the bytes read from it."""

    bytes_read = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: memoryview) -> int:
        self.bytes_read += len(buffer)
        buffer[:] = b"A" * len(buffer)
        return len(buffer)


def test_endless_header_line_is_read_only_up_to_the_limit() -> None:
    stream = EndlessLine()
    with pytest.raises(FormatError, match="line 1: is longer than 512 bytes"):
        read_header(io.BufferedReader(stream, 8192))
    assert stream.bytes_read <= 64 * 1024


# --- verifying


def test_verify_refuses_every_flipped_byte() -> None:
    """Every bit is flipped, and every byte is also replaced by whitespace, NUL and 0xFF."""
    signed = sign_bytes(b"\n payload\n", KEY)
    for position, byte in enumerate(signed):
        for other in {byte ^ 1 << bit for bit in range(8)} | {0, 0x20, 0x0A, 0x0D, 0xFF}:
            if other != byte:
                with pytest.raises(SteadError) as caught:
                    open_signed(signed[:position] + bytes([other]) + signed[position + 1 :])
                assert isinstance(caught.value, FormatError | TrustError | NotFoundError)


def test_verify_refuses_truncated_or_extended_files() -> None:
    signed = sign_bytes(b"payload", KEY)
    for length in range(len(signed)):
        with pytest.raises(SteadError):
            open_signed(signed[:length])
    with pytest.raises(TrustError):
        open_signed(signed + b"\n")


def test_verify_refuses_a_header_that_names_another_key() -> None:
    """Both substituted keys are trusted, but neither made the signature."""
    for other in (NEWER_KEY, OTHER_ORIGIN_KEY):
        with raises_explained("trust", other.key):
            open_signed(replace_header_line(2, str(other.key).encode()))


def test_verify_refuses_a_signature_of_another_payload() -> None:
    other_signature = sign_bytes(b"another payload", KEY).split(b"\n", 5)[3]
    signed, found = (
        hashlib.blake2b(payload, digest_size=32).hexdigest()
        for payload in (b"another payload", b"payload")
    )
    with raises_explained("trust", thing="file", signed=signed, found=found):
        open_signed(replace_header_line(4, other_signature))


def test_verify_refuses_a_signed_message_that_is_not_a_digest() -> None:
    """A signature made for another protocol must not be usable for a package."""
    for message in (b"x" * 64, b"0" * 63 + b"\n", b"0" * 63 + b"g"):
        with raises_explained("trust", "file", reason="not_a_digest", has_advice=False):
            open_signed(replace_header_line(4, base64.b64encode(KEY.sign(message))))


def test_uppercase_digest_is_accepted() -> None:
    """Habitat reads the hex without regard to case."""
    digest = hashlib.blake2b(b"payload", digest_size=32).hexdigest().upper()
    assert (
        open_signed(replace_header_line(4, base64.b64encode(KEY.sign(digest.encode()))))
        == b"payload"
    )


def test_verify_rejects_a_key_other_than_the_one_it_requested() -> None:
    requested_keys = []

    def return_wrong_key(key: KeyName) -> PublicSigningKey:
        requested_keys.append(key)
        return NEWER_KEY.public

    with raises_explained("trust", "file", reason="other_key", has_advice=False):
        verify(io.BytesIO(sign_bytes(b"payload", KEY)), return_wrong_key, thing="file")
    assert requested_keys == [KEY.key]


def test_key_lookup_error_propagates_before_the_payload_is_read() -> None:
    unknown_key = generate_signing_pair("stranger", "20240102030405", bytes(32))
    stream = io.BytesIO(sign_bytes(b"payload" * 100, unknown_key))
    with pytest.raises(NotFoundError, match="stranger-20240102030405"):
        verify(stream, trust, thing="file")
    assert stream.tell() == HEADER_SIZE_WITHOUT_KEY_NAME + len(str(unknown_key.key))


class Zeros(io.RawIOBase):
    """A signed file whose payload is `size` zeros that are never in memory at once."""

    def __init__(self, header: bytes, size: int) -> None:
        self.header, self.size, self.position = header, len(header) + size, 0

    def readable(self) -> bool:
        return True

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = 0) -> int:
        assert whence == 0
        self.position = offset
        return offset

    def tell(self) -> int:
        return self.position

    def readinto(self, buffer: memoryview) -> int:
        count = min(len(buffer), self.size - self.position)
        head = self.header[self.position : self.position + count]
        buffer[: len(head)] = head
        buffer[len(head) : count] = bytes(count - len(head))
        self.position += count
        return count


def test_verify_takes_constant_memory() -> None:
    size = 48 * 1024 * 1024
    blake = hashlib.blake2b(digest_size=32)
    for _ in range(48):
        blake.update(bytes(1024 * 1024))
    stream: BinaryIO = io.BufferedReader(Zeros(artifact.header_bytes(blake.hexdigest(), KEY), size))
    tracemalloc.start()
    try:
        assert verify(stream, trust, thing="large").size == size
        # The peak memory use stays far below the payload's 48 MiB.
        assert tracemalloc.get_traced_memory()[1] < 4 * 1024 * 1024
    finally:
        tracemalloc.stop()


def test_oversized_payload_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(artifact, "PAYLOAD_MAX", 1000)
    assert open_signed(sign_bytes(bytes(1000), KEY))
    with raises_explained("limit", 1000, thing="file", has_advice=False):
        open_signed(sign_bytes(bytes(1001), KEY))


@given(st.binary(max_size=300))
def test_arbitrary_bytes_raise_format_error(data: bytes) -> None:
    for attempt in (data, b"HART-1\nacme-20240102030405\n" + data):
        with pytest.raises(FormatError):
            read_header(io.BytesIO(attempt))


# --- authorisation and checksum


def test_a_key_signs_only_for_its_own_origin() -> None:
    """A valid signature by a trusted key of another origin is refused."""
    authorise_key(KEY.key, Ident.parse("acme/web/1.0/20240102030405"))
    for ident in ("evil/web", "acm/web", "acme2/web", "acme-2/web"):
        with raises_explained("trust", ident, reason="foreign_origin"):
            authorise_key(KEY.key, Ident.parse(ident))


def test_checksum_covers_header_and_payload(tmp_path: Path) -> None:
    path = tmp_path / "file"
    path.write_bytes(sign_bytes(b"payload", KEY))
    assert checksum(path) == hashlib.blake2b(path.read_bytes(), digest_size=32).hexdigest()
    with pytest.raises(NotFoundError):
        checksum(tmp_path / "missing")


def test_index_of_a_block_archive_can_be_signed_separately(tmp_path: Path) -> None:
    """`signed_beginning` is public API and must agree with `sign_in_place`."""
    key, blocks = generate_signing_pair("acme", "20240101000000"), io.BytesIO()
    (tmp_path / "tree").mkdir()
    (tmp_path / "tree" / "text").write_text("hello")
    index, _ = pack_blocks(
        tmp_path / "tree", Ident.parse_full("acme/app/1/20240101000000"), blocks, mtime=0
    )
    expected = artifact.signed_beginning(index, key, thing="app") + blocks.getvalue()
    artifact.sign_in_place(blocks, key, beginning=index, thing="app")
    assert blocks.getvalue() == expected


def test_a_forged_signature_is_reported_with_its_file() -> None:
    forged = replace_header_line(4, base64.b64encode(NEWER_KEY.sign(b"0" * 64)))
    with pytest.raises(TrustError) as caught:
        open_signed(forged)
    assert caught.value.thing == "file"


def test_checksum_names_a_file_that_is_too_large(tmp_path, monkeypatch) -> None:
    path = tmp_path / "large"
    path.write_bytes(b"1234")
    monkeypatch.setattr(artifact, "PAYLOAD_MAX", 3)
    with pytest.raises(LimitError) as caught:
        checksum(path)
    assert caught.value.thing == str(path)


def test_an_open_file_is_signed_from_its_beginning() -> None:
    file = io.BytesIO()
    file.write(b"payload")
    artifact.sign_in_place(file, KEY, thing="file")
    assert file.getvalue() == sign_bytes(b"payload", KEY)
    header = verify(file, trust, thing="file").header
    assert (header.format, header.key, header.hash_type) == ("HART-1", KEY.key, "BLAKE2b")


def test_a_block_archive_is_verified_through_its_index(tmp_path: Path) -> None:
    tree, blocks, out = (tmp_path / name for name in ("tree", "blocks", "out"))
    tree.mkdir()
    (tree / "text").write_text("hello")
    with blocks.open("w+b") as file:
        index, _ = pack_blocks(tree, Ident.parse_full("acme/app/1/20240101000000"), file, mtime=0)
    artifact.sign_blocks(index, blocks, out, KEY)
    signed = out.read_bytes()
    damaged = signed[:-1] + bytes([signed[-1] ^ 1])
    verified = verify(io.BytesIO(damaged), trust, thing="file", whole=False)
    offset = verified.header.payload_offset
    assert (offset + verified.size, bool(verified.index.blocks)) == (len(signed), True)
    other_purpose = KEY.sign(artifact.PURPOSE.upper() + verified.payload_blake2b.encode())
    for data, code in (
        (damaged, "trust"),
        (replace_header_line(4, base64.b64encode(other_purpose), signed), "trust"),
        (signed[:9], "format"),
        (signed[:offset], "format"),
        (signed[: offset + 20], "format"),
    ):
        with raises_explained(code, "file", has_advice=False):
            open_signed(data)
    with raises_explained("format", thing=str(out), has_advice=False):
        artifact.sign_blocks(b"no index", blocks, out, KEY)


def test_signing_names_a_file_that_is_too_large(tmp_path, monkeypatch) -> None:
    path = tmp_path / "large"
    path.write_bytes(b"1234")
    monkeypatch.setattr(artifact, "PAYLOAD_MAX", 3)
    with raises_error("limit", thing=str(path)):
        sign_payload(path, tmp_path / "out", KEY)
    with raises_error("limit", thing="file"):
        artifact.sign_in_place(io.BytesIO(b"1234"), KEY, thing="file")


def test_an_unsigned_binary_is_refused_with_advice() -> None:
    with raises_explained("format", thing="file"):
        open_signed(bytes(2000))
