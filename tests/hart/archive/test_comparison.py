"""Tests for archive comparison. Two archives are equal if they install the same files."""

from __future__ import annotations

import io
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from hart.archive.comparison import difference
from hart.archive.extract import open_archive
from hart.archive.members import DEFAULT
from hart.archive.pack import pack_blocks
from hart.ident import Ident
from tests.support.packages.uncompressed import pack_stored

IDENT = Ident.parse("acme/web/1.0/20260102030405")


def create_tree(tree: Path) -> Path:
    """Create a tree with files, a symlink, a hard link and an empty directory."""
    (tree / "bin").mkdir(parents=True)
    (tree / "empty").mkdir()
    (tree / "IDENT").write_text(f"{IDENT}\n")
    (tree / "bin/web").write_bytes(b"#!/bin/sh\n")
    (tree / "bin/web").chmod(0o755)
    (tree / "bin/other").symlink_to("web")
    os.link(tree / "bin/web", tree / "bin/same")
    (tree / "data").write_bytes(b"x" * 100_000)
    return tree


def find_differences(first: Path, second: Path) -> set[str]:
    """Pack one tree in Habitat's format and one in Stead's, and compare them in both orders.

    Return the differing path from each comparison. An empty string means no difference.
    """
    tar, blocks = io.BytesIO(), io.BytesIO()
    pack_stored(first, IDENT, tar, mtime=1)
    index, _ = pack_blocks(second, IDENT, blocks, mtime=2)
    files = [tar.getvalue(), index + blocks.getvalue()]
    return {
        difference(
            *(open_archive(io.BytesIO(data), DEFAULT, thing="it") for data in order), ident=IDENT
        )
        for order in (files, files[::-1])
    }


def test_identical_files_compare_equal_across_formats(tmp_path: Path) -> None:
    """Timestamps, empty directories and the order of hard links are ignored."""
    first, second = create_tree(tmp_path / "one"), create_tree(tmp_path / "other")
    (second / "empty").rmdir()
    (second / "bin/web").rename(second / "bin/before")
    (second / "bin/before").rename(second / "bin/web")
    (second / "bin/same").unlink()
    (second / "bin/same").write_bytes(b"#!/bin/sh\n")
    (second / "bin/same").chmod(0o755)
    assert find_differences(first, second) == {""}


@pytest.mark.parametrize(
    ("change", "differing_path"),
    [
        (lambda tree: (tree / "data").write_bytes(b"x" * 99_999 + b"y"), "data"),
        # bin/same is a hard link to bin/web, so it changes too, and its name sorts first.
        (lambda tree: (tree / "bin/web").chmod(0o644), "bin/same"),
        (lambda tree: (tree / "new").write_bytes(b""), "new"),
        (lambda tree: (tree / "data").unlink(), "data"),
        (
            lambda tree: [(tree / "bin/other").unlink(), (tree / "bin/other").symlink_to("same")],
            "bin/other",
        ),
        (
            lambda tree: [(tree / "bin/other").unlink(), (tree / "bin/other").write_bytes(b"web")],
            "bin/other",
        ),
    ],
)
def test_changed_file_is_reported(
    tmp_path: Path, change: Callable[[Path], object], differing_path: str
) -> None:
    """A change in content, mode, existence, link target or file type counts as a difference."""
    first, second = create_tree(tmp_path / "one"), create_tree(tmp_path / "other")
    change(second)
    assert find_differences(first, second) == {differing_path}
