"""Packages that `npm ci` in a step copies, since they were installed when they were fetched."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from builder.plan.source import LockSource
from builder.source.lock_files.locked import LockFetch
from builder.source.lock_files.npm import save_node_modules
from tests.support.builder.npm_project import PLAN, with_ms
from tests.support.builder.package_managers import AROUND, SHA512, needs_npm
from tests.support.builder.workshop import Workshop

LISTED = ("node_modules/a", {"version": "1"}), ("node_modules/dev", {"version": "1", "dev": True})


def kept(base: Path, *packages: tuple[str, dict[str, object]], **own: object) -> bool:
    """Whether packages are kept that npm has installed in a folder."""
    folder, to = base / "application", base / "to"
    for place, _ in packages:
        (folder / place).mkdir(parents=True)
    (folder / "node_modules/.package-lock.json").write_text("{}")
    (folder / "package.json").write_text(json.dumps(own))
    (folder / "package-lock.json").write_text(
        json.dumps({"lockfileVersion": 3, "packages": {"": {}, **dict(packages)}})
    )
    to.mkdir()
    file = folder / "package-lock.json"
    return save_node_modules(
        folder,
        LockFetch(
            source=LockSource(path=file.name),
            lock_file=file,
            output_dir=to,
            work_dir=base,
            context=AROUND,
        ),
    )


def test_installed_packages_are_kept_with_a_list_of_those_for_development(tmp_path: Path) -> None:
    assert kept(tmp_path, *LISTED, scripts={"build": "x"})
    assert (tmp_path / "to/.installed/node_modules/a").is_dir()
    assert (tmp_path / "to/.installed/development.txt").read_text() == "node_modules/dev\n"


@pytest.mark.parametrize(
    ("packages", "own"),
    [
        ((("node_modules/native", {"hasInstallScript": True}),), {}),
        ((("node_modules/web", {"link": True}), ("web", {})), {}),
        (LISTED, {"scripts": {"prepare": "husky"}}),
    ],
)
def test_npm_installs_what_runs_scripts_or_leads_to_the_application(
    tmp_path: Path, packages: tuple[tuple[str, dict[str, object]], ...], own: dict[str, object]
) -> None:
    assert not kept(tmp_path, *packages, **own)


def test_npm_installs_where_the_application_leaves_packages_out(tmp_path: Path) -> None:
    """What was fetched has all of them."""
    (tmp_path / "application").mkdir()
    (tmp_path / "application/.npmrc").write_text("fund=false\nomit[]=dev\n")
    assert not kept(tmp_path, *LISTED)


@needs_npm
@pytest.mark.slow
@pytest.mark.network
def test_steps_get_the_same_files_as_from_npm(tmp_path: Path) -> None:
    """Also those that are left after `npm prune`. With other options npm itself runs."""
    workshop, environ = (
        Workshop(tmp_path),
        dict(os.environ) | {"npm_config_cache": str(tmp_path / "cache")},
    )
    found = []
    for number, command in enumerate(
        ("npm ci", "npm ci --foreground-scripts", "npm ci --no-audit && npm prune --omit=dev")
    ):
        text = PLAN.replace("npm ci", f"{command}; type npm").replace(
            "cp -r", "rm -f node_modules/.package-lock.json; cp -r"
        )
        folder = workshop.plan(text)
        with_ms(folder, SHA512)
        package = workshop.install(
            workshop.build(folder, environ=environ, release=f"2026010203040{number}")
        ).path
        found.append(
            {
                str(path.relative_to(package)): path.read_bytes()
                for path in (package / "node_modules").rglob("*")
                if path.is_file()
            }
        )
    assert found[0] == found[1] == found[2]
    assert "node_modules/ms/index.js" in found[0]
