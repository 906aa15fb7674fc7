"""Two archives of one release are the same when the same is installed from them."""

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


def lay(tree: Path) -> Path:
    """Files, a link, a hard link and an empty directory."""
    (tree / "bin").mkdir(parents=True)
    (tree / "empty").mkdir()
    (tree / "IDENT").write_text(f"{IDENT}\n")
    (tree / "bin/web").write_bytes(b"#!/bin/sh\n")
    (tree / "bin/web").chmod(0o755)
    (tree / "bin/other").symlink_to("web")
    os.link(tree / "bin/web", tree / "bin/same")
    (tree / "data").write_bytes(b"x" * 100_000)
    return tree


def differences(one: Path, other: Path) -> set[str]:
    """Between a package for Habitat and one in Stead's format, compared in both directions."""
    tar, blocks = io.BytesIO(), io.BytesIO()
    pack_stored(one, IDENT, tar, mtime=1)
    beginning, _ = pack_blocks(other, IDENT, blocks, mtime=2)
    files = [tar.getvalue(), beginning + blocks.getvalue()]
    return {
        difference(
            *(open_archive(io.BytesIO(data), DEFAULT, thing="it") for data in order), ident=IDENT
        )
        for order in (files, files[::-1])
    }


def test_the_same_files_are_the_same_in_both_formats(tmp_path: Path) -> None:
    """Times, directories, and which name of a hard link comes first do not matter."""
    one, other = lay(tmp_path / "one"), lay(tmp_path / "other")
    (other / "empty").rmdir()
    (other / "bin/web").rename(other / "bin/before")
    (other / "bin/before").rename(other / "bin/web")
    (other / "bin/same").unlink()
    (other / "bin/same").write_bytes(b"#!/bin/sh\n")
    (other / "bin/same").chmod(0o755)
    assert differences(one, other) == {""}


@pytest.mark.parametrize(
    ("change", "where"),
    [
        (lambda tree: (tree / "data").write_bytes(b"x" * 99_999 + b"y"), "data"),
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
def test_any_other_difference_is_found(
    tmp_path: Path, change: Callable[[Path], object], where: str
) -> None:
    """Content, mode, a file more or less, a link's target, a file instead of a link."""
    one, other = lay(tmp_path / "one"), lay(tmp_path / "other")
    change(other)
    assert differences(one, other) == {where}
