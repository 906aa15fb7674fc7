"""Locate the plan for a directory that is passed to a command.

The directory's own plan takes precedence. The plan of a workspace member is stored under the
workspace root, where `stead plan init` writes it.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

from builder.plan.folder import PLAN_NAMES, PlanPlace, locate
from hart.ident import NAME
from steadlib.errors import NotFoundError


def find_plan(context: Path, target: str) -> PlanPlace:
    """Locate a plan, given its path or an application directory, or raise NotFoundError."""
    try:
        return locate(context, target)
    except NotFoundError:
        workspace_plan = find_workspace_plan(context.absolute()) if context.is_dir() else None
        if workspace_plan is None:
            raise
        return locate(workspace_plan, target)


def find_workspace_plan(application: Path) -> Path | None:
    """Return the directory of the application's plan under its workspace root, or None."""
    candidates = {
        Path(os.path.normpath(get_plan_directory(application, "/".join([".."] * levels))))
        for levels in range(1, len(application.parts))
    }
    existing = {
        directory
        for directory in candidates
        if any((directory / name).is_file() for name in PLAN_NAMES)
    }
    if not existing:
        return None
    # Only workspace members need the application detector, which is too slow for `plan check`.
    from builder.detect.monorepo.workspace_search import read_application

    expected = (
        Path(os.path.normpath(get_plan_directory(application, workspace.path_to_root)))
        for workspace in read_application(application).workspaces.values()
    )
    return next((directory for directory in expected if directory in existing), None)


def derive_package_name(directory: Path) -> str:
    """Derive a valid package name from the name of a directory."""
    name = directory.absolute().name
    if NAME.fullmatch(name):
        return name
    return re.sub(r"[^A-Za-z0-9_-]+", "-", name).strip("-") or "app"


def get_plan_directory(application: Path, relative_root: str, process: str | None = None) -> Path:
    """Return the directory in which an application's plan belongs.

    This is inside the application, unless its steps need a workspace root, which `relative_root`
    then points to. In that case, the plan is stored there alongside the other applications' plans.
    """
    if not relative_root:
        return application / "habitat" / (process or "")
    name = derive_package_name(application)
    if process:
        name += f"-{process}"
    return application / relative_root / "habitat" / name
