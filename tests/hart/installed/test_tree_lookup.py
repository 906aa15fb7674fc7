"""Tests for finding installed packages, their files and their environment.

`InstalledTree` manages <root>/pkgs/ORIGIN/NAME/VERSION/RELEASE. Those four parts form a package's
ident, and `ident.family` matches all of its releases. Metafiles such as PATH hold a package's
metadata, and `tdeps` lists its transitive dependencies. An error's `next` is the hint for the user.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.root import Root
from steadlib.errors import NotFoundError, StorageError
from tests.support.packages.building import ident, metadata, unprivileged, write_tree
from tests.support.packages.installed_tree import LIB, WEB, install, tree

__all__ = ["tree"]  # Fixtures.


def test_newest_matching_release_is_found(tree: InstalledTree, tmp_path: Path) -> None:
    """Versions are compared numerically, and `list` returns the oldest first."""
    idents = [
        ident(version=version, release=release)
        for version, release in (
            ("1.10", "20260101000000"),
            ("1.9", "20260102000000"),
            ("1.9", "20260103000000"),
        )
    ]
    for package_ident in idents:
        install(tree, tmp_path, metadata(package_ident))
    assert tree.get(WEB.family).ident == idents[0]
    assert tree.get(Ident("acme", "web", "1.9")).ident == idents[2]
    assert [package.ident for package in tree.list()] == [idents[1], idents[2], idents[0]]
    assert [package.ident for package in tree.list(Ident("acme", "web", "1.9"))] == idents[1:]
    assert tree.find(LIB) is None
    with pytest.raises(NotFoundError) as caught:
        tree.get(LIB.family)
    assert caught.value.next == "stead pkg install acme/lib"


def test_other_files_in_the_tree_are_ignored(tree: InstalledTree) -> None:
    """Stray files, invalid names and releases with broken metafiles are not listed."""
    pkgs = tree.root.pkgs
    mislabelled = tree.root.package(WEB)
    mislabelled.mkdir(parents=True)
    write_tree(mislabelled, {}, metadata(LIB))
    (pkgs / "README").touch()
    damaged = tree.root.package(LIB)
    damaged.mkdir(parents=True)
    write_tree(damaged, {}, metadata(LIB), signed=False)
    (damaged / "DEPS").mkdir()
    (pkgs / "acme" / "web" / "1.0" / "notes").mkdir()
    (pkgs / "Upper" / "x" / "1" / "20260102030405").mkdir(parents=True)
    assert tree.list() == []
    assert InstalledTree(Root(pkgs / "nowhere")).list() == []


def test_an_unreadable_directory_is_an_error(tree: InstalledTree, tmp_path: Path) -> None:
    """A skipped package could lose its dependencies."""
    for directory in (
        tree.root.pkgs / "acme",
        tree.root.package(WEB).parent,
        tree.root.package(WEB),
    ):
        tree.root.package(WEB).mkdir(parents=True, exist_ok=True)
        with unprivileged(tmp_path):
            directory.chmod(0o000)
            for access in (tree.list, lambda: tree.find(WEB), lambda: tree.uninstall(WEB)):
                with pytest.raises(StorageError, match="permission denied"):
                    access()
            directory.chmod(0o755)


@pytest.mark.parametrize(
    ("query", "cause", "hint"),
    [
        ("acme/wep", "did you mean acme/web?", "stead pkg list"),
        ("acme/web/9.9", f"the installed release is {WEB}", "stead pkg install acme/web/9.9"),
        ("core/redis", "is not installed under", "stead pkg install core/redis"),
    ],
)
def test_not_found_error_suggests_installed_alternatives(
    tree: InstalledTree, tmp_path: Path, query: str, cause: str, hint: str
) -> None:
    with pytest.raises(NotFoundError, match="which contains no packages") as caught:
        tree.get(Ident.parse(query))
    assert "STEAD_ROOT" in caught.value.next
    install(tree, tmp_path, metadata(WEB))
    with pytest.raises(NotFoundError) as caught:
        tree.get(Ident.parse(query))
    assert cause in caught.value.cause
    assert caught.value.next == hint


def test_path_of_a_legacy_package_includes_its_dependencies(
    monkeypatch: pytest.MonkeyPatch, tree: InstalledTree, tmp_path: Path
) -> None:
    """Old packages lack RUNTIME_PATH, so it is assembled from the PATH metafiles."""
    install(tree, tmp_path, metadata(LIB, path=(f"/hab/pkgs/{LIB}/bin",)))
    web = install(
        tree,
        tmp_path,
        metadata(WEB, tdeps=[LIB], path=(f"/hab/pkgs/{WEB}/bin",), runtime_environment={"A": "1"}),
    )
    path = f"{tree.root.package(WEB)}/bin:{tree.root.package(LIB)}/bin"
    monkeypatch.setattr("hart.installed.host_environment.CA_BUNDLES", ())
    assert tree.environment(web, {"PATH": "/usr/bin", "HOME": "/"}) == {
        "PATH": f"{path}:/usr/bin",
        "HOME": "/",
        "A": "1",
    }


def test_files_are_found_by_their_exact_name(tree: InstalledTree, tmp_path: Path) -> None:
    """Links count, directories and parts of names do not."""
    web = install(
        tree,
        tmp_path,
        metadata(WEB),
        {"bin/x": b"", "lib/x": "../bin/x", "bin/xx": b"", "d/x/y": b""},
    )
    assert [str(path.relative_to(web.path)) for _, path in tree.provides("x")] == ["bin/x", "lib/x"]
    assert list(tree.provides("x", LIB.family)) == []
