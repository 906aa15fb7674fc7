"""Files that threads write from blocks: the same tree for any size of blocks, and the same refusals
as for a tar.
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
from tests.support.packages.hostile_archives import HERE, IDENT

Entry = tuple[TarMember, bytes]


@pytest.fixture(autouse=True, params=[0, 10**9], ids=["side by side", "as small files"])
def threads(request, monkeypatch):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 1, 2})
    monkeypatch.setattr(block_files, "SMALL_FILE_SIZE", request.param)


def file(name: str, data: bytes = b"x", mode: int = 0o644, above: str = HERE) -> Entry:
    return TarMember(above + name, MemberKind.FILE, len(data), mode, 100, ""), data


def other(kind: MemberKind, name: str, link: str = "") -> Entry:
    return TarMember(HERE + name, kind, 0, 0o755, 100, link), b""


def unpack(
    into: Path,
    *entries: Entry,
    size: int = 8,
    pack=lambda data: compress(data, 1),
    change=lambda data: data,
) -> None:
    content = b"".join(data for _, data in entries)
    packed = [pack(content[at : at + size]) for at in range(0, len(content), size)]
    blocks = [PackedBlock(len(data), blake2b(data, digest_size=32).digest()) for data in packed]
    index = ArchiveIndex(
        release=str(IDENT),
        mtime=100,
        first=0,
        size=size,
        members=[member for member, _ in entries],
        blocks=blocks,
    )
    extract(io.BytesIO(change(b"".join(packed))), into, IDENT, index=index)


@pytest.mark.parametrize("size", [1, 2, 3, 7, 8, 16, 1000])
def test_files_may_begin_and_end_anywhere_in_a_block(tmp_path, size):
    files = {
        f"d{length % 3}/e/{length}": bytes(range(length, 2 * length))
        for length in (0, 1, 7, 8, 16, 3, 40, 5)
    }
    entries = [file(name, data, 0o4555) for name, data in files.items()]
    unpack(
        tmp_path,
        *entries,
        file("f", b"abc", above="/" + HERE),
        other(MemberKind.HARDLINK, "twin", HERE + "f"),
        size=size,
    )
    for name, data in files.items():
        found = (tmp_path / name).stat()
        assert ((tmp_path / name).read_bytes(), stat.S_IMODE(found.st_mode), found.st_mtime) == (
            data,
            0o555,
            100,
        )
    assert (tmp_path / "twin").samefile(tmp_path / "f")
    assert (tmp_path / "twin").read_bytes() == b"abc"


@pytest.mark.parametrize("first", [b"", b"x", b"x" * 20])
@pytest.mark.parametrize("second", [b"", b"y", b"y" * 20])
def test_a_name_is_used_once(tmp_path, first, second):
    """Whether a file is empty, in one block or in several."""
    with pytest.raises(FormatError, match="contains 'f' twice"):
        unpack(tmp_path, file("f", first), file("f", second))


@pytest.mark.parametrize(
    ("entries", "why"),
    [
        ([file("../canary")], "invalid path"),
        ([file("f", above="etc/")], "is outside"),
        ([file("a"), file("a/b")], "twice|another file type"),
        ([file("a/b"), file("a")], "twice"),
        ([other(MemberKind.SYMLINK, "d", "e"), file("d/f")], "twice"),
        ([other(MemberKind.SYMLINK, "f", "e"), file("f")], "twice"),
        ([other(MemberKind.SYMLINK, "d", ".."), file("d/canary")], "outside its own release"),
        (
            [other(MemberKind.HARDLINK, "twin", HERE + "f"), file("f")],
            "not point to an earlier file",
        ),
        ([file("f"), other(MemberKind.HARDLINK, "g", HERE + "f"), file("g")], "twice"),
    ],
)
def test_hostile_members_are_refused(tmp_path, entries, why):
    (tmp_path / "into").mkdir()
    with pytest.raises(FormatError, match=why):
        unpack(tmp_path / "into", *entries)
    assert [path.name for path in tmp_path.iterdir()] == ["into"]


@pytest.mark.parametrize(
    ("pack", "why"),
    [
        (lambda data: compress(data + b"x", 1), "unpacks to more"),
        (lambda data: compress(data[1:], 1), "size does not match the index"),
        (lambda data: compress(data, 1)[:-1], "damaged"),
        (lambda data: compress(data, 1) + b"x", "damaged"),
        (lambda data: compress(data, 1) + compress(b"", 1), "damaged"),
    ],
)
def test_a_block_is_one_frame_of_the_announced_size(tmp_path, pack, why):
    with pytest.raises((FormatError, LimitError), match=why):
        unpack(tmp_path, file("f", bytes(32)), pack=pack)


def test_nothing_of_a_changed_block_is_written(tmp_path):
    with pytest.raises(TrustError, match="does not match its signed checksum"):
        unpack(
            tmp_path,
            *(file(name, name.encode() * 8) for name in "abcd"),
            change=lambda data: data[:-1] + b"!",
        )
    assert not (tmp_path / "d").exists()
