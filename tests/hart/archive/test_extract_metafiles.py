"""Tests for reading a package's metadata from its archive.

Metafiles, such as IDENT (the package's full name) and TDEPS (its transitive dependencies), hold the
metadata. Stead writes them first and marks the archive so that readers can stop early.
`read_metafiles`, which the depot (the package server) uses, must see the same metafiles as a host
that extracts the whole archive.

The `unpack` fixture extracts an archive into `tmp_path / "into"`, and fails the test if anything
around that directory changes.
"""

from __future__ import annotations

import io
import os
from pathlib import Path

import pytest

from hart.archive.extract import read_metafiles
from hart.archive.tar_reader import MARK, MARK_AT
from hart.metafiles import INDEXED, parse
from steadlib import limits
from steadlib.errors import FormatError, LimitError
from tests.support.packages.building import metadata, write_tree
from tests.support.packages.extraction_fixtures import Unpack, assert_rejected, canary, unpack
from tests.support.packages.hostile_archives import (
    IDENT,
    RELEASE_DIR,
    archive,
    directory,
    file,
    hard_link,
    symlink,
    tar_header,
)
from tests.support.packages.uncompressed import pack_stored

__all__ = ["canary", "unpack"]  # Fixtures.

PREFIX_FIELD_AT = 345  # The offset of the tar header's prefix field. Stead's mark follows it.


def test_metafiles_are_read_wherever_they_are(tmp_path: Path) -> None:
    """Other tools order members freely, and may add parents, a slash or the macOS prefix."""
    for prefix in (RELEASE_DIR, "/" + RELEASE_DIR, "opt/" + RELEASE_DIR):
        payload = archive(
            directory("hab/"),
            file(prefix + "bin/x"),
            file(prefix + "TARGET", b"x86_64-linux\n"),
            file(prefix + "deep/TDEPS", b"not me"),
            file(prefix + "IDENT", f"{IDENT}\n".encode()),
            file(prefix + "FILES", b"HART-1"),
            file(prefix + "default.toml", b"port = 1\n"),
        )
        entries = read_metafiles(io.BytesIO(payload))
        assert set(entries) == {"TARGET", "IDENT", "default.toml"}
        assert parse(entries).ident == IDENT


def test_a_dot_slash_archive_has_no_metafiles() -> None:
    """Habitat's readers do not see them either."""
    assert read_metafiles(io.BytesIO(archive(file("./" + RELEASE_DIR + "IDENT", b"x")))) == {}


def test_duplicate_or_inconsistent_metafiles_are_refused() -> None:
    other = RELEASE_DIR.replace("20260102030405", "20260102030406")
    for members, message in (
        (
            [file(RELEASE_DIR + "IDENT", str(IDENT).encode()), file(other + "TARGET")],
            "duplicate metafile",
        ),
        ([file(RELEASE_DIR + "TARGET"), file(RELEASE_DIR + "TARGET")], "duplicate metafile"),
        ([file(RELEASE_DIR + "IDENT", b"acme/web/1.0/20260102030406")], "IDENT contains"),
    ):
        with pytest.raises(FormatError, match=message):
            read_metafiles(io.BytesIO(archive(*members)))


def test_a_huge_metafile_is_refused() -> None:
    """Metafiles are read into memory."""
    with pytest.raises(LimitError):
        read_metafiles(
            io.BytesIO(archive(file(RELEASE_DIR + "MANIFEST", bytes(limits.METAFILE_MAX + 1))))
        )


def test_reading_stops_after_the_metafiles_of_a_marked_archive(tmp_path: Path) -> None:
    """Stopping early makes it cheap to read the metadata of a large package."""
    meta = metadata(IDENT)
    write_tree(tmp_path, {"data": os.urandom(3_000_000)}, meta)
    payload = io.BytesIO()
    pack_stored(tmp_path, IDENT, payload, mtime=0)
    payload.seek(0)
    assert parse(read_metafiles(payload)) == meta
    assert payload.tell() < 300_000  # Less than a tenth of the archive was read.


def test_a_metafile_that_comes_late_in_a_marked_archive_is_refused(unpack: Unpack) -> None:
    """A reader that stops early would miss it, and the depot would show other dependencies than the
    host.
    """
    marked = tar_header(RELEASE_DIR, b"5", prefix=bytes(MARK_AT - PREFIX_FIELD_AT) + MARK)
    ident, late = (
        file(RELEASE_DIR + "IDENT", str(IDENT).encode()),
        file(RELEASE_DIR + "TDEPS", b"evil/lib/1/20260102030405"),
    )
    assert set(
        read_metafiles(io.BytesIO(archive(marked, ident, file(RELEASE_DIR + "a"), late)))
    ) == {"IDENT"}
    assert_rejected(
        unpack, archive(marked, ident, file(RELEASE_DIR + "a"), late), "TDEPS follows other members"
    )


@pytest.mark.parametrize(
    "between", [directory("hab/"), directory(RELEASE_DIR), directory("hab/pkgs/acme/")]
)
def test_directory_member_ends_the_metafile_section(unpack: Unpack, between: bytes) -> None:
    """`read_metafiles` stops at the directory, so extraction must refuse any later metafile."""
    marked = tar_header(RELEASE_DIR, b"5", prefix=bytes(MARK_AT - PREFIX_FIELD_AT) + MARK)
    ident, late = (
        file(RELEASE_DIR + "IDENT", str(IDENT).encode()),
        file(RELEASE_DIR + "TDEPS", b"evil/lib/1/20260102030405"),
    )
    if between == directory(RELEASE_DIR):
        marked = tar_header("hab/", b"5", prefix=bytes(MARK_AT - PREFIX_FIELD_AT) + MARK)
    payload = archive(marked, ident, between, late)
    assert set(read_metafiles(io.BytesIO(payload))) == {"IDENT"}
    assert_rejected(unpack, payload, "TDEPS follows other members")


@pytest.mark.parametrize("marked", [True, False], ids=["metafiles-first", "foreign"])
@pytest.mark.parametrize(
    "member",
    [
        hard_link(RELEASE_DIR + "TDEPS", RELEASE_DIR + "IDENT"),
        symlink(RELEASE_DIR + "TDEPS", "IDENT"),
        directory(RELEASE_DIR + "TDEPS/"),
        directory(RELEASE_DIR + "TDEPS"),
        file(RELEASE_DIR + "TDEPS/x"),
        symlink(RELEASE_DIR + "TDEPS/x", "y"),
    ],
    ids=["hard-link", "symlink", "directory/", "directory", "file-below", "link-below"],
)
def test_metafile_must_be_a_regular_file(unpack: Unpack, member: bytes, *, marked: bool) -> None:
    """Otherwise installation and `pkg info` would see different dependencies."""
    first = tar_header(
        RELEASE_DIR, b"5", prefix=bytes(MARK_AT - PREFIX_FIELD_AT) + MARK if marked else b""
    )
    payload = archive(first, file(RELEASE_DIR + "IDENT", str(IDENT).encode()), member)
    with pytest.raises(FormatError, match="metafile TDEPS is not a regular file"):
        read_metafiles(io.BytesIO(payload))
    assert_rejected(unpack, payload, "metafile TDEPS is not a regular file")


@pytest.mark.slow
def test_many_large_metafiles_are_refused() -> None:
    """Metafiles that are each within the size limit could together exhaust memory."""
    members = [
        file(RELEASE_DIR + name, os.urandom(2**16) * (limits.METAFILE_MAX // 2**16))
        for name in sorted(INDEXED)[:9]
    ]
    with pytest.raises(LimitError, match="metafile"):
        read_metafiles(io.BytesIO(archive(*members)))


@pytest.mark.parametrize(
    "member",
    [
        hard_link(RELEASE_DIR + "FILES", RELEASE_DIR + "IDENT"),
        symlink(RELEASE_DIR + "FILES", "IDENT"),
        directory(RELEASE_DIR + "FILES"),
    ],
)
def test_checksum_list_must_be_a_regular_file(unpack: Unpack, member: bytes) -> None:
    """Otherwise the installed package could never be verified."""
    assert_rejected(
        unpack,
        archive(file(RELEASE_DIR + "IDENT", b""), member),
        "metafile FILES is not a regular file",
    )
