"""Refuse to deploy a member of a workspace from its own directory, which lacks the shared files."""

from __future__ import annotations

import os
from pathlib import Path

from builder.detect.monorepo.plan_location import find_workspace_plan
from steadlib.errors import ConflictError


def refuse_workspace_member(directory: Path) -> None:
    """Raise ConflictError if the plan of a directory is stored at the root of its workspace."""
    if (plan := find_workspace_plan(directory)) is None:
        return
    root = plan.parent.parent
    name = os.path.relpath(plan, root)
    raise ConflictError(
        directory.name,
        f"is a member of the workspace {root.name}, so it is deployed from there",
        next=f"in {root}, move the files of {name}/ to habitat/, and run stead up; or, in a fleet "
        f'file there, set plan = "./{name}"',
    )
