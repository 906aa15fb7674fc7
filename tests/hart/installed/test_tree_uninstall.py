"""Tests for uninstalling packages without losing a needed dependency or a user's files.

`InstalledTree` manages <root>/pkgs/ORIGIN/NAME/VERSION/RELEASE. Those four parts form a package's
ident, and `ident.family` matches all of its releases. `tdeps` lists a package's transitive
dependencies, and FILES is its signed checksum list. An error's `next` is the hint for the user.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.installed.added_files import find_added_files
from hart.installed.tree import InstalledTree
from steadlib.errors import ConflictError
from tests.support.errors import raises_error
from tests.support.packages.building import ident, list_entry_names, metadata
from tests.support.packages.installed_tree import LIB, WEB, install, tree

__all__ = ["tree"]  # Fixtures.


def test_uninstall_removes_unused_dependencies(tree: InstalledTree, tmp_path: Path) -> None:
    """Dependants go first, so an interruption is safe. Empty parent directories are removed too."""
    install(tree, tmp_path, metadata(LIB))
    install(tree, tmp_path, metadata(ident("db")))
    install(tree, tmp_path, metadata(WEB, tdeps=[LIB]))
    removed = tree.uninstall(WEB.family)
    assert removed.packages == (WEB, LIB)
    assert [package.ident for package in tree.list()] == [ident("db")]
    assert list_entry_names(tree.root.pkgs / "acme") == ["db"]


def test_a_needed_package_is_not_uninstalled(tree: InstalledTree, tmp_path: Path) -> None:
    """The error lists the dependent packages."""
    install(tree, tmp_path, metadata(LIB))
    install(tree, tmp_path, metadata(WEB, tdeps=[LIB]))
    with raises_error("conflict", needed_by=[str(WEB)]):
        tree.uninstall(LIB.family)
    assert [package.ident for package in tree.dependants(LIB)] == [WEB]
    assert len(tree.list()) == 2


def test_a_dry_run_removes_nothing(tree: InstalledTree, tmp_path: Path) -> None:
    install(tree, tmp_path, metadata(WEB))
    assert tree.uninstall(WEB, dry_run=True).packages == (WEB,)
    assert len(tree.list()) == 1


def test_keeping_the_latest_removes_the_older_ones(tree: InstalledTree, tmp_path: Path) -> None:
    """Needed and pinned ones are kept and listed."""
    releases = [ident(version=version) for version in ("1.0", "1.1", "1.2", "1.10")]
    for package_ident in releases:
        install(tree, tmp_path, metadata(package_ident))
    install(tree, tmp_path, metadata(LIB, [releases[1]]))
    removed = tree.uninstall(WEB.family, keep_latest=1, pinned=[releases[0]])
    assert removed.packages == (releases[2],)
    assert [(kept.ident, kept.needed_by) for kept in removed.kept] == [
        (releases[0], ()),
        (releases[1], (LIB,)),
    ]
    assert tree.uninstall(WEB.family, keep_latest=9).packages == ()


def test_release_with_added_or_modified_files_is_not_uninstalled(
    tree: InstalledTree, tmp_path: Path
) -> None:
    """This also applies to dependencies and automatic cleanup. Python bytecode is ignored."""
    old, new = ident(version="1.0"), ident(version="1.1")
    lib = install(tree, tmp_path, metadata(LIB), {"notes.json": b"[]"})
    for package_ident in (old, new):
        install(tree, tmp_path, metadata(package_ident, [LIB]), {"app/run": b"x"})
    (tree.root.package(old) / "app/orders.db").write_text("orders")
    (tree.root.package(new) / "app/run.pyc").write_text("byte code")
    with raises_error("conflict", files=["app/orders.db"]) as caught:
        tree.uninstall(old)
    assert "--delete-added" in caught.value.next
    # Cleanup removes the release that only gained bytecode, and keeps the one with a database.
    removal = tree.uninstall(WEB.family, keep_latest=0)
    assert removal.packages == (new,)
    assert [(kept.ident, kept.files) for kept in removal.kept] == [(old, ("app/orders.db",))]
    assert tree.remove_unused([old]) == ()
    # `delete_added` would remove both the release and its modified dependency.
    (lib.path / "notes.json").write_text('["changed"]')
    removal = tree.uninstall(old, delete_added=True, dry_run=True)
    assert removal.packages == (old, LIB)
    # Without the database, the release is removed, but the modified dependency stays.
    (tree.root.package(old) / "app/orders.db").unlink()
    removal = tree.uninstall(old)
    assert (removal.packages, [(kept.ident, kept.files) for kept in removal.kept]) == (
        (old,),
        [(LIB, ("notes.json",))],
    )


def test_added_files_are_detected_by_time_without_a_checksum_list(
    tree: InstalledTree, tmp_path: Path
) -> None:
    """Packages from early Habitat versions have no FILES metafile."""
    web = install(tree, tmp_path, metadata(WEB), {"app/run": b"x"})
    (web.path / "FILES").unlink()
    assert find_added_files(web.path, WEB) == ()
    (web.path / "app/orders.db").touch()
    assert find_added_files(web.path, WEB) == ("app/orders.db",)


def test_a_service_that_the_supervisor_runs_is_not_uninstalled(
    tree: InstalledTree, tmp_path: Path
) -> None:
    """The service's spec file pins the package and its dependencies."""
    install(tree, tmp_path, metadata(LIB))
    install(tree, tmp_path, metadata(WEB, tdeps=[LIB]))
    specs = tree.root.sup / "specs"
    specs.mkdir(parents=True)
    (specs / "web.spec").write_text('ident = "acme/web"\n')
    with pytest.raises(ConflictError, match="used by the supervisor") as caught:
        tree.uninstall(WEB)
    # `stead svc unload` fails without a running supervisor.
    assert caught.value.next == (
        "stead svc unload acme/web; if the supervisor is stopped, start it first: stead sup run"
    )
    (specs / "web.spec").unlink()
    assert tree.uninstall(WEB, exclude=[LIB.family]).packages == (WEB,)


def test_uninstalling_a_missing_package_is_an_error(tree: InstalledTree) -> None:
    """The usual cause is a typo."""
    with raises_error("not_found", package="acme/web"):
        tree.uninstall(WEB.family)
    assert not tree.root.path.exists()
