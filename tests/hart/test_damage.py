"""Fuzz the installer with corrupted packages, which must never be partially installed.

Each test runs with Habitat's tar format (HART-1) and with Stead's block format (HART-2).
"""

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

LONG_MARKS = [pytest.mark.slow, pytest.mark.long, pytest.mark.timeout(1400)]
FILES: dict[str, bytes | str] = {
    "bin/run": b"#!/bin/sh\n",
    "lib/link": "../bin/run",
    "lib/data": random.Random(1).randbytes(700) + bytes(5000),
}


@pytest.fixture(params=["HART-1", "HART-2"])
def make_package(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Callable[[Ident], bytes]:
    """Provide a function that builds a signed package with several blocks."""
    monkeypatch.setattr(xz_writer, "BLOCK", 2048)
    monkeypatch.setattr(block_writer, "BLOCK", 2048)
    monkeypatch.setattr(archive_index.ArchiveIndex.__init__, "__kwdefaults__", {"size": 2048})

    def build(release: Ident) -> bytes:
        tree, blocks, out = (
            tmp_path / f"{name}-{release.version}" for name in ("tree", "blocks", "out")
        )
        tree.mkdir()
        write_tree(tree, FILES, metadata(release))
        with blocks.open("wb") as sink:
            if request.param == BLOCK_FORMAT:
                index, _ = pack_blocks(tree, release, sink, mtime=1_700_000_000)
            else:
                pack(tree, release, sink, mtime=1_700_000_000)
        if request.param == BLOCK_FORMAT:
            sign_blocks(index, blocks, out, KEY)
            return out.read_bytes()
        return sign_bytes(blocks.read_bytes(), KEY)

    return build


def try_install(data: bytes, root: Path) -> bool:
    """Return whether the package installs. Assert that a rejected one leaves nothing behind."""
    tree = InstalledTree(Root(root))
    try:
        package = tree.install_stream(io.BytesIO(data), trust, thing="x")
    except SteadError:
        assert [path for path in root.rglob("*") if path != root / "pkgs"] == []
        return False
    assert tree.list() == [package]
    shutil.rmtree(root)
    return True


def normalize(data: bytes) -> list[bytes]:
    """Split a package into its parts, without the insignificant whitespace in its header."""
    *header, payload = data.split(b"\n", 5)
    return [*map(bytes.strip, header), payload]


@pytest.mark.parametrize("step", [29, pytest.param(1, marks=LONG_MARKS)])
def test_flipped_bit_or_truncation_is_refused(
    make_package: Callable[[Ident], bytes], tmp_path: Path, step: int
) -> None:
    good, root = make_package(ident()), tmp_path / "root"
    assert try_install(good, root)
    for offset in range(0, len(good), step):
        flipped = good[:offset] + bytes([good[offset] ^ 1 << offset % 8]) + good[offset + 1 :]
        # The package must be refused, unless only whitespace in its header changed.
        assert normalize(flipped) == normalize(good) or not try_install(flipped, root), offset
        assert not try_install(good[:offset], root), offset
    assert not try_install(good + b"\0", root)


def corrupt(data: bytes, other: bytes, rng: random.Random) -> bytes:
    """Flip, delete, repeat, zero or replace random ranges of `data`."""
    for _ in range(rng.choice((1, 1, 2, 5))):
        start, stop = sorted(rng.randrange(len(data) + 1) for _ in range(2))
        stop = min(stop, start + rng.choice((1, 8, 300, len(data))))
        part = data[start:stop]
        match rng.randrange(6):
            case 0:
                part = bytes(byte ^ 1 << rng.randrange(8) for byte in part)
            case 1:
                part = b""
            case 2:
                part += part
            case 3:
                part = bytes(len(part))
            case 4:
                part = other[start:stop]
            case _:
                part = rng.randbytes(len(part))
        data = data[:start] + part + data[stop:] or b"\n"
    return data


@pytest.mark.parametrize("count", [150, pytest.param(1000, marks=LONG_MARKS)])
def test_damaged_packages_are_refused(
    make_package: Callable[[Ident], bytes], tmp_path: Path, count: int
) -> None:
    good, other, root, rng = (
        make_package(ident()),
        make_package(ident(version="1.1")),
        tmp_path / "root",
        random.Random(1),
    )
    for number in range(count):
        data = corrupt(good, other, rng)
        # The package must be refused, unless the changes happened to produce a valid one.
        assert normalize(data) in (normalize(good), normalize(other)) or not try_install(
            data, root
        ), number


def corrupt_and_sign(good: bytes, other: bytes, rng: random.Random) -> Iterator[bytes]:
    """Yield corrupted packages with valid signatures, as a faulty packer would produce."""
    stream = io.BytesIO(good)
    header = read_header(stream)
    if header.format == BLOCK_FORMAT:
        stored = stored_index(stream, thing="x") or b""
        index, rest = decompress(stored.partition(b"\n")[2], limit=MIB, thing="x"), stream.read()
        while True:
            packed = compress(corrupt(index, other, rng), 1)
            new_index = b"index %d\n" % len(packed) + packed
            yield (
                header_bytes(
                    blake2b(new_index, digest_size=32).hexdigest(), KEY, format_=BLOCK_FORMAT
                )
                + new_index
                + rest
            )
    tar = lzma.decompress(stream.read())
    while True:
        yield sign_bytes(lzma.compress(corrupt(tar, other, rng), preset=0), KEY)


@pytest.mark.slow
def test_a_signed_package_with_wrong_content_is_refused_or_complete(
    make_package: Callable[[Ident], bytes], tmp_path: Path
) -> None:
    """Only SteadError may be raised."""
    packages = corrupt_and_sign(
        make_package(ident()), make_package(ident(version="1.1")), random.Random(1)
    )
    count = 1000
    accepted = sum(try_install(next(packages), tmp_path / "root") for _ in range(count))
    # Some changes are harmless, such as one to a timestamp, but most must be refused.
    assert accepted < count / 2
