"""Tests of deleting a project's old packages from hosts and build machines."""

from pathlib import Path
from typing import Any

import pytest

from builder.workspace.installed import lock_releases
from hart.installed.tree import InstalledTree
from hart.root import Root
from stead.agent import held_packages
from stead.agent.old_builds import delete_old_builds
from stead.hosts.operations import MarkSent, Prune, TidyBuilds
from tests.support.depot.simulator import ident, key_of, make_package


def install(root: Root, directory: Path, name: str, **fields: Any) -> Path:
    path = make_package(directory, name, blocks=True, **fields)
    InstalledTree(root).install(path, lambda key: key_of(key.name).public)
    return path


def test_a_builder_keeps_only_the_conda_packages_of_its_remaining_builds(tmp_path: Path) -> None:
    root = Root(tmp_path / "root")
    old, runtime = ident("shop/conda-python/9"), ident("shop/conda-python/1")
    compiler, foreign = ident("shop/conda-go"), ident("blog/conda-go")
    archives = {
        release: install(root, root.artifacts, str(release))
        for release in (old, runtime, compiler, foreign)
    }
    # Five builds are kept, so build 0 is deleted. It is the only one that needs `old`.
    for number in range(6):
        newest = f"shop/web/{number}/2026010100000{number}"
        needs = (runtime if number else old,)
        make_package(root.artifacts, newest, needs=needs, build_deps=(compiler,), blocks=True)

    with lock_releases(root):  # Another build is running.
        delete_old_builds(TidyBuilds(str(tmp_path), newest))
    assert InstalledTree(root).find(old)

    delete_old_builds(TidyBuilds(str(tmp_path), newest))
    assert InstalledTree(root).list_directories() == {runtime, compiler, foreign}
    assert [release for release, path in archives.items() if not path.exists()] == [old]


@pytest.mark.parametrize("keeps_archives", [True, False])
def test_host_prunes_only_unused_packages_uploaded_by_deployments(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, keeps_archives: bool
) -> None:
    root, packages_dir = Root(tmp_path), tmp_path / "projects/.packages"
    monkeypatch.setattr(held_packages, "ROOT", root)
    monkeypatch.setattr(held_packages, "PROJECTS_DIR", str(packages_dir.parent))
    monkeypatch.setattr(held_packages, "PACKAGES_DIR", str(packages_dir))
    used = install(root, packages_dir, "shop/lib")
    dependency = install(root, packages_dir, "core/zlib")
    unused = install(root, packages_dir, "shop/web", needs=(ident("core/zlib"),))
    # This package was installed manually, so it stays, and so does its dependency.
    install(root, tmp_path / "own", "shop/tool", needs=(ident("shop/lib"),))
    held_packages.mark_sent(MarkSent([used.name, dependency.name, unused.name]))

    # `holds` means that the host keeps the archive files of its installed packages.
    held_packages.prune(Prune(origin="shop", holds=keeps_archives))
    assert InstalledTree(root).list_directories() == {ident("shop/lib"), ident("shop/tool")}
    assert list(packages_dir.glob("*.hart")) == ([used] if keeps_archives else [])
