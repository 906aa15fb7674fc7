"""Tests that the paths and links in a package archive cannot escape the target directory.

A package archive is an xz-compressed tar file whose members must be inside the release directory,
hab/pkgs/ORIGIN/NAME/VERSION/RELEASE. A store is a directory of installed packages, such as
/hab/pkgs. A service keeps its writable files in /hab/svc/NAME.

The `unpack` fixture extracts an archive into `tmp_path / "into"`, and fails the test if anything
around that directory changes. The tar type flags used here are 1 (hard link), 2 (symlink), 5
(directory) and L (GNU long name).
"""

from __future__ import annotations

from pathlib import Path

import pytest

from steadlib.errors import FormatError, InputError, LimitError, SteadError
from tests.support.packages import hostile_archives
from tests.support.packages.extraction_fixtures import Unpack, assert_rejected, canary, unpack
from tests.support.packages.hostile_archives import (
    RELEASE_DIR,
    archive,
    directory,
    file,
    hard_link,
    long_file,
    long_header,
    symlink,
    tar_header,
)

__all__ = ["canary", "unpack"]  # Fixtures.


# --- Member names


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


# --- Symlinks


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


# --- Symlinks to a service's directory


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


# --- Hard links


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
