"""Have the user confirm the restarts of the servers that `stead up --refresh` has rebuilt."""

from __future__ import annotations

from stead.hosts.confirmation import confirm_plan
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
