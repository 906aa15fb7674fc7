"""Tests for multithreaded extraction of block archives.

Stead's package format concatenates all file contents and compresses them in fixed-size blocks. The
extracted tree must not depend on the block size, and the safety checks for tar archives apply.
"""

from __future__ import annotations

import io
import os
import stat
from hashlib import blake2b
from pathlib import Path

import pytest

from hart.archive import block_files
from hart.archive.archive_index import ArchiveIndex, PackedBlock
from hart.archive.extract import extract
from hart.archive.members import MemberKind, TarMember
from hart.archive.zstd import compress
from steadlib.errors import FormatError, LimitError, TrustError
from tests.support.packages.hostile_archives import IDENT, RELEASE_DIR

Entry = tuple[TarMember, bytes]


@pytest.fixture(autouse=True, params=[0, 10**9], ids=["parallel", "small-files"])
def three_cpus(request, monkeypatch):
    """Simulate three CPUs. Run each test with no file, and with every file, counted as small."""
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 1, 2})
    monkeypatch.setattr(block_files, "SMALL_FILE_SIZE", request.param)


def file_entry(
    name: str, data: bytes = b"x", mode: int = 0o644, prefix: str = RELEASE_DIR
) -> Entry:
    return TarMember(
        prefix + name, MemberKind.FILE, size=len(data), mode=mode, mtime=100, link=""
    ), data


def link_entry(kind: MemberKind, name: str, link: str = "") -> Entry:
    return TarMember(RELEASE_DIR + name, kind, size=0, mode=0o755, mtime=100, link=link), b""


def unpack(
    into: Path,
    *entries: Entry,
    size: int = 8,
    pack=lambda data: compress(data, level=1),
    corrupt=lambda data: data,
) -> None:
    """Build an archive with blocks of `size` bytes and extract it.

    `pack` compresses one block. `corrupt` alters the data after the checksums are computed.
    """
    content = b"".join(data for _, data in entries)
    packed = [pack(content[offset : offset + size]) for offset in range(0, len(content), size)]
    blocks = [PackedBlock(len(data), blake2b(data, digest_size=32).digest()) for data in packed]
    index = ArchiveIndex(
        release=str(IDENT),
        mtime=100,
        first=0,  # There is no leading block of metadata files.
        size=size,
        members=[member for member, _ in entries],
        blocks=blocks,
    )
    extract(io.BytesIO(corrupt(b"".join(packed))), into, IDENT, index=index)


@pytest.mark.parametrize("size", [1, 2, 3, 7, 8, 16, 1000])
def test_files_may_begin_and_end_anywhere_in_a_block(tmp_path, size):
    files = {
        f"d{length % 3}/e/{length}": bytes(range(length, 2 * length))
        for length in (0, 1, 7, 8, 16, 3, 40, 5)
    }
    entries = [file_entry(name, data, mode=0o4555) for name, data in files.items()]
    unpack(
        tmp_path,
        *entries,
        file_entry("f", b"abc", prefix="/" + RELEASE_DIR),
        link_entry(MemberKind.HARDLINK, "twin", RELEASE_DIR + "f"),
        size=size,
    )
    for name, data in files.items():
        file_stat = (tmp_path / name).stat()
        assert (
            (tmp_path / name).read_bytes(),
            stat.S_IMODE(file_stat.st_mode),
            file_stat.st_mtime,
        ) == (
            data,
            0o555,  # The setuid bit is dropped.
            100,
        )
    assert (tmp_path / "twin").samefile(tmp_path / "f")
    assert (tmp_path / "twin").read_bytes() == b"abc"


@pytest.mark.parametrize("first", [b"", b"x", b"x" * 20])
@pytest.mark.parametrize("second", [b"", b"y", b"y" * 20])
def test_duplicate_name_is_rejected(tmp_path, first, second):
    """The check covers empty, single-block and multi-block files."""
    with pytest.raises(FormatError, match="contains 'f' twice"):
        unpack(tmp_path, file_entry("f", first), file_entry("f", second))


@pytest.mark.parametrize(
    ("entries", "message"),
    [
        ([file_entry("../canary")], "invalid path"),
        ([file_entry("f", prefix="etc/")], "is outside"),
        ([file_entry("a"), file_entry("a/b")], "twice|another file type"),
        ([file_entry("a/b"), file_entry("a")], "twice"),
        ([link_entry(MemberKind.SYMLINK, "d", "e"), file_entry("d/f")], "twice"),
        ([link_entry(MemberKind.SYMLINK, "f", "e"), file_entry("f")], "twice"),
        (
            [link_entry(MemberKind.SYMLINK, "d", ".."), file_entry("d/canary")],
            "outside its own release",
        ),
        (
            [link_entry(MemberKind.HARDLINK, "twin", RELEASE_DIR + "f"), file_entry("f")],
            "not point to an earlier file",
        ),
        (
            [
                file_entry("f"),
                link_entry(MemberKind.HARDLINK, "g", RELEASE_DIR + "f"),
                file_entry("g"),
            ],
            "twice",
        ),
    ],
)
def test_hostile_members_are_refused(tmp_path, entries, message):
    (tmp_path / "into").mkdir()
    with pytest.raises(FormatError, match=message):
        unpack(tmp_path / "into", *entries)
    assert [path.name for path in tmp_path.iterdir()] == ["into"]


@pytest.mark.parametrize(
    ("pack", "message"),
    [
        (lambda data: compress(data + b"x", level=1), "unpacks to more"),
        (lambda data: compress(data[1:], level=1), "size does not match the index"),
        (lambda data: compress(data, level=1)[:-1], "damaged"),
        (lambda data: compress(data, level=1) + b"x", "damaged"),
        (lambda data: compress(data, level=1) + compress(b"", level=1), "damaged"),
    ],
)
def test_block_must_be_one_frame_of_the_declared_size(tmp_path, pack, message):
    with pytest.raises((FormatError, LimitError), match=message):
        unpack(tmp_path, file_entry("f", bytes(32)), pack=pack)


def test_tampered_block_is_not_written_to_disk(tmp_path):
    """Each file fills one block, and the last byte belongs to the block of `d`."""
    with pytest.raises(TrustError, match="does not match its signed checksum"):
        unpack(
            tmp_path,
            *(file_entry(name, name.encode() * 8) for name in "abcd"),
            corrupt=lambda data: data[:-1] + b"!",
        )
    assert not (tmp_path / "d").exists()
