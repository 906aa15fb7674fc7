"""Tests for caching node_modules at fetch time, so that `npm ci` in a build only copies it."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from builder.plan.source import LockSource
from builder.source.lock_files.locked import LockFetch
from builder.source.lock_files.npm import save_node_modules
from tests.support.builder.npm_project import PLAN, write_ms_project
from tests.support.builder.package_managers import FETCH_CONTEXT, SHA512, needs_npm
from tests.support.builder.workshop import Workshop

PACKAGES = ("node_modules/a", {"version": "1"}), ("node_modules/dev", {"version": "1", "dev": True})


def try_caching(base: Path, *packages: tuple[str, dict[str, object]], **manifest: object) -> bool:
    """Simulate an npm installation and return whether its node_modules is cached."""
    folder, output_dir = base / "application", base / "to"
    for location, _ in packages:
        (folder / location).mkdir(parents=True)
    (folder / "node_modules/.package-lock.json").write_text("{}")
    (folder / "package.json").write_text(json.dumps(manifest))
    (folder / "package-lock.json").write_text(
        json.dumps({"lockfileVersion": 3, "packages": {"": {}, **dict(packages)}})
    )
    output_dir.mkdir()
    file = folder / "package-lock.json"
    return save_node_modules(
        folder,
        LockFetch(
            source=LockSource(path=file.name),
            lock_file=file,
            output_dir=output_dir,
            work_dir=base,
            context=FETCH_CONTEXT,
        ),
    )


def test_node_modules_is_cached_with_a_list_of_dev_dependencies(tmp_path: Path) -> None:
    assert try_caching(tmp_path, *PACKAGES, scripts={"build": "x"})
    assert (tmp_path / "to/.installed/node_modules/a").is_dir()
    assert (tmp_path / "to/.installed/development.txt").read_text() == "node_modules/dev\n"


@pytest.mark.parametrize(
    ("packages", "manifest"),
    [
        ((("node_modules/native", {"hasInstallScript": True}),), {}),
        ((("node_modules/web", {"link": True}), ("web", {})), {}),
        (PACKAGES, {"scripts": {"prepare": "husky"}}),
    ],
)
def test_install_scripts_and_workspace_links_prevent_caching(
    tmp_path: Path, packages: tuple[tuple[str, dict[str, object]], ...], manifest: dict[str, object]
) -> None:
    assert not try_caching(tmp_path, *packages, **manifest)


def test_omit_setting_in_npmrc_prevents_caching(tmp_path: Path) -> None:
    """The fetched tree contains all packages, including those that the project omits."""
    (tmp_path / "application").mkdir()
    (tmp_path / "application/.npmrc").write_text("fund=false\nomit[]=dev\n")
    assert not try_caching(tmp_path, *PACKAGES)


@needs_npm
@pytest.mark.slow
@pytest.mark.network
def test_cached_installation_matches_a_real_npm_ci(tmp_path: Path) -> None:
    """The trees also match after `npm prune`.

    An option such as --foreground-scripts makes the real npm run.
    """
    workshop, environ = (
        Workshop(tmp_path),
        dict(os.environ) | {"npm_config_cache": str(tmp_path / "cache")},
    )
    trees = []
    for number, command in enumerate(
        ("npm ci", "npm ci --foreground-scripts", "npm ci --no-audit && npm prune --omit=dev")
    ):
        text = PLAN.replace("npm ci", f"{command}; type npm").replace(
            "cp -r", "rm -f node_modules/.package-lock.json; cp -r"
        )
        folder = workshop.plan(text)
        write_ms_project(folder, SHA512)
        package = workshop.install(
            workshop.build(folder, environ=environ, release=f"2026010203040{number}")
        ).path
        trees.append(
            {
                str(path.relative_to(package)): path.read_bytes()
                for path in (package / "node_modules").rglob("*")
                if path.is_file()
            }
        )
    assert trees[0] == trees[1] == trees[2]
    assert "node_modules/ms/index.js" in trees[0]
