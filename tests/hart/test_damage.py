"""Damaged packages in both formats: each is refused, and nothing of it stays."""

from __future__ import annotations

import io
import lzma
import random
import shutil
from collections.abc import Callable, Iterator
from hashlib import blake2b
from pathlib import Path

import pytest

from hart.archive import archive_index, block_writer, xz_writer
from hart.archive.block_reader import stored_index
from hart.archive.pack import pack, pack_blocks
from hart.archive.zstd import compress, decompress
from hart.artifact import BLOCK_FORMAT, header_bytes, read_header, sign_blocks, sign_bytes
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.root import Root
from steadlib.errors import SteadError
from steadlib.limits import MIB
from tests.support.packages.building import KEY, ident, metadata, trust, write_tree

LONG = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(1400)]
FILES: dict[str, bytes | str] = {
    "bin/run": b"#!/bin/sh\n",
    "lib/link": "../bin/run",
    "lib/data": random.Random(1).randbytes(700) + bytes(5000),
}


@pytest.fixture(params=["HART-1", "HART-2"])
def make(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Callable[[Ident], bytes]:
    """Makes a package of several blocks."""
    monkeypatch.setattr(xz_writer, "BLOCK", 2048)
    monkeypatch.setattr(block_writer, "BLOCK", 2048)
    monkeypatch.setattr(archive_index.ArchiveIndex.__init__, "__kwdefaults__", {"size": 2048})

    def made(of: Ident) -> bytes:
        tree, blocks, out = (
            tmp_path / f"{name}-{of.version}" for name in ("tree", "blocks", "out")
        )
        tree.mkdir()
        write_tree(tree, FILES, metadata(of))
        with blocks.open("wb") as sink:
            if request.param == BLOCK_FORMAT:
                index, _ = pack_blocks(tree, of, sink, mtime=1_700_000_000)
            else:
                pack(tree, of, sink, mtime=1_700_000_000)
        if request.param == BLOCK_FORMAT:
            sign_blocks(index, blocks, out, KEY)
            return out.read_bytes()
        return sign_bytes(blocks.read_bytes(), KEY)

    return made


def install(data: bytes, root: Path) -> bool:
    """False if the package is refused, which leaves nothing; else it is complete."""
    tree = InstalledTree(Root(root))
    try:
        package = tree.install_stream(io.BytesIO(data), trust, thing="x")
    except SteadError:
        assert [path for path in root.rglob("*") if path != root / "pkgs"] == []
        return False
    assert tree.list() == [package]
    shutil.rmtree(root)
    return True


def exact(data: bytes) -> list[bytes]:
    """The package without the white space in its header, which may change."""
    *header, payload = data.split(b"\n", 5)
    return [*map(bytes.strip, header), payload]


@pytest.mark.parametrize("step", [29, pytest.param(1, marks=LONG)])
def test_every_flipped_byte_and_every_missing_end_is_refused(
    make: Callable[[Ident], bytes], tmp_path: Path, step: int
) -> None:
    good, root = make(ident()), tmp_path / "root"
    assert install(good, root)
    for at in range(0, len(good), step):
        flipped = good[:at] + bytes([good[at] ^ 1 << at % 8]) + good[at + 1 :]
        assert exact(flipped) == exact(good) or not install(flipped, root), at
        assert not install(good[:at], root), at
    assert not install(good + b"\0", root)


def damaged(data: bytes, other: bytes, chance: random.Random) -> bytes:
    """Another file: bytes changed, lost, added, moved, or from another package."""
    for _ in range(chance.choice((1, 1, 2, 5))):
        start, stop = sorted(chance.randrange(len(data) + 1) for _ in range(2))
        stop = min(stop, start + chance.choice((1, 8, 300, len(data))))
        part = data[start:stop]
        match chance.randrange(6):
            case 0:
                part = bytes(byte ^ 1 << chance.randrange(8) for byte in part)
            case 1:
                part = b""
            case 2:
                part += part
            case 3:
                part = bytes(len(part))
            case 4:
                part = other[start:stop]
            case _:
                part = chance.randbytes(len(part))
        data = data[:start] + part + data[stop:] or b"\n"
    return data


@pytest.mark.parametrize("count", [150, pytest.param(10_000, marks=LONG)])
def test_damaged_packages_are_refused(
    make: Callable[[Ident], bytes], tmp_path: Path, count: int
) -> None:
    good, other, root, chance = (
        make(ident()),
        make(ident(version="1.1")),
        tmp_path / "root",
        random.Random(1),
    )
    for number in range(count):
        data = damaged(good, other, chance)
        assert exact(data) in (exact(good), exact(other)) or not install(data, root), number


def signed_again(good: bytes, other: bytes, chance: random.Random) -> Iterator[bytes]:
    """Packages whose signed content is damaged, as by an error in the program that packed them."""
    stream = io.BytesIO(good)
    header = read_header(stream)
    if header.format == BLOCK_FORMAT:
        stored = stored_index(stream, thing="x") or b""
        index, rest = decompress(stored.partition(b"\n")[2], limit=MIB, thing="x"), stream.read()
        while True:
            packed = compress(damaged(index, other, chance), 1)
            again = b"index %d\n" % len(packed) + packed
            yield (
                header_bytes(blake2b(again, digest_size=32).hexdigest(), KEY, format_=BLOCK_FORMAT)
                + again
                + rest
            )
    tar = lzma.decompress(stream.read())
    while True:
        yield sign_bytes(lzma.compress(damaged(tar, other, chance), preset=0), KEY)


@pytest.mark.slow
@pytest.mark.parametrize("count", [150, pytest.param(10_000, marks=LONG)])
def test_a_signed_package_with_wrong_content_is_refused_or_complete(
    make: Callable[[Ident], bytes], tmp_path: Path, count: int
) -> None:
    """No other error than ours, and no part of a release."""
    found = signed_again(make(ident()), make(ident(version="1.1")), random.Random(1))
    accepted = sum(install(next(found), tmp_path / "root") for _ in range(count))
    assert accepted < count / 2
