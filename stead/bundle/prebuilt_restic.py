"""Derive a `backup` plan that packages conda-forge's restic instead of compiling it."""

from __future__ import annotations

import tomllib
from pathlib import Path
from typing import Final

import tomli_w

from builder.runtimes.included.provide import PLANS
from hart.target import Target
from stead.bundle import tools

INSTALL_STEP: Final = """
cp -R "$plan_dir/bin" "$plan_dir/share" "$out/"
chmod -R u=rwX,go=rX "$out"
"""


def stage_plan(target: Target, work_dir: Path, download_dir: Path) -> Path:
    """Download restic, and return the directory that contains it and its plan."""
    directory = tools.provide_tool("restic", target, work_dir, download_dir)
    directory = directory.rename(work_dir / "backup")
    (file_name,) = tools.read_pins("restic", target)
    original = tomllib.loads((PLANS / "backup/plan.toml").read_text("utf-8"))
    plan = {
        "package": original["package"] | {"version": file_name.rsplit("-", 2)[1]},
        "steps": {"install": INSTALL_STEP},
        "service": original["service"],
    }
    (directory / "plan.toml").write_text(tomli_w.dumps(plan), "utf-8")
    (directory / ".git").mkdir()  # The build must ignore a repository around the cache.
    return directory
