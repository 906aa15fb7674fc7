"""Tests for rejecting package archives that are malformed, truncated or too large.

A package archive is an xz-compressed tar file whose members must be inside the release directory,
hab/pkgs/ORIGIN/NAME/VERSION/RELEASE. The `unpack` fixture extracts an archive into `tmp_path /
"into"`, and fails the test if anything around that directory changes.

The tar type flags used here are 0 (file), 1 (hard link), 2 (symlink), 5 (directory), L (GNU long
name), x (pax header) and g (global pax header).
"""

from __future__ import annotations

import contextlib
import io
import lzma
import os
import zlib
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.archive.extract import ArchiveCaps, extract, read_metafiles
from steadlib import limits
from steadlib.errors import FormatError, InputError, LimitError, SteadError
from tests.support.packages import hostile_archives
from tests.support.packages.extraction_fixtures import Unpack, assert_rejected, canary, unpack
from tests.support.packages.hostile_archives import (
    IDENT,
    RELEASE_DIR,
    Canary,
    archive,
    directory,
    file,
    hard_link,
    long_file,
    long_header,
    pax,
    symlink,
    tar_header,
)

__all__ = ["canary", "unpack"]  # Fixtures.


# --- Member types and basic headers


@pytest.mark.parametrize(
    "kind", [b"3", b"4", b"6", b"7", b"S", b"D", b"M", b"N", b"V", b"X", b"A", b"8", b"\x80"]
)
def test_devices_fifos_sparse_and_unknown_members_are_refused(unpack: Unpack, kind: bytes) -> None:
    assert_rejected(
        unpack, archive(tar_header(RELEASE_DIR + "dev", kind)), "only files, directories and links"
    )


@pytest.mark.parametrize(
    "size_field",
    [
        b"\xff" * 12,  # -1 in GNU's base 256
        b"\x80" + bytes(10) + b"\x01",
        b"-0000000001\0",
        b"0x1f       \0",
        b"00000000009\0",
        b"+0000000001\0",
    ],
)
def test_negative_or_non_octal_size_is_refused(unpack: Unpack, size_field: bytes) -> None:
    """A negative size could make a reader seek backwards and loop forever."""
    assert_rejected(
        unpack,
        archive(tar_header(RELEASE_DIR + "f", size_field=size_field) + bytes(512)),
        "size is not an octal number",
    )


def test_a_directory_or_link_with_content_is_refused(unpack: Unpack) -> None:
    """Tar readers disagree on whether to skip the content, so they would see different members."""
    for kind in (b"1", b"2", b"5"):
        payload = archive(
            tar_header(RELEASE_DIR + "d", kind, size=512, link="x"), file(RELEASE_DIR + "hidden")
        )
        assert_rejected(unpack, payload, "with content")


def test_a_file_named_as_a_directory_is_refused(unpack: Unpack) -> None:
    """`f/` with type 0 is a directory to some readers."""
    assert_rejected(unpack, archive(tar_header(RELEASE_DIR + "f/", b"0")), "name of a directory")


def test_a_damaged_header_is_refused(unpack: Unpack) -> None:
    """Checksum and magic are checked, old formats are not read."""
    assert_rejected(
        unpack, archive(tar_header(RELEASE_DIR + "f", checksum=b"000000\0 ")), "wrong checksum"
    )
    assert_rejected(
        unpack, archive(tar_header(RELEASE_DIR + "f", magic=bytes(8))), "neither POSIX nor GNU"
    )


# --- Extended headers


def test_stacked_extended_headers_are_refused(unpack: Unpack) -> None:
    """Tar readers disagree on which of several extended headers takes precedence."""
    assert_rejected(
        unpack,
        archive(*[pax({"comment": str(number)}) for number in range(300)], file(RELEASE_DIR + "f")),
        "repeated extended",
    )
    assert_rejected(
        unpack,
        archive(
            long_header(b"L", RELEASE_DIR + "a" * 99),
            long_header(b"L", RELEASE_DIR + "b" * 99),
            file("x"),
        ),
        "repeated extended",
    )
    assert_rejected(
        unpack,
        archive(
            long_header(b"L", RELEASE_DIR + "a" * 99), pax({"path": RELEASE_DIR + "b"}), file("x")
        ),
        "repeated extended",
    )


def test_an_extended_header_without_a_member_is_refused(unpack: Unpack) -> None:
    assert_rejected(
        unpack,
        archive(file(RELEASE_DIR + "f"), pax({"path": RELEASE_DIR + "g"})),
        "no member after it",
    )


def test_huge_extended_headers_are_refused(unpack: Unpack) -> None:
    """Extended headers are read into memory."""
    assert_rejected(
        unpack,
        archive(pax({"comment": "x" * (limits.ARCHIVE_PAX_MAX + 1)}), file(RELEASE_DIR + "f")),
        "extended header is too large",
        error=LimitError,
    )
    assert_rejected(
        unpack,
        archive(tar_header("x", b"L", size=2**30)),
        "extended header is too large",
        error=LimitError,
    )


def test_pax_paths_and_link_targets_are_validated(unpack: Unpack) -> None:
    """A harmless name in the basic header must not hide a malicious pax override."""
    assert_rejected(
        unpack, archive(pax({"path": "../canary"}), file(RELEASE_DIR + "f")), "invalid path"
    )
    assert_rejected(
        unpack,
        archive(pax({"path": RELEASE_DIR + "a/" * 600}), directory(RELEASE_DIR)),
        "more than 1024 bytes",
        error=LimitError,
    )
    assert_rejected(
        unpack,
        archive(pax({"linkpath": "/etc/passwd"}), tar_header(RELEASE_DIR + "l", b"2", link="f")),
        "outside the store",
    )
    assert_rejected(
        unpack,
        archive(
            pax({"path": b"hab/pkgs/acme/web/1.0/20260102030405/a\0b"}), file(RELEASE_DIR + "f")
        ),
        "NUL",
    )


def test_pax_size_overrides_the_header_size(unpack: Unpack) -> None:
    """An override that readers disagree about would smuggle members inside a file's content."""
    inner = file(RELEASE_DIR + "smuggled")
    payload = archive(pax({"size": str(len(inner))}), tar_header(RELEASE_DIR + "f", size=0), inner)
    tree_root = unpack(payload)
    assert hostile_archives.list_tree(tree_root) == {"f"}
    assert (tree_root / "f").read_bytes() == inner


@pytest.mark.parametrize("size", ["-1", "1e3", "", "99999999999999999999", str(2**60)])
def test_invalid_pax_size_is_refused(unpack: Unpack, size: str) -> None:
    """The size must be a decimal number within the limit."""
    assert_rejected(
        unpack,
        archive(pax({"size": size}), tar_header(RELEASE_DIR + "f")),
        "no valid size|more than",
        error=InputError,
    )


@pytest.mark.parametrize(
    "key",
    [
        "SCHILY.xattr.security.capability",
        "LIBARCHIVE.xattr.user.x",
        "SCHILY.acl.access",
        "GNU.sparse.major",
        "GNU.sparse.map",
        "hdrcharset",
    ],
)
def test_xattrs_capabilities_and_sparse_maps_are_refused(unpack: Unpack, key: str) -> None:
    """A file capability grants privileges, just as the setuid bit does."""
    assert_rejected(unpack, archive(pax({key: "1"}), file(RELEASE_DIR + "f")), "are not supported")


@pytest.mark.parametrize(
    "data",
    [
        b"5 a=b\n",
        b"6 a=b",
        b"0 a=b\n",
        b"99 path=x\n",
        b"7 path\n\n",
        b"\xff\xff",
        b"-6 a=b\n",
        b"11 path=a\n11 path=b\n",
    ],
)
def test_malformed_pax_records_are_refused(unpack: Unpack, data: bytes) -> None:
    """A record needs an exact length, a unique key, an `=` and one final newline."""
    payload = archive(
        tar_header("x", b"x", size=len(data)) + hostile_archives.pad_to_block(data),
        file(RELEASE_DIR + "f"),
    )
    assert_rejected(unpack, payload, "malformed record|are not supported")


def test_global_headers_may_comment_but_not_rename(unpack: Unpack) -> None:
    """`git archive` stores the commit ID in a global header."""
    assert_rejected(
        unpack,
        archive(pax({"path": RELEASE_DIR + "g"}, b"g"), file(RELEASE_DIR + "f")),
        "rename members",
    )
    assert hostile_archives.list_tree(
        unpack(archive(pax({"comment": "c0ffee"}, b"g"), file(RELEASE_DIR + "f")))
    ) == {"f"}


# --- Truncation and trailing data


def test_archive_truncated_at_any_block_is_refused(unpack: Unpack, tmp_path: Path) -> None:
    members = (
        file(RELEASE_DIR + "a", b"a" * 600)
        + long_file(RELEASE_DIR + "b" * 120)
        + file(RELEASE_DIR + "c")
    )
    for cut in range(0, len(members) + 512, 512):
        for path in sorted((tmp_path / "into").rglob("*"), reverse=True):
            path.unlink()
        assert_rejected(unpack, lzma.compress((members + bytes(1024))[:cut]), "is incomplete")


def test_truncated_or_damaged_xz_stream_is_refused(unpack: Unpack, tmp_path: Path) -> None:
    payload = archive(file(RELEASE_DIR + "a", os.urandom(2000)))
    for cut in (0, 1, 12, len(payload) // 2, len(payload) - 1):
        (tmp_path / "into" / "a").unlink(missing_ok=True)
        assert_rejected(unpack, payload[:cut], "is incomplete|damaged")
    (tmp_path / "into" / "a").unlink(missing_ok=True)
    assert_rejected(unpack, b"not xz at all", "damaged")


def test_trailing_data_is_refused(unpack: Unpack, tmp_path: Path) -> None:
    """No data may follow the end marker, the xz stream or a single zero block."""
    tail = file(RELEASE_DIR + "late")
    for payload, message in (
        (archive(file(RELEASE_DIR + "a"), end=bytes(1024) + tail + bytes(1024)), "after the end"),
        (
            archive(file(RELEASE_DIR + "a")) + archive(tail),
            "after the end of the compressed stream",
        ),
        (
            archive(file(RELEASE_DIR + "a"), tail=b"\0" * 4),
            "after the end of the compressed stream",
        ),
        (archive(file(RELEASE_DIR + "a"), bytes(512), tail), "lone zero block"),
    ):
        assert_rejected(unpack, payload, message)
        (tmp_path / "into" / "a").unlink()


class ChunkedStream:
    """A stream that returns predefined chunks, regardless of the requested size."""

    def __init__(self, pieces: list[bytes]) -> None:
        self.pieces = pieces

    def read(self, size: int, /) -> bytes:
        return self.pieces.pop(0) if self.pieces else b""


def test_trailing_data_is_detected_at_a_read_boundary(unpack: Unpack) -> None:
    whole = archive(file(RELEASE_DIR + "f"))
    with pytest.raises(FormatError, match="unexpected data after the end of the compressed stream"):
        # Unpacking an archive without files provides an empty target directory.
        extract(ChunkedStream([whole, b"x"]), unpack(archive(directory(RELEASE_DIR))), IDENT)


# --- Size limits and decompression bombs


def test_too_many_members_are_refused(unpack: Unpack) -> None:
    """Each member uses an inode. Long-name headers count towards the limit too."""
    caps = ArchiveCaps(members=10)
    assert_rejected(
        unpack,
        archive(*[directory(f"{RELEASE_DIR}{number}/") for number in range(11)]),
        "more than 10 members",
        error=LimitError,
        caps=caps,
    )


def test_total_size_of_link_names_is_limited(unpack: Unpack) -> None:
    """Link names stay in memory until extraction finishes."""
    links = [symlink(f"{RELEASE_DIR}{number}", "x" * 90) for number in range(100)]
    assert_rejected(
        unpack, archive(*links), "its link names", error=LimitError, caps=ArchiveCaps(links=5000)
    )


def measure_disk_usage(tree_root: Path) -> int:
    return sum(path.stat().st_size for path in tree_root.rglob("*") if path.is_file())


@pytest.mark.slow
def test_decompression_bomb_stops_at_the_ratio_limit(unpack: Unpack, tmp_path: Path) -> None:
    """The archive declares 1 GiB of zeros, but only a bounded amount reaches the disk."""
    compressor = lzma.LZMACompressor(preset=0)
    parts = [compressor.compress(tar_header(RELEASE_DIR + "zeros", size=2**30))]
    # The stream is truncated at 64 MiB. Extraction must stop before that point.
    parts += [compressor.compress(bytes(2**20)) for _ in range(64)]
    assert_rejected(
        unpack, b"".join(parts) + compressor.flush(), "decompression bomb", error=LimitError
    )
    assert (
        measure_disk_usage(tmp_path / "into")
        <= limits.ARCHIVE_RATIO_THRESHOLD + limits.COPY_CHUNK_SIZE
    )


@pytest.mark.slow
def test_ratio_limit_applies_to_padding_after_the_end_marker(unpack: Unpack) -> None:
    assert_rejected(
        unpack,
        archive(file(RELEASE_DIR + "a"), end=bytes(64 * 2**20)),
        "decompression bomb",
        error=LimitError,
    )


def test_total_output_size_is_limited(unpack: Unpack, tmp_path: Path) -> None:
    """A member whose declared size exceeds the limit is refused before it is written."""
    caps = ArchiveCaps(output=1_000_000)
    assert_rejected(
        unpack,
        archive(file(RELEASE_DIR + "a", bytes(2_000_000))),
        "more than 1000000 bytes",
        error=LimitError,
        caps=caps,
    )
    assert measure_disk_usage(tmp_path / "into") == 0
    many = [file(f"{RELEASE_DIR}{number}", os.urandom(10_000) * 10) for number in range(20)]
    assert_rejected(unpack, archive(*many), "more than 1000000 bytes", error=LimitError, caps=caps)
    assert measure_disk_usage(tmp_path / "into") <= 1_000_000


def test_huge_xz_dictionary_is_refused(unpack: Unpack) -> None:
    """The decoder would allocate the dictionary before producing any output."""
    filters = [{"id": lzma.FILTER_LZMA2, "preset": 0, "dict_size": 2**20}]
    payload = bytearray(lzma.compress(file(RELEASE_DIR + "a") + bytes(1024), filters=filters))
    # block header: size, flags, filter id 0x21, properties size 1, dictionary; then padding and a
    # CRC32
    offset = 12
    assert payload[offset + 2 : offset + 4] == b"\x21\x01"
    payload[offset + 4] = 40  # 4 GiB - 1
    size = (payload[offset] + 1) * 4
    payload[offset + size - 4 : offset + size] = zlib.crc32(
        bytes(payload[offset : offset + size - 4])
    ).to_bytes(4, "little")
    assert_rejected(unpack, bytes(payload), "bytes of memory", error=LimitError)


# --- Fuzzing


@given(data=st.data())
def test_a_mutated_archive_never_escapes_and_raises_only_stead_errors(
    tmp_path_factory: pytest.TempPathFactory, data: st.DataObject
) -> None:
    """Fuzz an archive, repairing header checksums so that the mutations reach later checks."""
    tree_root = tmp_path_factory.mktemp("mutated")
    canary_files = Canary()
    canary_files.add(tree_root / "canary")
    canary_files.before = canary_files.snapshot()
    (tree_root / "into").mkdir()
    raw = bytearray(
        directory(RELEASE_DIR)
        + file(RELEASE_DIR + "a", b"a" * 700)
        + long_file(RELEASE_DIR + "b" * 120, b"b")
        + pax({"path": RELEASE_DIR + "c", "size": "3"})
        + file("x", b"ccc")
        + symlink(RELEASE_DIR + "d", "a")
        + hard_link(RELEASE_DIR + "e", RELEASE_DIR + "a")
        + bytes(1024)
    )
    for _ in range(data.draw(st.integers(1, 4))):
        offset = data.draw(st.integers(0, len(raw) - 1))
        raw[offset] = data.draw(
            # These bytes matter to a tar reader: NUL, ".", "/", type flags and non-ASCII bytes.
            st.sampled_from([0, 0x2E, 0x2F, 0x30, 0x31, 0x32, 0x35, 0x78, 0x80, 0xFF])
        )
        head = offset // 512 * 512
        # If the block is a header (magic at offset 257), recompute its checksum (offset 148).
        if raw[head + 257 : head + 262] == b"ustar":
            raw[head + 148 : head + 156] = b" " * 8
            raw[head + 148 : head + 156] = b"%06o\0 " % sum(raw[head : head + 512])
    with contextlib.suppress(SteadError):
        extract(io.BytesIO(lzma.compress(bytes(raw), preset=0)), tree_root / "into", IDENT)
    assert canary_files.snapshot() == canary_files.before
    assert {path.name for path in tree_root.iterdir()} == {"canary", "into"}


@given(noise=st.binary(max_size=2000), wrap=st.booleans())
def test_arbitrary_bytes_raise_input_error(noise: bytes, wrap: bool) -> None:
    """The bytes are tried both as the xz stream and as its decompressed content."""
    with pytest.raises(InputError):
        read_metafiles(io.BytesIO(lzma.compress(noise, preset=0) if wrap else noise))
