"""List and remove the signing keys that a project's declaration trusts."""

from __future__ import annotations

import sys
from contextlib import redirect_stdout

from msgspec.structs import replace

from stead.apply import deployers
from stead.cli.project.connecting import open_project
from stead.files.project_directory import ProjectDirectory
from stead.plan.build_records import list_deployer_keys
from stead.project_location import PROJECT_FILE
from stead.targets.ssh.apply import apply_over_ssh
from steadlib.errors import ConflictError


def show_keys(checkout: ProjectDirectory, *, as_json: bool) -> None:
    with open_project(checkout) as opened:
        message = f"the hosts have no deployer keys; next: {checkout.project.format_command('up')}"
        deployers.show_keys(opened.state.fleet.declaration, message, as_json=as_json)


def remove_keys(checkout: ProjectDirectory, person: str, *, as_json: bool) -> None:
    """Apply the file without a user's keys, unless that would change anything else."""
    with open_project(checkout) as opened, redirect_stdout(sys.stderr):
        connections, fleet = opened.connections, opened.fleet
        connections.acquire_fleet_mutex(connections.entries, "deployer remove")
        for entry in connections.entries:
            connections.open_member(entry)  # The key would remain on a missing host.
        declaration = opened.ring.fetch_state().fleet.declaration
        keys = list_deployer_keys(declaration, person)
        options = deployers.build_removal_options(
            fleet, declaration, keys, yes=True, can_prompt=False
        )
        options = replace(options, holds_fleet_mutex=True)
        comparison = replace(options, dry_run=True, builds=replace(options.builds, removed_keys=()))
        if apply_over_ssh(fleet, comparison, store_ring_key=None):
            raise ConflictError(
                f"your copy of {PROJECT_FILE}",
                "differs from what the hosts run, and this command would apply it",
                next=f"git pull, or run {checkout.project.format_command('up')} first",
            )
        apply_over_ssh(fleet, options, store_ring_key=None)
    deployers.show_removal(keys, as_json=as_json)
