"""Tests for `[tool.uv.sources]`, which pip ignores. pip would install an unrelated package of
the same name from the index.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from builder.detect.folder_plan import generate_plan
from builder.source.lock_files import python
from steadlib.errors import PlanError

PROJECT = (
    '[project]\nname = "orders"\ndependencies = ["flask", "Shop_Common[web]>=1"]\n\n'
    "[tool.uv.sources]\n"
)


@pytest.mark.parametrize(
    "source",
    [
        'shop-common = { path = "../common" }',
        'shop-common = [{ git = "https://acme.org/x", marker = "a" }]',
        "shop.common.workspace = true",
    ],
)
def test_path_git_or_workspace_dependency_is_never_fetched_from_an_index(
    source: str, tmp_path: Path
) -> None:
    """Both plan generation and locking reject such a project."""
    file = tmp_path / "pyproject.toml"
    file.write_text(PROJECT + source.replace("shop.common.", '"shop.common".'))
    (tmp_path / "app.py").write_text("from flask import Flask\n\napp = Flask(__name__)\n")
    for command in (lambda: generate_plan(tmp_path), lambda: python.read_dependencies(file)):
        with pytest.raises(
            PlanError, match=r"shop-common comes from .* which pip does not read"
        ) as caught:
            command()
        assert caught.value.next == "uv lock"


@pytest.mark.parametrize("source", ['flask = { index = "ours" }', 'other = { path = "../other" }'])
def test_index_sources_and_unused_sources_are_ignored(source: str, tmp_path: Path) -> None:
    file = tmp_path / "pyproject.toml"
    file.write_text(PROJECT + source)
    assert python.read_dependencies(file) == ["flask", "Shop_Common[web]>=1"]
