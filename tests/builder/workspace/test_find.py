"""Which plans belong to a workspace."""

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
    made = Workshop(tmp_path)
    made.options = replace(
        made.options, results=tmp_path / "all/results", environ={"PATH": "/usr/bin:/bin"}
    )
    return made


def names(workshop: Workshop) -> dict[str, str]:
    """The plans below `all`, with the folder that `pkg build` gets."""
    top = workshop.base / "all"
    return {
        plan.ident.name: str(plan.context.relative_to(top))
        for plan in find_plans(top, workshop.options, Target.parse("x86_64-linux"))
    }


def add(workshop: Workshop, folder: str, name: str) -> None:
    workshop.plan(f"[package]\nname = '{name}'\nversion = '1'\n", name=f"all/{folder}")


def test_plans_are_found_where_a_single_build_finds_them(workshop: Workshop) -> None:
    """Not below results and what tools create, nor those for other targets."""
    places = {
        "web": "web",
        "api/habitat": "api",
        "db/x86_64-linux": "db",
        "arm/aarch64-linux": "arm",
        "results/old": "old",
        "node_modules/x": "x",
    }
    for folder, name in places.items():
        add(workshop, folder, name)
    workshop.plan(
        "pkg_name=sh\npkg_version=1\npkg_deps=(acme/web)\n", name="all/sh", file="plan.sh"
    )
    assert names(workshop) == {"web": "web", "api": "api", "db": "db", "sh": "sh"}


def test_plans_that_git_ignores_are_left_out(workshop: Workshop) -> None:
    """New ones count before they are added."""
    for name in ("web", "example"):
        add(workshop, name, name)
    subprocess.run(["git", "init", "-q", workshop.base / "all"], check=True)
    (workshop.base / "all/.gitignore").write_text("example\n")
    assert names(workshop) == {"web": "web"}


def test_all_problems_are_shown_at_once(workshop: Workshop) -> None:
    """Before anything is built."""
    workshop.plan("[package]\nname = 'a'\n", name="all/a")
    workshop.plan("[package]\nversion = '1'\n", name="all/b")
    with pytest.raises(PlanError, match=r"(?s)2 cannot be read.*a/plan\.toml.*b/plan\.toml"):
        names(workshop)


def test_a_folder_without_plans_is_an_error(workshop: Workshop) -> None:
    """It may be the wrong one."""
    (workshop.base / "all").mkdir()
    with pytest.raises(NotFoundError, match="contains no plan"):
        names(workshop)


def test_a_single_build_does_not_load_dask() -> None:
    """It is an optional extra."""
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
