"""Tests for delta updates between two releases of a package.

A patch compresses each block of the new release against parts (byte ranges) of the installed files.
Applying the patch must produce the same tree as installing the full package.
"""

from __future__ import annotations

import io
import random
from itertools import pairwise
from pathlib import Path

import pytest

from hart.archive import archive_index, block_writer
from hart.archive.archive_index import ArchiveIndex
from hart.archive.members import MemberKind, TarMember
from hart.archive.patch import MARGIN, OLD_MAX, Part, decode, encode, rank_bases, similar
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.package_patch import generate_patch, restore_package
from hart.root import Root
from steadlib.errors import FormatError, SteadError
from steadlib.limits import MIB
from tests.support.packages.building import (
    build_block_package,
    ident,
    trust,
)
from tests.support.packages.tree_listing import snapshot_tree

OLD, NEW = ident(release="20260102030405"), ident(version="1.1", release="20260102030406")


def make_index(release: Ident, files: dict[str, int]) -> ArchiveIndex:
    """Return an index with 4 MiB blocks, after a 100-byte metadata block.

    `files` maps paths to sizes.
    """
    members = [
        TarMember(
            name=f"hab/pkgs/{release}/{path}",
            kind=MemberKind.FILE,
            size=size,
            mode=0o644,
            mtime=0,
            link="",
        )
        for path, size in files.items()
    ]
    return ArchiveIndex(
        release=str(release), mtime=0, first=100, size=4 * MIB, members=members, blocks=()
    )


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ({"a": 9, "b": 5}, {"a": 9, "b": 7}, [[Part("a", 0, 9), Part("b", 0, 5)]]),
        ({"a": 9}, {"b": 9}, [[]]),
        (
            {"lib/web-1.2/app.py": 9},
            {"lib/web-1.3/app.py": 9},
            [[Part("lib/web-1.2/app.py", 0, 9)]],
        ),
        ({"a": 0}, {"a": 5}, [[]]),
        (
            {"a": 5 * MIB},
            {"a": 5 * MIB},
            [[Part("a", 0, 4 * MIB + MARGIN)], [Part("a", 4 * MIB - MARGIN, MIB + MARGIN)]],
        ),
    ],
)
def test_block_references_old_files_with_matching_names(old, new, expected) -> None:
    """`expected` has one list of Part(path, start, length) for each block of the new release.

    Digits in names are ignored. A range is widened by MARGIN in case the content has shifted.
    """
    assert (
        list(similar(make_index(NEW, {"IDENT": 100} | new), make_index(OLD, {"IDENT": 100} | old)))
        == expected
    )


def test_block_of_a_grown_file_references_both_candidate_ranges() -> None:
    """The extra 20 MiB could be before or after the block.

    The ranges stay within the size limit and do not overlap.
    """
    for parts in similar(
        make_index(NEW, {"IDENT": 100, "a": 60 * MIB}),
        make_index(OLD, {"IDENT": 100, "a": 40 * MIB}),
    ):
        assert 0 < sum(part.length for part in parts) <= OLD_MAX
        assert all(one.start + one.length <= next_.start for one, next_ in pairwise(parts))
    # The last new block refers to the last 4 MiB of the old file.
    assert parts[-1] == Part("a", 36 * MIB - MARGIN, 4 * MIB + MARGIN)


@pytest.mark.parametrize(
    "parts",
    [
        [("../x", 0, 1)],
        [("/etc/passwd", 0, 1)],
        [("a", -1, 1)],
        [("a", 0, 0)],
        [("a", 0, OLD_MAX + 1)],
        [(1, 0, 1)],
        [("a", 0.5, 1)],
        [("a",)],
    ],
)
def test_an_invalid_list_of_parts_is_refused(parts) -> None:
    """A part is (relative path, start, length), with a length from 1 to OLD_MAX."""
    with pytest.raises(FormatError, match="invalid list of old files"):
        decode(encode(parts), thing="x")


RANDOM = random.Random(3)
TEXT = "\n".join(str(RANDOM.random()) for _ in range(20_000)).encode()
FILES: dict[str, bytes | str] = {
    "bin/run": b"#!/bin/sh\n",
    "lib/web-1.0/large": RANDOM.randbytes(300_000),
    "lib/same": TEXT,
    "lib/link": "../bin/run",
    "share/empty": b"",
    "share/removed": b"r",
}
CHANGED = FILES | {
    "lib/web-1.1/large": b"+" + FILES["lib/web-1.0/large"],  # type: ignore[operator]
    "lib/new": b"n" * 1000,
    "lib/same": TEXT.replace(b"7", b"8", 1),
}
del CHANGED["share/removed"], CHANGED["lib/web-1.0/large"]


@pytest.fixture
def small_blocks(monkeypatch):
    monkeypatch.setattr(block_writer, "BLOCK", 65536)
    monkeypatch.setattr(archive_index.ArchiveIndex.__init__, "__kwdefaults__", {"size": 65536})


class Host:
    """A host with the old release installed. It has the new one as a full package and a patch."""

    def __init__(self, home: Path) -> None:
        old, self.full_package = (
            build_block_package(home, OLD, FILES),
            build_block_package(home, NEW, CHANGED),
        )
        self.tree, self.home = InstalledTree(Root(home / "root")), home
        self.previous = self.install(old, previous=None)
        self.patch = b"".join(generate_patch(io.BytesIO(old), io.BytesIO(self.full_package)))

    def install(
        self, data: bytes, previous: InstalledPackage | None, *, into: str = "root"
    ) -> InstalledPackage:
        return InstalledTree(Root(self.home / into)).install_stream(
            io.BytesIO(data), trust, thing="x", previous=previous
        )


@pytest.mark.usefixtures("small_blocks")
def test_patch_installs_the_same_tree_as_the_full_package(tmp_path) -> None:
    host = Host(tmp_path)
    full_install, updated = (
        host.install(host.full_package, previous=None, into="other"),
        host.install(host.patch, host.previous),
    )
    assert snapshot_tree(updated.path) == snapshot_tree(full_install.path)
    assert host.tree.verify(updated, trust) == []
    assert len(host.patch) < len(host.full_package) / 20


@pytest.mark.usefixtures("small_blocks")
def test_modified_old_release_fails_the_update_and_installs_nothing(tmp_path) -> None:
    host = Host(tmp_path)
    (host.previous.path / "lib/same").write_bytes(TEXT.replace(b"1", b"2"))
    with pytest.raises(SteadError, match="lib/same does not match its signed checksum"):
        host.install(host.patch, host.previous)
    (host.previous.path / "lib/same").write_bytes(b"")
    with pytest.raises(SteadError, match="lib/same in the installed release is shorter"):
        host.install(host.patch, host.previous)
    assert [package.ident for package in host.tree.list()] == [OLD]


@pytest.mark.usefixtures("small_blocks")
def test_a_damaged_patch_installs_the_right_files_or_none(tmp_path) -> None:
    """A flipped bit can be harmless if it selects another range with identical content."""
    host = Host(tmp_path)
    full_install = snapshot_tree(host.install(host.full_package, previous=None, into="other").path)
    for offset in sorted(RANDOM.sample(range(len(host.patch)), 40)):
        with pytest.raises(SteadError):
            host.install(host.patch[:offset], host.previous)
        damaged = bytearray(host.patch)
        damaged[offset] ^= 1 << RANDOM.randrange(8)
        try:
            installed = host.install(bytes(damaged), host.previous, into=f"damaged-{offset}")
        except SteadError:
            assert InstalledTree(Root(tmp_path / f"damaged-{offset}")).list() == []
        else:
            assert snapshot_tree(installed.path) == full_install
    assert [package.ident for package in host.tree.list()] == [OLD]


@pytest.mark.slow
def test_prepending_one_byte_to_a_large_file_gives_a_small_patch(tmp_path) -> None:
    data = RANDOM.randbytes(9 * MIB)
    old, new = (
        build_block_package(tmp_path, OLD, {"data": data}),
        build_block_package(tmp_path, NEW, {"data": b"+" + data}),
    )
    assert sum(map(len, generate_patch(io.BytesIO(old), io.BytesIO(new)))) < len(new) / 200


@pytest.mark.usefixtures("small_blocks")
def test_a_patch_restores_the_exact_package_or_fails(tmp_path) -> None:
    host = Host(tmp_path)
    assert (
        b"".join(restore_package(io.BytesIO(host.patch), host.previous.path)) == host.full_package
    )
    (host.previous.path / "lib/same").write_bytes(TEXT.replace(b"1", b"2"))
    with pytest.raises(SteadError):
        list(restore_package(io.BytesIO(host.patch), host.previous.path))


def test_the_best_base_is_the_latest_release_of_the_same_series() -> None:
    versions = ["3.12.1-ff", "3.12.1-00", "3.13.0-aa"]
    older, newer, other = (
        Ident("acme", "python", version, f"2026010100000{number}")
        for number, version in enumerate(versions)
    )
    wanted = Ident("acme", "python", "3.12.2-bb", "20260201000000")
    assert rank_bases(wanted, [older, other, newer]) == [newer, older, other]
