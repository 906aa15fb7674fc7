"""Tests for replacing a package's writable paths with symlinks to the service's data directory."""

from __future__ import annotations

from pathlib import Path

from builder.plan.data_links import link_data
from builder.plan.initial_data import INITIAL_DATA_DIR


def test_directory_can_be_linked_after_files_inside_it_were_linked(tmp_path: Path) -> None:
    """A build can link individual files first, and find later that it must link their directory."""
    tree, service = tmp_path / "tree", tmp_path / "svc/wiki"
    (tree / "app/conf").mkdir(parents=True)
    (tree / "app/conf/local.php").write_text("own")
    # `link_data` moves each path's content to INITIAL_DATA_DIR, and leaves a symlink in its place.
    link_data(tree, ["app/conf/local.php", "app/conf/new.json"], service)
    link_data(tree, ["app/conf/"], service)
    assert (tree / "app/conf").readlink() == service / "data/conf"
    assert {
        path.name: path.read_text() for path in (tree / INITIAL_DATA_DIR / "conf").iterdir()
    } == {"local.php": "own"}
