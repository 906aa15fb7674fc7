"""Packages in Stead's format: the same bytes for any number of cores, the same tree as from a tar,
and nothing of a damaged one.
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
    KEY,
    OTHER,
    ident,
    make_artifact,
    metadata,
    trust,
    write_tree,
)
from tests.support.packages.tree_listing import listing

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


def packed(path: Path, files=FILES, *, key=KEY, level=6) -> Path:
    tree = path / "tree"
    tree.mkdir(parents=True)
    write_tree(tree, files, metadata(ident()))
    os.link(tree / "bin/run", tree / "bin/twin")
    blocks, out = path / "blocks", path / ident().archive_name(metadata(ident()).target)
    with blocks.open("wb") as sink:
        index, said = pack_blocks(tree, ident(), sink, mtime=1_700_000_000, level=level)
    assert said == ""
    sign_blocks(index, blocks, out, key)
    return out


def test_it_installs_as_a_tar_does(tmp_path):
    ours = InstalledTree(Root(tmp_path / "a")).install(packed(tmp_path / "p"), trust)
    theirs = InstalledTree(Root(tmp_path / "b")).install(
        make_artifact(tmp_path / "q", metadata(ident()), {**FILES, "bin/twin": b"#!/bin/sh\n"}),
        trust,
    )
    assert ours.metadata == theirs.metadata
    found, wanted = listing(ours.path), listing(theirs.path)
    for listed in (found, wanted):
        listed.pop("FILES")  # the second tree was signed with its twin
    assert found == wanted
    assert (ours.path / "bin/run").stat().st_ino == (ours.path / "bin/twin").stat().st_ino


def test_the_number_of_cores_does_not_change_it(tmp_path, monkeypatch):
    found = set()
    for cores in (1, 2, 9):
        monkeypatch.setattr(os, "sched_getaffinity", lambda _, cores=cores: set(range(cores)))
        found.add(packed(tmp_path / str(cores)).read_bytes())
    assert len(found) == 1


def test_a_small_read_gives_the_metadata(tmp_path):
    artifact = packed(tmp_path)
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
def test_a_flipped_byte_or_a_missing_end_is_refused(tmp_path, check):
    """Wherever it is; nothing is installed. Its blocks are verified at once, or while they are
    extracted.
    """
    good = packed(tmp_path).read_bytes()
    root = Root(tmp_path / "root")
    damaged = tmp_path / "x.hart"
    places = [*range(0, 900, 7), *range(900, len(good), 9973), len(good) - 1]
    for at in places:
        for data in (good[:at], good[:at] + bytes([good[at] ^ 1]) + good[at + 1 :]):
            damaged.write_bytes(data)
            if data.split() == good.split():
                continue  # white space in the header may change
            with pytest.raises(SteadError):
                check(damaged, root)
            assert not list(root.pkgs.glob("*/*/*/*"))
    damaged.write_bytes(good + b"x")
    with pytest.raises(FormatError, match="after the end"):
        InstalledTree(root).install(damaged, trust)


def test_another_key_is_refused(tmp_path):
    with pytest.raises(TrustError, match="is signed with a key of origin evil"):
        InstalledTree(Root(tmp_path / "root")).install(packed(tmp_path, key=OTHER), trust)


def test_a_signature_of_one_format_is_none_of_the_other(tmp_path):
    """A signed file of any content must not become a package."""
    artifact = packed(tmp_path)
    tar = make_artifact(tmp_path / "q", metadata(ident()))
    for path, first, other in ((artifact, b"HART-2", b"HART-1"), (tar, b"HART-1", b"HART-2")):
        data = path.read_bytes()
        assert data.startswith(first)
        with pytest.raises(FormatError, match="line 4: the signature has"):
            verify(io.BytesIO(other + data[6:]), trust, thing="x")


FILE = ["f", "hab/pkgs/acme/web/1/20260102030405/x", 0o644, 100]
BLOCK = [50, bytes(32)]


@pytest.mark.parametrize(
    ("first", "size", "members", "blocks", "why"),
    [
        # must not list eight billion blocks
        (0, 1, [[*FILE[:3], 8 * GIB]], [BLOCK], "blocks do not match the members"),
        # nor unpack one that is larger than the memory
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
def test_an_index_that_contradicts_itself_is_refused_at_once(first, size, members, blocks, why):
    """Also by a depot, and by `stead pkg info`, which reads it before anybody has verified it."""
    data = compress(
        msgpack.packb(["acme/web/1/20260102030405", 0, first, size, members, blocks]), 1
    )
    with pytest.raises(FormatError, match=why):
        archive_index.decode(b"index %d\n" % len(data) + data, DEFAULT, thing="x")


def test_an_index_that_nobody_could_install_is_not_written(tmp_path, monkeypatch):
    monkeypatch.setattr(archive_index, "ARCHIVE_INDEX_MAX", 500)
    with pytest.raises(
        LimitError, match="its file and link names exceed the installation limit of 500 bytes"
    ):
        packed(tmp_path)
