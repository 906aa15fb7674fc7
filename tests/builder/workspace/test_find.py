"""Tests for discovering the plans that `stead pkg build --all` builds."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest

from builder.workspace.find import find_plans
from hart.target import Target
from steadlib.errors import NotFoundError, PlanError
from tests.support.builder.workshop import Workshop


@pytest.fixture
def workshop(tmp_path: Path) -> Workshop:
    instance = Workshop(tmp_path)
    instance.options = replace(
        instance.options, results=tmp_path / "all/results", environ={"PATH": "/usr/bin:/bin"}
    )
    return instance


def discover_plans(workshop: Workshop) -> dict[str, str]:
    """Return the build directory of each plan under `all`, by package name."""
    workspace_dir = workshop.base / "all"
    return {
        plan.ident.name: str(plan.context.relative_to(workspace_dir))
        for plan in find_plans(workspace_dir, workshop.options, Target.parse("x86_64-linux"))
    }


def add_plan(workshop: Workshop, directory: str, name: str) -> None:
    workshop.plan(f"[package]\nname = '{name}'\nversion = '1'\n", name=f"all/{directory}")


def test_discovery_skips_results_generated_directories_and_other_targets(
    workshop: Workshop,
) -> None:
    names_by_path = {
        "web": "web",
        "api/habitat": "api",
        "db/x86_64-linux": "db",
        "arm/aarch64-linux": "arm",
        "results/old": "old",
        "node_modules/x": "x",
    }
    for directory, name in names_by_path.items():
        add_plan(workshop, directory, name)
    workshop.plan(
        "pkg_name=sh\npkg_version=1\npkg_deps=(acme/web)\n", name="all/sh", file="plan.sh"
    )
    assert discover_plans(workshop) == {"web": "web", "api": "api", "db": "db", "sh": "sh"}


def test_plans_that_git_ignores_are_left_out(workshop: Workshop) -> None:
    """Untracked plans are included unless they are ignored."""
    for name in ("web", "example"):
        add_plan(workshop, name, name)
    subprocess.run(["git", "init", "-q", workshop.base / "all"], check=True)
    (workshop.base / "all/.gitignore").write_text("example\n")
    assert discover_plans(workshop) == {"web": "web"}


def test_all_problems_are_shown_at_once(workshop: Workshop) -> None:
    workshop.plan("[package]\nname = 'a'\n", name="all/a")
    workshop.plan("[package]\nversion = '1'\n", name="all/b")
    with pytest.raises(PlanError, match=r"(?s)2 cannot be read.*a/plan\.toml.*b/plan\.toml"):
        discover_plans(workshop)


def test_directory_without_plans_is_an_error(workshop: Workshop) -> None:
    """The user may have given the wrong directory."""
    (workshop.base / "all").mkdir()
    with pytest.raises(NotFoundError, match="contains no plan"):
        discover_plans(workshop)


def test_a_single_build_does_not_load_dask() -> None:
    """Dask is an optional dependency."""
    code = (
        "import sys, builder.cli.package, builder.build; print({'dask', 'distributed'} & "
        "set(sys.modules))"
    )
    assert (
        subprocess.run(
            [sys.executable, "-c", code], check=True, capture_output=True, text=True
        ).stdout
        == "set()\n"
    )
