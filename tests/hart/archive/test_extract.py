"""Tests for extracting package archives, especially malicious ones.

All members must be inside the release directory, hab/pkgs/ORIGIN/NAME/VERSION/RELEASE. A store is a
directory of installed packages, such as /hab/pkgs. Metafiles, such as IDENT and TDEPS, hold a
package's metadata. Stead writes them first and marks the archive so that readers can stop early.

The tar type flags used here are 0 (file), 1 (hard link), 2 (symlink), 5 (directory), L (GNU long
name), x (pax header) and g (global pax header).
"""

from __future__ import annotations

import contextlib
import io
import lzma
import os
import stat
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.archive.extract import ArchiveCaps, extract, read_metafiles
from hart.archive.tar_reader import MARK, MARK_AT
from hart.metafiles import INDEXED, parse
from steadlib import limits
from steadlib.errors import ConflictError, FormatError, InputError, LimitError, SteadError
from tests.support.packages import hostile_archives
from tests.support.packages.building import metadata, pack_payload, write_tree
from tests.support.packages.hostile_archives import (
    IDENT,
    POSIX,
    RELEASE_DIR,
    Canary,
    archive,
    directory,
    file,
    hard_link,
    long_file,
    long_header,
    pax,
    symlink,
    tar_header,
)
from tests.support.packages.uncompressed import pack_stored
from tests.support.paths import VECTORS

HARTS = VECTORS / "hart"
PREFIX_FIELD_AT = 345  # The offset of the tar header's prefix field. Stead's mark follows it.

Unpack = Callable[..., Path]


@pytest.fixture
def canary(tmp_path: Path) -> Iterator[Canary]:
    """Place files around the target directory, and check afterwards that nothing there changed."""
    canary_files = Canary()
    for name in ("canary", "into-neighbour/canary", "1.0/canary"):
        canary_files.add(tmp_path / name)
    (tmp_path / "into").mkdir()
    canary_files.before = canary_files.snapshot()
    names = hostile_archives.list_tree(tmp_path)
    yield canary_files
    assert canary_files.snapshot() == canary_files.before
    outside = {
        name for name in hostile_archives.list_tree(tmp_path) if not name.startswith("into/")
    }
    assert outside == names


@pytest.fixture
def unpack(tmp_path: Path, canary: Canary) -> Unpack:
    def run(payload: bytes, **options: object) -> Path:
        extract(io.BytesIO(payload), tmp_path / "into", IDENT, **options)  # type: ignore[arg-type]
        return tmp_path / "into"

    return run


def assert_rejected(
    unpack: Unpack,
    payload: bytes,
    message: str,
    *,
    error: type[SteadError] = FormatError,
    **options: object,
) -> None:
    with pytest.raises(error, match=message):
        unpack(payload, **options)


# --- valid archives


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


def test_symlinks_may_point_into_the_release_or_a_store(unpack: Unpack) -> None:
    tree_root = unpack(
        archive(
            directory(RELEASE_DIR + "a/b/"),
            symlink(RELEASE_DIR + "a/up", "../a/./b"),
            symlink(RELEASE_DIR + "a/b/top", "../.."),
            symlink(RELEASE_DIR + "through", "a/b/../b"),
            symlink(RELEASE_DIR + "glibc", "/hab/pkgs/core/glibc/2.27/20190115002733/lib"),
            symlink(RELEASE_DIR + "own", "/srv/root/pkgs/acme/web/1.0/20260102030405"),
            symlink(RELEASE_DIR + "dangling", "nowhere/at/all"),
        ),
        stores=("/hab/pkgs", "/srv/root/pkgs"),
    )
    assert (tree_root / "through").resolve() == (tree_root / "a" / "b").resolve()


def test_a_package_may_link_to_its_own_services_directory(unpack: Unpack) -> None:
    """Habitat's scaffoldings do this for logs and rendered files.

    The link target is rewritten for a custom root.
    """
    tree_root = unpack(
        archive(
            directory(RELEASE_DIR + "app/"),
            symlink(RELEASE_DIR + "app/log", "/hab/svc/web/var/log"),
            symlink(RELEASE_DIR + "all", "/hab/svc/web"),
            symlink(RELEASE_DIR + "again", "app/log"),
        ),
        root="/srv/root",
    )
    assert [str((tree_root / name).readlink()) for name in ("app/log", "all", "again")] == [
        "/srv/root/svc/web/var/log",
        "/srv/root/svc/web",
        "app/log",
    ]


@pytest.mark.parametrize(
    "target",
    [
        "/hab/svc",
        "/hab/svc/",
        "/hab/svc/db/data",
        "/hab/svc/web2",
        "/hab/svc/web/../db",
        "/hab/svc/web//x",
        "/hab/sup/default",
        "/hab/svc/web/./x",
    ],
)
def test_a_link_to_another_services_directory_is_refused(unpack: Unpack, target: str) -> None:
    assert_rejected(unpack, archive(symlink(RELEASE_DIR + "log", target)), "outside the store")


@pytest.mark.parametrize(
    "name", ["hooks", "hooks/run", "config", "config/a/b", "config_install", "run"]
)
@pytest.mark.parametrize("target", ["/hab/svc/web/data/x", "share/through"])
def test_hooks_and_templates_cannot_come_from_the_services_directory(
    unpack: Unpack, name: str, target: str
) -> None:
    """Root reads these files, so the service's user could otherwise make it disclose any file."""
    assert_rejected(
        unpack,
        archive(
            directory(RELEASE_DIR + "share/"),
            symlink(RELEASE_DIR + "share/through", "/hab/svc/web/data/x"),
            symlink(RELEASE_DIR + name, target),
        ),
        "links to the service's directory",
    )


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


# --- path traversal


@pytest.mark.parametrize(
    "name",
    [
        "../canary",
        RELEASE_DIR + "../canary",
        RELEASE_DIR + "a/../../canary",
        RELEASE_DIR + "./f",
        "./" + RELEASE_DIR + "f",
        RELEASE_DIR + "a//f",
        "//" + RELEASE_DIR + "f",
        "/etc/passwd",
        "etc/passwd",
        "hab/pkgs/acme/web/1.0/20260102030406/f",
        "hab/pkgs/acme/web/1.0/202601020304050/f",
        "hab/pkgs/core/glibc/2/20200101000000/lib/libc.so",
        "hab/pkgs/acme/web/1.0/canary",
        "opt/" + RELEASE_DIR + "f",
        "hab/svc/web/hooks/run",
        RELEASE_DIR + "..",
        "hab",
        RELEASE_DIR.rstrip("/"),
    ],
)
def test_a_path_outside_the_release_is_refused(unpack: Unpack, name: str) -> None:
    """Every member needs a normalised path inside its own release directory."""
    assert_rejected(
        unpack, archive(file(name, b"evil")), "is outside|invalid path|instead of a directory"
    )


def test_a_file_with_no_name_is_refused(unpack: Unpack) -> None:
    """An empty name must not be taken to mean the release directory."""
    assert_rejected(unpack, archive(file(b"")), "no name")


@pytest.mark.parametrize("kind", [b"1", b"2", b"5"])
def test_parent_of_the_release_must_be_a_directory(unpack: Unpack, kind: bytes) -> None:
    """A link in place of a parent would redirect all later members."""
    payload = archive(tar_header("hab/pkgs/acme", kind, link="/tmp"), file(RELEASE_DIR + "f"))
    if kind == b"5":
        assert hostile_archives.list_tree(unpack(payload)) == {"f"}
    else:
        assert_rejected(unpack, payload, "instead of a directory")


@pytest.mark.parametrize(
    ("name", "message", "error"),
    [
        (RELEASE_DIR.encode() + b"\xff\xfe", "not UTF-8", FormatError),
        (RELEASE_DIR + "a\nb", "control characters", FormatError),
        (RELEASE_DIR + "a\x1b[2Jb", "control characters", FormatError),
        (RELEASE_DIR + "a\x7f", "control characters", FormatError),
        (RELEASE_DIR + "a\u0085b", "control characters", FormatError),
        (RELEASE_DIR + "x" * 256, "component of more", LimitError),
        (RELEASE_DIR + "é" * 128, "component of more", LimitError),
        (RELEASE_DIR + "d/" * 200 + "f", "nested more than", LimitError),
        (RELEASE_DIR + "/".join(["x" * 200] * 8), "extended header is too large .1", LimitError),
    ],
)
def test_invalid_or_oversized_name_is_refused(
    unpack: Unpack, name: str | bytes, message: str, error: type[SteadError]
) -> None:
    """Names must be UTF-8 without control characters.

    The limits are 255 bytes per component, 1,024 bytes per path and 64 levels.
    """
    assert_rejected(unpack, archive(long_file(name)), message, error=error)


def test_a_realpath_chain_up_to_path_max_is_refused(unpack: Unpack) -> None:
    """Each link is validated on its own, which prevents CVE-2025-4517.

    In that attack, links expand beyond PATH_MAX so that a later `..` goes unchecked.
    """
    members, path = [], RELEASE_DIR
    for letter in "abcdefghijklmnop":
        path += letter * 60 + "/"
        members += [long_header(b"L", path) + directory(path)]
        if len(path) > 800:
            break
    depth = path.count("/") - RELEASE_DIR.count("/")
    members.append(symlink(RELEASE_DIR + "short", path.removeprefix(RELEASE_DIR).rstrip("/")))
    members.append(symlink(RELEASE_DIR + "escape", "short/" + "../" * (depth + 1) + "canary"))
    assert_rejected(unpack, archive(*members), "points outside its own release")


# --- links that escape the release


def test_writing_through_a_symlink_is_refused(unpack: Unpack, tmp_path: Path) -> None:
    """Symlinks are created last and never replace an existing entry."""
    assert_rejected(
        unpack,
        archive(symlink(RELEASE_DIR + "d", str(tmp_path)), file(RELEASE_DIR + "d/canary", b"evil")),
        "outside the store",
    )
    assert not (tmp_path / "into" / "d").is_symlink()


def test_a_symlink_that_replaces_a_directory_is_refused(unpack: Unpack) -> None:
    """A duplicate name is an error even if the link stays inside the release."""
    assert_rejected(
        unpack,
        archive(
            file(RELEASE_DIR + "d/f"),
            directory(RELEASE_DIR + "e/"),
            symlink(RELEASE_DIR + "d", "e"),
        ),
        "twice",
    )


def test_a_file_below_a_symlink_inside_the_release_is_refused(unpack: Unpack) -> None:
    """`d` would have to be a link and a directory."""
    assert_rejected(
        unpack,
        archive(
            directory(RELEASE_DIR + "e/"),
            symlink(RELEASE_DIR + "d", "e"),
            file(RELEASE_DIR + "d/f"),
        ),
        "twice",
    )


def test_a_link_below_a_link_is_refused(unpack: Unpack) -> None:
    """Links are made last, but not through each other."""
    assert_rejected(
        unpack,
        archive(
            directory(RELEASE_DIR + "e/"),
            symlink(RELEASE_DIR + "d", "e"),
            symlink(RELEASE_DIR + "d/x", "y"),
        ),
        "twice|another file type",
    )


@pytest.mark.parametrize(
    "target",
    [
        "/etc/passwd",
        "/hab/pkgs",
        "/hab/pkgs/core/glibc",
        "/hab/pkgs/core/glibc/2.27/../../../../../etc",
        "/hab/pkgs/../etc/a/b/c",
        "/hab/svc/db/run",
        "/hab/pkgs2/core/glibc/2/20200101000000",
        "..",
        "../canary",
        "a/../../canary",
        "../../../../../../etc/shadow",
        "../20260102030406/bin",
        "x" * 1100,
        "a\nb",
        b"\xff",
        "",
    ],
)
def test_a_symlink_that_points_outside_is_refused(unpack: Unpack, target: str | bytes) -> None:
    """Relative targets stay in the release, absolute ones name a release in a store."""
    assert_rejected(
        unpack,
        archive(directory(RELEASE_DIR + "a/"), symlink(RELEASE_DIR + "link", target)),
        "outside|not a directory|empty target|control|UTF-8|extended header is too large",
        error=InputError,
    )


def test_symlink_chain_cannot_escape_the_release(unpack: Unpack) -> None:
    """`..` may only follow a real directory, because it resolves elsewhere after a symlink."""
    chain = archive(
        directory(RELEASE_DIR + "d/e/f/"),
        symlink(RELEASE_DIR + "d/e/f/s", "../../.."),  # the release itself
        # This looks like d/canary, but resolves to three levels above the release.
        symlink(RELEASE_DIR + "out", "d/e/f/s/../../../canary"),
    )
    assert_rejected(unpack, chain, "after a path component that is not a directory")


def test_a_hard_link_to_outside_is_refused(unpack: Unpack, tmp_path: Path) -> None:
    """A hard link would expose another file's content and mode."""
    for target in (str(tmp_path / "canary"), "../canary", RELEASE_DIR + "../canary", "/etc/passwd"):
        assert_rejected(
            unpack, archive(hard_link(RELEASE_DIR + "h", target)), "is outside|invalid path"
        )


def test_hard_link_to_itself_or_a_later_member_is_refused(unpack: Unpack) -> None:
    assert_rejected(
        unpack,
        archive(hard_link(RELEASE_DIR + "h", RELEASE_DIR + "later"), file(RELEASE_DIR + "later")),
        "does not point to an earlier file",
    )
    assert_rejected(
        unpack,
        archive(hard_link(RELEASE_DIR + "h", RELEASE_DIR + "h")),
        "does not point to an earlier file",
    )


def test_a_hard_link_to_a_symlink_or_directory_is_refused(unpack: Unpack) -> None:
    """Some systems follow the symlink, which could point anywhere."""
    assert_rejected(
        unpack,
        archive(symlink(RELEASE_DIR + "s", "f"), hard_link(RELEASE_DIR + "h", RELEASE_DIR + "s")),
        "does not point to an earlier file",
    )
    assert_rejected(
        unpack,
        archive(directory(RELEASE_DIR + "d/"), hard_link(RELEASE_DIR + "h", RELEASE_DIR + "d")),
        "does not point to an earlier file",
    )


def test_hard_link_to_the_release_directory_or_an_empty_target_is_refused(unpack: Unpack) -> None:
    assert_rejected(
        unpack, archive(hard_link(RELEASE_DIR + "h", RELEASE_DIR)), "points to a directory"
    )
    assert_rejected(unpack, archive(hard_link(RELEASE_DIR + "h", "")), "invalid path")


def test_a_hard_link_over_a_file_is_refused(unpack: Unpack) -> None:
    assert_rejected(
        unpack,
        archive(
            file(RELEASE_DIR + "a"),
            file(RELEASE_DIR + "b"),
            hard_link(RELEASE_DIR + "b", RELEASE_DIR + "a"),
        ),
        "twice",
    )


# --- devices, set-uid bits and malformed headers


@pytest.mark.parametrize(
    "kind", [b"3", b"4", b"6", b"7", b"S", b"D", b"M", b"N", b"V", b"X", b"A", b"8", b"\x80"]
)
def test_devices_fifos_sparse_and_unknown_members_are_refused(unpack: Unpack, kind: bytes) -> None:
    assert_rejected(
        unpack, archive(tar_header(RELEASE_DIR + "dev", kind)), "only files, directories and links"
    )


@pytest.mark.parametrize(
    "size_field",
    [
        b"\xff" * 12,  # -1 in GNU's base 256
        b"\x80" + bytes(10) + b"\x01",
        b"-0000000001\0",
        b"0x1f       \0",
        b"00000000009\0",
        b"+0000000001\0",
    ],
)
def test_negative_or_non_octal_size_is_refused(unpack: Unpack, size_field: bytes) -> None:
    """A negative size could make a reader seek backwards and loop forever."""
    assert_rejected(
        unpack,
        archive(tar_header(RELEASE_DIR + "f", size_field=size_field) + bytes(512)),
        "size is not an octal number",
    )


def test_a_directory_or_link_with_content_is_refused(unpack: Unpack) -> None:
    """Tar readers disagree on whether to skip the content, so they would see different members."""
    for kind in (b"1", b"2", b"5"):
        payload = archive(
            tar_header(RELEASE_DIR + "d", kind, size=512, link="x"), file(RELEASE_DIR + "hidden")
        )
        assert_rejected(unpack, payload, "with content")


def test_a_file_named_as_a_directory_is_refused(unpack: Unpack) -> None:
    """`f/` with type 0 is a directory to some readers."""
    assert_rejected(unpack, archive(tar_header(RELEASE_DIR + "f/", b"0")), "name of a directory")


def test_a_damaged_header_is_refused(unpack: Unpack) -> None:
    """Checksum and magic are checked, old formats are not read."""
    assert_rejected(
        unpack, archive(tar_header(RELEASE_DIR + "f", checksum=b"000000\0 ")), "wrong checksum"
    )
    assert_rejected(
        unpack, archive(tar_header(RELEASE_DIR + "f", magic=bytes(8))), "neither POSIX nor GNU"
    )


def test_duplicate_names_are_refused(unpack: Unpack, tmp_path: Path) -> None:
    """The second member would replace one that has already been validated."""
    assert_rejected(unpack, archive(file(RELEASE_DIR + "f"), file(RELEASE_DIR + "f")), "twice")
    (tmp_path / "into" / "f").unlink()
    assert_rejected(
        unpack, archive(directory(RELEASE_DIR + "d"), directory(RELEASE_DIR + "d/")), "twice"
    )


def test_file_used_as_a_parent_directory_is_refused(unpack: Unpack) -> None:
    assert_rejected(
        unpack,
        archive(file(RELEASE_DIR + "f"), file(RELEASE_DIR + "f/g")),
        "as a directory and as another file type",
    )


def test_stacked_extended_headers_are_refused(unpack: Unpack) -> None:
    """Tar readers disagree on which of several extended headers takes precedence."""
    assert_rejected(
        unpack,
        archive(*[pax({"comment": str(number)}) for number in range(300)], file(RELEASE_DIR + "f")),
        "repeated extended",
    )
    assert_rejected(
        unpack,
        archive(
            long_header(b"L", RELEASE_DIR + "a" * 99),
            long_header(b"L", RELEASE_DIR + "b" * 99),
            file("x"),
        ),
        "repeated extended",
    )
    assert_rejected(
        unpack,
        archive(
            long_header(b"L", RELEASE_DIR + "a" * 99), pax({"path": RELEASE_DIR + "b"}), file("x")
        ),
        "repeated extended",
    )


def test_an_extended_header_without_a_member_is_refused(unpack: Unpack) -> None:
    assert_rejected(
        unpack,
        archive(file(RELEASE_DIR + "f"), pax({"path": RELEASE_DIR + "g"})),
        "no member after it",
    )


def test_huge_extended_headers_are_refused(unpack: Unpack) -> None:
    """Extended headers are read into memory."""
    assert_rejected(
        unpack,
        archive(pax({"comment": "x" * (limits.ARCHIVE_PAX_MAX + 1)}), file(RELEASE_DIR + "f")),
        "extended header is too large",
        error=LimitError,
    )
    assert_rejected(
        unpack,
        archive(tar_header("x", b"L", size=2**30)),
        "extended header is too large",
        error=LimitError,
    )


def test_pax_paths_and_link_targets_are_validated(unpack: Unpack) -> None:
    """A harmless name in the basic header must not hide a malicious pax override."""
    assert_rejected(
        unpack, archive(pax({"path": "../canary"}), file(RELEASE_DIR + "f")), "invalid path"
    )
    assert_rejected(
        unpack,
        archive(pax({"path": RELEASE_DIR + "a/" * 600}), directory(RELEASE_DIR)),
        "more than 1024 bytes",
        error=LimitError,
    )
    assert_rejected(
        unpack,
        archive(pax({"linkpath": "/etc/passwd"}), tar_header(RELEASE_DIR + "l", b"2", link="f")),
        "outside the store",
    )
    assert_rejected(
        unpack,
        archive(
            pax({"path": b"hab/pkgs/acme/web/1.0/20260102030405/a\0b"}), file(RELEASE_DIR + "f")
        ),
        "NUL",
    )


def test_pax_size_overrides_the_header_size(unpack: Unpack) -> None:
    """An override that readers disagree about would smuggle members inside a file's content."""
    inner = file(RELEASE_DIR + "smuggled")
    payload = archive(pax({"size": str(len(inner))}), tar_header(RELEASE_DIR + "f", size=0), inner)
    tree_root = unpack(payload)
    assert hostile_archives.list_tree(tree_root) == {"f"}
    assert (tree_root / "f").read_bytes() == inner


@pytest.mark.parametrize("size", ["-1", "1e3", "", "99999999999999999999", str(2**60)])
def test_invalid_pax_size_is_refused(unpack: Unpack, size: str) -> None:
    """The size must be a decimal number within the limit."""
    assert_rejected(
        unpack,
        archive(pax({"size": size}), tar_header(RELEASE_DIR + "f")),
        "no valid size|more than",
        error=InputError,
    )


@pytest.mark.parametrize(
    "key",
    [
        "SCHILY.xattr.security.capability",
        "LIBARCHIVE.xattr.user.x",
        "SCHILY.acl.access",
        "GNU.sparse.major",
        "GNU.sparse.map",
        "hdrcharset",
    ],
)
def test_xattrs_capabilities_and_sparse_maps_are_refused(unpack: Unpack, key: str) -> None:
    """A file capability grants privileges, just as the setuid bit does."""
    assert_rejected(unpack, archive(pax({key: "1"}), file(RELEASE_DIR + "f")), "are not supported")


@pytest.mark.parametrize(
    "data",
    [
        b"5 a=b\n",
        b"6 a=b",
        b"0 a=b\n",
        b"99 path=x\n",
        b"7 path\n\n",
        b"\xff\xff",
        b"-6 a=b\n",
        b"11 path=a\n11 path=b\n",
    ],
)
def test_malformed_pax_records_are_refused(unpack: Unpack, data: bytes) -> None:
    """A record needs an exact length, a unique key, an `=` and one final newline."""
    payload = archive(
        tar_header("x", b"x", size=len(data)) + hostile_archives.pad_to_block(data),
        file(RELEASE_DIR + "f"),
    )
    assert_rejected(unpack, payload, "malformed record|are not supported")


def test_global_headers_may_comment_but_not_rename(unpack: Unpack) -> None:
    """`git archive` stores the commit ID in a global header."""
    assert_rejected(
        unpack,
        archive(pax({"path": RELEASE_DIR + "g"}, b"g"), file(RELEASE_DIR + "f")),
        "rename members",
    )
    assert hostile_archives.list_tree(
        unpack(archive(pax({"comment": "c0ffee"}, b"g"), file(RELEASE_DIR + "f")))
    ) == {"f"}


def test_too_many_members_are_refused(unpack: Unpack) -> None:
    """Each member uses an inode. Long-name headers count towards the limit too."""
    caps = ArchiveCaps(members=10)
    assert_rejected(
        unpack,
        archive(*[directory(f"{RELEASE_DIR}{number}/") for number in range(11)]),
        "more than 10 members",
        error=LimitError,
        caps=caps,
    )


def test_total_size_of_link_names_is_limited(unpack: Unpack) -> None:
    """Link names stay in memory until extraction finishes."""
    links = [symlink(f"{RELEASE_DIR}{number}", "x" * 90) for number in range(100)]
    assert_rejected(
        unpack, archive(*links), "its link names", error=LimitError, caps=ArchiveCaps(links=5000)
    )


# --- truncation and trailing data


def test_archive_truncated_at_any_block_is_refused(unpack: Unpack, tmp_path: Path) -> None:
    members = (
        file(RELEASE_DIR + "a", b"a" * 600)
        + long_file(RELEASE_DIR + "b" * 120)
        + file(RELEASE_DIR + "c")
    )
    for cut in range(0, len(members) + 512, 512):
        for path in sorted((tmp_path / "into").rglob("*"), reverse=True):
            path.unlink()
        assert_rejected(unpack, lzma.compress((members + bytes(1024))[:cut]), "is incomplete")


def test_truncated_or_damaged_xz_stream_is_refused(unpack: Unpack, tmp_path: Path) -> None:
    payload = archive(file(RELEASE_DIR + "a", os.urandom(2000)))
    for cut in (0, 1, 12, len(payload) // 2, len(payload) - 1):
        (tmp_path / "into" / "a").unlink(missing_ok=True)
        assert_rejected(unpack, payload[:cut], "is incomplete|damaged")
    (tmp_path / "into" / "a").unlink(missing_ok=True)
    assert_rejected(unpack, b"not xz at all", "damaged")


def test_trailing_data_is_refused(unpack: Unpack, tmp_path: Path) -> None:
    """No data may follow the end marker, the xz stream or a single zero block."""
    tail = file(RELEASE_DIR + "late")
    for payload, message in (
        (archive(file(RELEASE_DIR + "a"), end=bytes(1024) + tail + bytes(1024)), "after the end"),
        (
            archive(file(RELEASE_DIR + "a")) + archive(tail),
            "after the end of the compressed stream",
        ),
        (
            archive(file(RELEASE_DIR + "a"), tail=b"\0" * 4),
            "after the end of the compressed stream",
        ),
        (archive(file(RELEASE_DIR + "a"), bytes(512), tail), "lone zero block"),
    ):
        assert_rejected(unpack, payload, message)
        (tmp_path / "into" / "a").unlink()


def test_target_directory_must_be_empty(unpack: Unpack, tmp_path: Path) -> None:
    (tmp_path / "into" / "there").touch()
    assert_rejected(unpack, archive(file(RELEASE_DIR + "a")), "not empty", error=ConflictError)
    (tmp_path / "into" / "there").unlink()


# --- decompression bombs


def measure_disk_usage(tree_root: Path) -> int:
    return sum(path.stat().st_size for path in tree_root.rglob("*") if path.is_file())


@pytest.mark.slow
def test_decompression_bomb_stops_at_the_ratio_limit(unpack: Unpack, tmp_path: Path) -> None:
    """The archive declares 1 GiB of zeros, but only a bounded amount reaches the disk."""
    compressor = lzma.LZMACompressor(preset=0)
    parts = [compressor.compress(tar_header(RELEASE_DIR + "zeros", size=2**30))]
    # The stream is truncated at 64 MiB. Extraction must stop before that point.
    parts += [compressor.compress(bytes(2**20)) for _ in range(64)]
    assert_rejected(
        unpack, b"".join(parts) + compressor.flush(), "decompression bomb", error=LimitError
    )
    assert (
        measure_disk_usage(tmp_path / "into")
        <= limits.ARCHIVE_RATIO_THRESHOLD + limits.COPY_CHUNK_SIZE
    )


@pytest.mark.slow
def test_ratio_limit_applies_to_padding_after_the_end_marker(unpack: Unpack) -> None:
    assert_rejected(
        unpack,
        archive(file(RELEASE_DIR + "a"), end=bytes(64 * 2**20)),
        "decompression bomb",
        error=LimitError,
    )


def test_total_output_size_is_limited(unpack: Unpack, tmp_path: Path) -> None:
    """A member whose declared size exceeds the limit is refused before it is written."""
    caps = ArchiveCaps(output=1_000_000)
    assert_rejected(
        unpack,
        archive(file(RELEASE_DIR + "a", bytes(2_000_000))),
        "more than 1000000 bytes",
        error=LimitError,
        caps=caps,
    )
    assert measure_disk_usage(tmp_path / "into") == 0
    many = [file(f"{RELEASE_DIR}{number}", os.urandom(10_000) * 10) for number in range(20)]
    assert_rejected(unpack, archive(*many), "more than 1000000 bytes", error=LimitError, caps=caps)
    assert measure_disk_usage(tmp_path / "into") <= 1_000_000


def test_huge_xz_dictionary_is_refused(unpack: Unpack) -> None:
    """The decoder would allocate the dictionary before producing any output."""
    filters = [{"id": lzma.FILTER_LZMA2, "preset": 0, "dict_size": 2**20}]
    payload = bytearray(lzma.compress(file(RELEASE_DIR + "a") + bytes(1024), filters=filters))
    # block header: size, flags, filter id 0x21, properties size 1, dictionary; then padding and a
    # CRC32
    offset = 12
    assert payload[offset + 2 : offset + 4] == b"\x21\x01"
    payload[offset + 4] = 40  # 4 GiB - 1
    size = (payload[offset] + 1) * 4
    payload[offset + size - 4 : offset + size] = zlib.crc32(
        bytes(payload[offset : offset + size - 4])
    ).to_bytes(4, "little")
    assert_rejected(unpack, bytes(payload), "bytes of memory", error=LimitError)


def test_the_strongest_preset_of_xz_is_read(unpack: Unpack) -> None:
    """Habitat's HAB_HART_COMPRESSION_LEVEL goes up to 9, with a dictionary of 64 MiB."""
    filters = [{"id": lzma.FILTER_LZMA2, "preset": 0, "dict_size": 64 * 2**20}]
    tree_root = unpack(lzma.compress(file(RELEASE_DIR + "a") + bytes(1024), filters=filters))
    assert (tree_root / "a").read_bytes() == b"x"


# --- metafiles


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


def test_reading_stops_after_the_metafiles_of_our_own_archives(tmp_path: Path) -> None:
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


def test_trailing_data_is_detected_at_a_read_boundary(unpack: Unpack) -> None:
    whole = archive(file(RELEASE_DIR + "f"))
    with pytest.raises(FormatError, match="unexpected data after the end of the compressed stream"):
        # Unpacking an archive without files provides an empty target directory.
        extract(ChunkedStream([whole, b"x"]), unpack(archive(directory(RELEASE_DIR))), IDENT)


class ChunkedStream:
    """A stream that returns predefined chunks, regardless of the requested size."""

    def __init__(self, pieces: list[bytes]) -> None:
        self.pieces = pieces

    def read(self, size: int, /) -> bytes:
        return self.pieces.pop(0) if self.pieces else b""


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


@pytest.mark.parametrize("path", sorted(HARTS.glob("*.hart")), ids=lambda path: path.name)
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


# --- properties

NAMES = st.text(
    st.characters(codec="utf-8", exclude_categories=["Cc", "Cs"], exclude_characters="/"),
    min_size=1,
    max_size=40,
).filter(
    # a directory in the place of a metafile is refused
    lambda name: name not in {".", "..", *INDEXED}
)
TREES = st.recursive(
    st.one_of(st.binary(max_size=3000), st.just("link")),
    lambda inner: st.dictionaries(NAMES, inner, max_size=5),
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
@given(tree=st.dictionaries(NAMES, TREES, max_size=6))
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


@given(data=st.data())
def test_a_mutated_archive_never_escapes_and_only_our_errors_are_raised(
    tmp_path_factory: pytest.TempPathFactory, data: st.DataObject
) -> None:
    """Fuzz an archive, repairing header checksums so that the mutations reach later checks."""
    tree_root = tmp_path_factory.mktemp("mutated")
    canary_files = Canary()
    canary_files.add(tree_root / "canary")
    canary_files.before = canary_files.snapshot()
    (tree_root / "into").mkdir()
    raw = bytearray(
        directory(RELEASE_DIR)
        + file(RELEASE_DIR + "a", b"a" * 700)
        + long_file(RELEASE_DIR + "b" * 120, b"b")
        + pax({"path": RELEASE_DIR + "c", "size": "3"})
        + file("x", b"ccc")
        + symlink(RELEASE_DIR + "d", "a")
        + hard_link(RELEASE_DIR + "e", RELEASE_DIR + "a")
        + bytes(1024)
    )
    for _ in range(data.draw(st.integers(1, 4))):
        offset = data.draw(st.integers(0, len(raw) - 1))
        raw[offset] = data.draw(
            # These bytes matter to a tar reader: NUL, ".", "/", type flags and non-ASCII bytes.
            st.sampled_from([0, 0x2E, 0x2F, 0x30, 0x31, 0x32, 0x35, 0x78, 0x80, 0xFF])
        )
        head = offset // 512 * 512
        # If the block is a header (magic at offset 257), recompute its checksum (offset 148).
        if raw[head + 257 : head + 262] == b"ustar":
            raw[head + 148 : head + 156] = b" " * 8
            raw[head + 148 : head + 156] = b"%06o\0 " % sum(raw[head : head + 512])
    with contextlib.suppress(SteadError):
        extract(io.BytesIO(lzma.compress(bytes(raw), preset=0)), tree_root / "into", IDENT)
    assert canary_files.snapshot() == canary_files.before
    assert {path.name for path in tree_root.iterdir()} == {"canary", "into"}


@given(noise=st.binary(max_size=2000), wrap=st.booleans())
def test_arbitrary_bytes_raise_input_error(noise: bytes, wrap: bool) -> None:
    """The bytes are tried both as the xz stream and as its decompressed content."""
    with pytest.raises(InputError):
        read_metafiles(io.BytesIO(lzma.compress(noise, preset=0) if wrap else noise))
