"""Tests for writing, verifying and installing block archives.

Stead's format (HART-2) is a signed index followed by separately compressed blocks. Habitat's format
(HART-1) is a signed tar archive.
"""

from __future__ import annotations

import io
import os
import random
from pathlib import Path

import msgpack
import pytest

from hart.archive import archive_index, block_writer
from hart.archive.members import DEFAULT
from hart.archive.pack import pack_blocks
from hart.archive.zstd import compress
from hart.artifact import sign_blocks, verify
from hart.installed.tree import InstalledTree
from hart.package import read_artifact
from hart.root import Root
from steadlib.errors import FormatError, LimitError, SteadError, TrustError
from steadlib.limits import GIB, MIB
from tests.support.packages.building import (
    EVIL_KEY,
    KEY,
    ident,
    make_artifact,
    metadata,
    trust,
    write_tree,
)
from tests.support.packages.tree_listing import snapshot_tree

RANDOM = random.Random(1)
FILES: dict[str, bytes | str] = {
    "bin/run": b"#!/bin/sh\n",
    "lib/large": RANDOM.randbytes(150_000) + bytes(250_000),
    "lib/small": b"s",
    "lib/" + "n" * 150 + "/data": b"d" * 3000,
    "lib/link": "../bin/run",
    "share/empty": b"",
}


@pytest.fixture(autouse=True)
def small_blocks(monkeypatch):
    monkeypatch.setattr(block_writer, "BLOCK", 65536)
    monkeypatch.setattr(archive_index.ArchiveIndex.__init__, "__kwdefaults__", {"size": 65536})


def make_block_artifact(path: Path, files=FILES, *, key=KEY, level=6) -> Path:
    tree = path / "tree"
    tree.mkdir(parents=True)
    write_tree(tree, files, metadata(ident()))
    os.link(tree / "bin/run", tree / "bin/twin")
    blocks, out = path / "blocks", path / ident().archive_name(metadata(ident()).target)
    with blocks.open("wb") as sink:
        index, warning = pack_blocks(tree, ident(), sink, mtime=1_700_000_000, level=level)
    assert warning == ""
    sign_blocks(index, blocks, out, key)
    return out


def test_block_archive_installs_the_same_tree_as_a_tar_archive(tmp_path):
    from_blocks = InstalledTree(Root(tmp_path / "a")).install(
        make_block_artifact(tmp_path / "p"), trust
    )
    from_tar = InstalledTree(Root(tmp_path / "b")).install(
        make_artifact(tmp_path / "q", metadata(ident()), {**FILES, "bin/twin": b"#!/bin/sh\n"}),
        trust,
    )
    assert from_blocks.metadata == from_tar.metadata
    actual, expected = snapshot_tree(from_blocks.path), snapshot_tree(from_tar.path)
    for snapshot in (actual, expected):
        snapshot.pop("FILES")  # Only the tar archive's checksum list includes bin/twin.
    assert actual == expected
    assert (from_blocks.path / "bin/run").stat().st_ino == (
        from_blocks.path / "bin/twin"
    ).stat().st_ino


def test_output_does_not_depend_on_cpu_count(tmp_path, monkeypatch):
    outputs = set()
    for cores in (1, 2, 9):
        monkeypatch.setattr(os, "sched_getaffinity", lambda _, cores=cores: set(range(cores)))
        outputs.add(make_block_artifact(tmp_path / str(cores)).read_bytes())
    assert len(outputs) == 1


def test_metadata_is_readable_from_the_start_of_the_file(tmp_path):
    artifact = make_block_artifact(tmp_path)
    head = tmp_path / "head.hart"
    head.write_bytes(artifact.read_bytes()[:3000])
    assert len(artifact.read_bytes()) > 100_000
    assert read_artifact(head).metadata == read_artifact(artifact).metadata


def verify_only(artifact: Path, _root: Root) -> None:
    with artifact.open("rb") as stream:
        verify(stream, trust, thing="x")


def install(artifact: Path, root: Root) -> None:
    InstalledTree(root).install(artifact, trust)


@pytest.mark.parametrize("check", [verify_only, install])
def test_corrupted_or_truncated_artifact_is_rejected(tmp_path, check):
    """Both verification and installation detect damage at any offset. Nothing is installed."""
    good = make_block_artifact(tmp_path).read_bytes()
    root = Root(tmp_path / "root")
    damaged = tmp_path / "x.hart"
    # Sample the header and the index densely, and the blocks sparsely.
    offsets = [*range(0, 900, 7), *range(900, len(good), 9973), len(good) - 1]
    for offset in offsets:
        for data in (good[:offset], good[:offset] + bytes([good[offset] ^ 1]) + good[offset + 1 :]):
            damaged.write_bytes(data)
            if data.split() == good.split():
                continue  # Whitespace in the header is not significant.
            with pytest.raises(SteadError):
                check(damaged, root)
            assert not list(root.pkgs.glob("*/*/*/*"))
    damaged.write_bytes(good + b"x")
    with pytest.raises(FormatError, match="after the end"):
        InstalledTree(root).install(damaged, trust)


def test_key_of_another_origin_is_rejected(tmp_path):
    with pytest.raises(TrustError, match="is signed with a key of origin evil"):
        InstalledTree(Root(tmp_path / "root")).install(
            make_block_artifact(tmp_path, key=EVIL_KEY), trust
        )


def test_signature_is_not_valid_for_the_other_format(tmp_path):
    """An attacker must not be able to pass off an arbitrary signed file as a package."""
    artifact = make_block_artifact(tmp_path)
    tar = make_artifact(tmp_path / "q", metadata(ident()))
    for path, magic, other_magic in ((artifact, b"HART-2", b"HART-1"), (tar, b"HART-1", b"HART-2")):
        data = path.read_bytes()
        assert data.startswith(magic)
        with pytest.raises(FormatError, match="line 4: the signature has"):
            verify(io.BytesIO(other_magic + data[6:]), trust, thing="x")


FILE = ["f", "hab/pkgs/acme/web/1/20260102030405/x", 0o644, 100]  # Type, path, mode and size.
BLOCK = [50, bytes(32)]  # Compressed size and checksum.


@pytest.mark.parametrize(
    # `first` and `size` are the uncompressed sizes of the first block and of the later ones.
    ("first", "size", "members", "blocks", "message"),
    [
        # The decoder must not enumerate eight billion blocks.
        (0, 1, [[*FILE[:3], 8 * GIB]], [BLOCK], "blocks do not match the members"),
        # The decoder must not accept a block that could exhaust memory.
        (8 * GIB, 1, [[*FILE[:3], 8 * GIB]], [BLOCK], "invalid number"),
        (0, 1, [[[]] * 1000] * 1000, [], "invalid number of fields"),
        (0, 1, [["f", "x", [], 1]], [], "invalid number"),
        (0, 0, [], [], "invalid block size"),
        (0, 4 * MIB, [FILE], [], "blocks do not match the members"),
        (0, 4 * MIB, [], [BLOCK], "blocks do not match the members"),
        (101, 4 * MIB, [FILE], [BLOCK], "blocks do not match the members"),
        (0, 4 * MIB, [FILE], [[5000, bytes(32)]], "a block is larger than its content"),
        (0, 4 * MIB, [FILE], [[50, bytes(31)]], "invalid checksum"),
        (0, 4 * MIB, [["s", *FILE[1:]]], [BLOCK], "invalid member type"),
        (0, 4 * MIB, [["f", "a\nb", 0, 0]], [], "control characters"),
    ],
)
def test_inconsistent_index_is_rejected_while_decoding(first, size, members, blocks, message):
    """The depot and `stead pkg info` also decode the index, the latter without verifying it."""
    data = compress(
        msgpack.packb(["acme/web/1/20260102030405", 0, first, size, members, blocks]), 1
    )
    with pytest.raises(FormatError, match=message):
        archive_index.decode(b"index %d\n" % len(data) + data, DEFAULT, thing="x")


def test_packing_fails_if_index_exceeds_the_installation_limit(tmp_path, monkeypatch):
    monkeypatch.setattr(archive_index, "ARCHIVE_INDEX_MAX", 500)
    with pytest.raises(
        LimitError, match="its file and link names exceed the installation limit of 500 bytes"
    ):
        make_block_artifact(tmp_path)
