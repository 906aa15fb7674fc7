"""Refuse a release whose [connections] would replace a variable that the user has set.

Such a value may be the address of an external server, which has the application's data.
"""

from __future__ import annotations

from collections.abc import Collection

from hart.config.layers import get_path
from stead.files.project_file import Project
from stead.plan.configuration import read_config
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError


def refuse_overridden_variables(project: Project, state: RingState, names: Collection[str]) -> None:
    """Raise ConflictError if the application uses a value for one of the variables in `names`."""
    facts, needs = (
        state.get_group(project.group),
        state.fleet.declaration.needs.get(project.service),
    )
    if needs is None or not facts.members:
        return
    config = read_config(facts)
    overridden = [
        name
        for name in sorted(set(names).difference(needs.connections))
        if get_path(config, ("env", name)) is not None and ["env", name] not in facts.file_keys
    ]
    if overridden:
        options = " ".join(f"--unset {name}" for name in overridden)
        raise ConflictError(
            "[connections] in the plan",
            f"overrides the values that were set for {', '.join(overridden)}",
            next=f"remove those lines, or run {project.format_command('set')} {options}; to switch "
            "with this release instead, add --force",
        )
