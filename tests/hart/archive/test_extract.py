"""Tests for extracting valid package archives: their contents, modes, owners and times.

A package archive is an xz-compressed tar file whose members must be inside the release directory,
hab/pkgs/ORIGIN/NAME/VERSION/RELEASE. Stead shares this format with Chef Habitat. Metafiles, such as
IDENT, hold a package's metadata.

The `unpack` fixture extracts an archive into `tmp_path / "into"`, and fails the test if anything
around that directory changes.
"""

from __future__ import annotations

import io
import lzma
import os
import stat
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.archive.extract import extract, read_metafiles
from hart.metafiles import INDEXED, parse
from steadlib.errors import ConflictError, FormatError
from tests.support.packages import hostile_archives
from tests.support.packages.building import pack_payload
from tests.support.packages.extraction_fixtures import Unpack, assert_rejected, canary, unpack
from tests.support.packages.hostile_archives import (
    IDENT,
    POSIX,
    RELEASE_DIR,
    archive,
    directory,
    file,
    hard_link,
    long_file,
    pax,
    symlink,
)
from tests.support.paths import VECTORS

__all__ = ["canary", "unpack"]  # Fixtures.


HABITAT_ARTIFACTS = VECTORS / "hart"


# --- Contents


def test_valid_archive_is_extracted_into_the_target(unpack: Unpack) -> None:
    """The release prefix is stripped, and modes are normalised to 0755 and 0644."""
    tree_root = unpack(
        archive(
            directory(RELEASE_DIR),
            directory(RELEASE_DIR + "bin/"),
            file(RELEASE_DIR + "bin/run", b"#!", mode=b"0000711\0"),
            file(RELEASE_DIR + "data", b"d" * 5000, mode=b"0000600\0"),
            symlink(RELEASE_DIR + "bin/alias", "run"),
            hard_link(RELEASE_DIR + "bin/twin", RELEASE_DIR + "bin/run"),
        )
    )
    assert (tree_root / "data").read_bytes() == b"d" * 5000
    assert stat.S_IMODE((tree_root / "data").stat().st_mode) == 0o644
    assert stat.S_IMODE((tree_root / "bin/run").stat().st_mode) == 0o755
    assert (tree_root / "bin/twin").stat().st_ino == (tree_root / "bin/run").stat().st_ino
    assert (tree_root / "bin/alias").readlink() == Path("run")


def test_parents_of_the_release_and_a_leading_slash_are_tolerated(unpack: Unpack) -> None:
    """Windows archives contain the parent directories, and some tools keep the leading slash."""
    tree_root = unpack(
        archive(
            directory("hab/"),
            directory("/hab/pkgs"),
            directory("hab/pkgs/acme/"),
            file("/" + RELEASE_DIR + "f", b"1"),
        )
    )
    assert hostile_archives.list_tree(tree_root) == {"f"}


def test_ustar_prefix_gnu_long_names_and_pax_paths_are_read(unpack: Unpack) -> None:
    """These are the three ways to store a name of more than 100 bytes."""
    deep = RELEASE_DIR + "d" * 120
    tree_root = unpack(
        archive(
            file(b"f1", b"1", magic=POSIX, prefix=RELEASE_DIR.rstrip("/").encode()),
            long_file(deep + "/f2", b"2"),
            pax({"path": deep + "/f3", "mtime": "17.5", "uid": "99999999999", "comment": "hello"})
            + file("short", b"3"),
        )
    )
    assert hostile_archives.list_tree(tree_root) == {
        "f1",
        "d" * 120,
        "d" * 120 + "/f2",
        "d" * 120 + "/f3",
    }
    assert (tree_root / ("d" * 120) / "f3").stat().st_mtime == 17


def test_target_directory_must_be_empty(unpack: Unpack, tmp_path: Path) -> None:
    (tmp_path / "into" / "there").touch()
    assert_rejected(unpack, archive(file(RELEASE_DIR + "a")), "not empty", error=ConflictError)
    (tmp_path / "into" / "there").unlink()


def test_the_strongest_preset_of_xz_is_read(unpack: Unpack) -> None:
    """Habitat's HAB_HART_COMPRESSION_LEVEL goes up to 9, with a dictionary of 64 MiB."""
    filters = [{"id": lzma.FILTER_LZMA2, "preset": 0, "dict_size": 64 * 2**20}]
    tree_root = unpack(lzma.compress(file(RELEASE_DIR + "a") + bytes(1024), filters=filters))
    assert (tree_root / "a").read_bytes() == b"x"


@pytest.mark.parametrize(
    "path", sorted(HABITAT_ARTIFACTS.glob("*.hart")), ids=lambda path: path.name
)
def test_habitats_own_packages_are_read(path: Path, tmp_path: Path) -> None:
    """The metadata of real Habitat artifacts matches their extracted files."""
    from hart.artifact import read_header

    with path.open("rb") as stream:
        if path.name.startswith("bogus"):
            with pytest.raises(FormatError):
                read_header(stream)
            return
        offset = read_header(stream).payload_offset
        meta = parse(read_metafiles(stream))
        stream.seek(offset)
        extract(stream, tmp_path, meta.ident)
    assert (tmp_path / "IDENT").read_text().strip() == str(meta.ident)
    assert "IDENT" in hostile_archives.list_tree(tmp_path)


# --- Modes, owners and times


def test_setuid_setgid_and_sticky_are_dropped_and_reported(tmp_path: Path) -> None:
    """A publisher must not get root rights on this host."""
    payload = archive(
        file(RELEASE_DIR + "sudo", mode=b"0006755\0"),
        file(RELEASE_DIR + "plain", mode=b"0001644\0"),
        file(RELEASE_DIR + "fine"),
    )
    result = extract(io.BytesIO(payload), tmp_path, IDENT)
    assert result.stripped == ("sudo", "plain")
    assert stat.S_IMODE((tmp_path / "sudo").stat().st_mode) == 0o755
    assert stat.S_IMODE((tmp_path / "plain").stat().st_mode) == 0o644


def test_normalised_modes_are_reported(tmp_path: Path) -> None:
    """This affects only archives from other tools, because Stead normalises modes when packing."""
    payload = archive(
        directory(RELEASE_DIR, mode=b"0000755\0"),
        directory(RELEASE_DIR + "spool/", mode=b"0001777\0"),
        file(RELEASE_DIR + "key", mode=b"0000600\0"),
        file(RELEASE_DIR + "read-only", mode=b"0000444\0"),
    )
    result = extract(io.BytesIO(payload), tmp_path, IDENT)
    assert result.modes.endswith(": spool/ 1777 → 0755, key 0600 → 0644")
    assert stat.S_IMODE((tmp_path / "read-only").stat().st_mode) == 0o444


def test_owners_come_from_the_caller_and_times_from_the_archive(unpack: Unpack) -> None:
    """The archive's UID is ignored.

    Timestamps are kept because Python's .pyc files rely on them.
    """
    file_stat = (unpack(archive(file(RELEASE_DIR + "f", mtime=b"00000000144\0"))) / "f").stat()
    assert (file_stat.st_uid, file_stat.st_gid, file_stat.st_mtime) == (
        os.geteuid(),
        os.getegid(),
        100,  # 144 in octal.
    )


def test_an_unusual_umask_does_not_change_modes(tmp_path: Path) -> None:
    """Modes belong to the package, not to the user who installs it."""
    before = os.umask(0o077)
    try:
        extract(io.BytesIO(archive(file(RELEASE_DIR + "d/f"))), tmp_path, IDENT)
    finally:
        os.umask(before)
    assert [stat.S_IMODE((tmp_path / name).stat().st_mode) for name in ("d", "d/f")] == [
        0o755,
        0o644,
    ]


# --- Round trips


FILE_NAMES = st.text(
    st.characters(codec="utf-8", exclude_categories=["Cc", "Cs"], exclude_characters="/"),
    min_size=1,
    max_size=40,
).filter(
    # a directory in the place of a metafile is refused
    lambda name: name not in {".", "..", *INDEXED}
)
TREES = st.recursive(
    st.one_of(st.binary(max_size=3000), st.just("link")),
    lambda inner: st.dictionaries(FILE_NAMES, inner, max_size=5),
    max_leaves=20,
)


def create_tree(tree_root: Path, tree: object) -> None:
    if isinstance(tree, dict):
        tree_root.mkdir(exist_ok=True)
        for name, inner in tree.items():
            create_tree(tree_root / name, inner)
    elif isinstance(tree, bytes):
        tree_root.write_bytes(tree)
        tree_root.chmod(0o755 if tree[:1] < b"\x80" else 0o644)
    else:
        tree_root.symlink_to("./" + tree_root.name)


def snapshot_tree(tree_root: Path) -> dict[str, object]:
    entries: dict[str, object] = {}
    for path in tree_root.rglob("*"):
        name = str(path.relative_to(tree_root))
        if path.is_symlink():
            entries[name] = ("link", str(path.readlink()))
        elif path.is_dir():
            entries[name] = "directory"
        else:
            entries[name] = (path.read_bytes(), stat.S_IMODE(path.stat().st_mode))
    return entries


@pytest.mark.slow
@given(tree=st.dictionaries(FILE_NAMES, TREES, max_size=6))
def test_pack_then_extract_is_the_identity(
    tmp_path_factory: pytest.TempPathFactory, tree: dict[str, object]
) -> None:
    """Any tree survives a round trip, and packing it again produces the same bytes."""
    tree_root = tmp_path_factory.mktemp("property")
    before, after = tree_root / "before", tree_root / "after"
    create_tree(before, tree)
    after.mkdir()
    payload = pack_payload(before, IDENT)
    result = extract(io.BytesIO(payload), after, IDENT)
    assert snapshot_tree(after) == snapshot_tree(before)
    assert result.files == sum(
        isinstance(kind, tuple) and kind[0] != "link" for kind in snapshot_tree(before).values()
    )
    assert pack_payload(after, IDENT) == payload
