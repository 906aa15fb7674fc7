"""Choose the SSH host on which Stead runs a fleet's depot.

The file chooses with the role `depot`, or names an external depot. Otherwise Stead chooses, and the
declaration records that as `depot_host`. The *usable* hosts are those that may get the depot.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from stead.files.fleet_file import FleetFile, find_depot_host
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.depot_access import DEPOT_ROLE, find_declared_depot_host
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.release_choice import is_bundled
from supervisor.fleet.messages import FleetState


def is_depot_alive(state: FleetState | None) -> bool:
    """Return whether the ring reaches the host on which Stead runs the declared depot."""
    if state is None:
        return False
    declared = state.declaration.hosts.get(find_declared_depot_host(state.declaration))
    reachable = {host.member_id for host in state.hosts if host.is_reachable}
    return declared is not None and declared.member_id in reachable


def list_anonymous_hosts(
    fleet: FleetFile, state: FleetState, upgraded_ids: Collection[str]
) -> list[str]:
    """Return the running hosts that need packages, but are too old for a private depot.

    The hosts in `upgraded_ids` are new enough, although they may not have reported that yet. An
    absent host does not count: it keeps its releases, and the next apply upgrades it.
    """
    declared = state.declaration.hosts.items()
    leaving_ids = {host.member_id for key, host in declared if key not in fleet.hosts}
    return [
        host.name
        for host in state.hosts
        if host.is_reachable and host.roles and not host.system.uses_depot_token
        if host.member_id not in upgraded_ids and host.member_id not in leaving_ids
    ]


def choose_depot_host(
    fleet: FleetFile, declaration: Declaration, usable: Sequence[str], *, is_new: bool
) -> str:
    """Return the host that runs the fleet's depot, or "" if Stead runs none.

    Unless the file chooses, the depot shares a host, and stays there while that host is listed. An
    existing fleet without plans gets none, because its hosts may have their own depot's URL.
    """
    if fleet.owner != FLEET_FILE:
        return ""  # The hosts of a project keep its packages.
    if fleet.depot_url or fleet.list_hosts([DEPOT_ROLE]):
        return find_depot_host(fleet)
    needs_packages = any(service.spec.url is None for service in fleet.services.values())
    if not (fleet.plans or declaration.depot_host or (is_new and needs_packages)):
        return ""
    previous = find_declared_depot_host(declaration)
    # A new depot is filled from the archives that hosts have installed, which restores releases but
    # not channels. A service without a plan may follow one, so then the depot's host is awaited.
    may_move = all(
        name in fleet.plans or is_bundled(service.spec.ident)
        for name, service in fleet.services.items()
    )
    if previous in usable or (previous in fleet.ssh_hosts and not may_move):
        return previous
    return next(iter(usable), "")
