"""Tests for FILES, a package's checksum list, and for comparing a directory tree with it."""

from __future__ import annotations  # noqa: I001

import hashlib
from pathlib import Path

import pytest

from hart.file_list import files_list, compare, parse_files_list
from steadlib.errors import FormatError

PREFIX = "/hab/pkgs/acme/web/1.0/20260102030405"


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    for name in ("bin/run", "lib/a", "lib-x", "MANIFEST", "FILES", "lib/MANIFEST"):
        path = tmp_path / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(name)
        path.chmod(0o644)
    (tmp_path / "link").symlink_to("lib-x")
    return tmp_path


def test_list_format_matches_habitat(tree: Path) -> None:
    """Each line has a BLAKE2b-256 digest, two spaces and an absolute path.

    Regular files are listed in byte order, except the top-level MANIFEST and FILES.
    """
    lines = files_list(tree, PREFIX).decode().splitlines()
    # The path follows 64 hex digits and two spaces.
    assert [line[66:] for line in lines] == [
        f"{PREFIX}/{name}" for name in ("bin/run", "lib-x", "lib/MANIFEST", "lib/a")
    ]
    assert lines[1] == hashlib.blake2b(b"lib-x", digest_size=32).hexdigest() + f"  {PREFIX}/lib-x"


def test_reading_the_list_gives_relative_paths(tree: Path) -> None:
    """An unchanged tree has no problems."""
    checksums = parse_files_list(files_list(tree, PREFIX), PREFIX, thing="x")
    assert set(checksums) == {"bin/run", "lib-x", "lib/MANIFEST", "lib/a"}
    assert compare(tree, checksums) == []


@pytest.mark.parametrize(
    "line",
    [
        b"nonsense",
        b"00  /x",
        b"0" * 64 + b" /one/space",
        b"0" * 64 + b"  " + PREFIX.encode() + b"0/f",
        b"\xff",
    ],
)
def test_malformed_line_or_path_of_another_package_is_refused(line: bytes) -> None:
    with pytest.raises(FormatError):
        parse_files_list(line, PREFIX, thing="x")


def test_changed_missing_extra_and_writable_files_are_reported(tree: Path) -> None:
    """A file replaced by a symlink counts as missing. The installer's status file is ignored."""
    checksums = parse_files_list(files_list(tree, PREFIX), PREFIX, thing="x")
    (tree / "bin/run").write_text("changed")
    (tree / "lib/a").unlink()
    (tree / "lib/a").symlink_to("../lib-x")
    (tree / "new").write_text("extra")
    (tree / "lib-x").chmod(0o666)
    (tree / "INSTALL_HOOK_STATUS").write_text("0")
    problems = {problem.path: problem.cause for problem in compare(tree, checksums)}
    assert set(problems) == {"bin/run", "lib/a", "new", "lib-x"}
    assert "does not match its signed checksum" in problems["bin/run"]
    assert "missing" in problems["lib/a"]
    assert "not in the signed list" in problems["new"]
    assert "mode" in problems["lib-x"]
