"""Confirm the restarts of the servers that `stead up --refresh` rebuilds, and report failures."""

from __future__ import annotations

from collections.abc import Sequence

from stead.files.project_file import Project
from stead.hosts.confirmation import confirm_plan
from steadlib.errors import SteadError, UnavailableError, joined
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.owners import name_application


def confirm_server_restarts(published: Declaration, planned: Declaration, *, yes: bool) -> None:
    """Raise ConflictError if a running server gets another release without the user's consent."""
    releases, steps = planned.list_built_releases(), []
    for name, release in sorted(published.list_built_releases().items()):
        is_server = name != name_application(published.owner)
        is_replaced = releases.get(name, release) != release
        if is_server and is_replaced and published.services[name].parse().should_run:
            steps.append(f"restart {name}, which closes its connections")
    confirm_plan(steps, yes=yes)


def require_refreshed_servers(project: Project, failures: Sequence[SteadError]) -> None:
    """Raise UnavailableError if a server could not be rebuilt, and so may still be outdated."""
    if failures:
        error = joined(failures)
        command = f"{project.format_command('up')} --refresh"
        raise UnavailableError(
            error.thing,
            f"{error.cause}; it keeps running, and everything else is deployed",
            next=f"resolve the cause, or choose another machine with --builder, and run {command}",
        )
