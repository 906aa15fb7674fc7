"""List and remove the signing keys that a project's declaration trusts."""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence

from stead.apply import deployers
from stead.cli.project.connecting import open_project
from stead.clones import get_deployer_name
from stead.files.project_directory import ProjectDirectory
from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.operations import GetHeldPackages
from stead.hosts.ring import GOSSIP_TIMEOUT_S
from stead.plan.build_records import declare_without_keys, list_deployer_keys
from steadlib.errors import UnavailableError
from steadlib.listing import summarize_names
from steadlib.polling import poll_until
from supervisor.fleet.core.owners import describe_owner
from supervisor.fleet.core.project_history import Command
from supervisor.fleet.messages import FleetState, GetFleet, PublishFleet


def show_keys(checkout: ProjectDirectory, *, as_json: bool) -> None:
    with open_project(checkout) as opened:
        message = f"the hosts have no deployer keys; next: {checkout.project.format_command('up')}"
        deployers.show_keys(opened.state.fleet.declaration, message, as_json=as_json)


def remove_keys(checkout: ProjectDirectory, person: str, *, as_json: bool) -> None:
    """Publish the declaration without a user's keys, whatever `stead.toml` says meanwhile."""
    with open_project(checkout) as opened:
        connections = opened.connections
        connections.acquire_fleet_mutex(connections.entries, "deployer remove")
        # The key would remain on a missing host.
        hosts = map_concurrently(connections.entries, connections.open_member)
        state = opened.ring.send(GetFleet())
        keys = list_deployer_keys(state.declaration, person)
        # The last checkout stays in the history, so that an outdated clone is still noticed.
        checkouts = (entry.checkout for entry in reversed(state.history))
        request = PublishFleet(
            by=get_deployer_name(checkout.path),
            declaration=declare_without_keys(state.declaration, keys),
            expected_revision=state.revision,
            summary=f"remove the keys of {person}",
            checkout=next(filter(None, checkouts), None),
            groups={},
            project_command=Command.SET,  # It applies no file.
        )
        opened.ring.send(request)
        _require_no_other_owner(state, keys, person)
        _await_removal(hosts, keys)
    deployers.show_removal(keys, as_json=as_json)


def _require_no_other_owner(state: FleetState, keys: Collection[str], person: str) -> None:
    owners = [item.owner for item in state.other_declarations if item.deployers.keys() & keys]
    if owners:
        raise UnavailableError(
            person,
            "is no longer a deployer of this project, but the hosts still trust the key for "
            f"{summarize_names(list(map(describe_owner, owners)))}",
            next=f"run stead deployer remove {person} there too",
        )


def _await_removal(hosts: Sequence[HostConnection], keys: Collection[str]) -> None:
    files, pending = {f"{key}.pub" for key in keys}, list(hosts)
    for _ in poll_until(time.monotonic() + GOSSIP_TIMEOUT_S, 0.5):
        pending = [
            host for host in pending if files.intersection(host.call(GetHeldPackages()).keys)
        ]
        if not pending:
            return
    raise UnavailableError(
        summarize_names([host.shown_name for host in pending]),
        f"still trusts {summarize_names(sorted(keys))}",
        next="delete the key there from /hab/cache/keys",
    )
