"""An empty tree of installed packages, and helpers that fill and inspect it."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import pytest

from hart.installed.staging import STAGED
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.metafiles import Metadata
from hart.root import Root
from tests.support.packages.building import ident, make_artifact, trust

WEB, LIB = ident("web"), ident("lib")


@pytest.fixture
def tree(tmp_path: Path) -> InstalledTree:
    return InstalledTree(Root(tmp_path / "root"))


def is_empty(tree: InstalledTree) -> bool:
    """Return whether the tree holds nothing but empty directories and its lock file."""
    return not any(
        (path.is_file() and path.name != ".lock") or STAGED.fullmatch(path.name)
        for path in tree.root.path.rglob("*")
    )


def install(
    tree: InstalledTree,
    directory: Path,
    meta: Metadata,
    files: Mapping[str, bytes | str] | None = None,
) -> InstalledPackage:
    return tree.install(make_artifact(directory, meta, files), trust)
