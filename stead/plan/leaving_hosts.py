"""Decide which members `stead apply` takes out of the ring, because they have left the file.

- A member whose line is deleted is removed once it has unloaded its services.
- It stays while it claims a role, runs a service that the file does not manage, or is listed by
  another owner in the ring.
- An unreachable one is *lost*. It is expelled without being stopped, also if the ring has forgotten
  it, because its disk still has the ring key.
"""

from __future__ import annotations

from collections.abc import Iterable

from stead.plan.lines import PlanLine
from stead.plan.ring_state import RingState
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.owners import FLEET_FILE, name_application
from supervisor.fleet.core.status_types import Convergence, FleetHost
from supervisor.model.private_network import NETWORK_GROUP
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.storage.project_paths import BACKUP_SUFFIXES


def list_leaving_hosts(declaration: Declaration, state: RingState) -> list[FleetHost]:
    """Return the members that will have nothing left to run under this declaration."""
    former = [state.members[key] for key in declaration.former_hosts if state.is_reachable(key)]
    return [host for host in former if _is_unused(host.member_id, state)]


def list_lost_hosts(declaration: Declaration, state: RingState) -> list[str]:
    """Return the IDs of the unreachable hosts that have left the file, but have the ring key."""
    lost = set(declaration.former_hosts).difference(state.list_reachable(), state.facts.expelled)
    lost.difference_update(declaration.spared_hosts)
    return sorted(member_id for member_id in lost if _is_unused(member_id, state))


def list_spared_hosts(former_ids: Iterable[str], state: RingState) -> tuple[str, ...]:
    """Return the former hosts that run services of no owner, or did so when they were last seen."""
    earlier = state.fleet.declaration.spared_hosts
    return tuple(
        member_id
        for member_id in former_ids
        if _has_other_services(member_id, state)
        or (member_id in earlier and not state.is_reachable(member_id))
    )


def _is_unused(member_id: str, state: RingState) -> bool:
    return not (member_id in state.list_foreign_hosts() or _has_other_services(member_id, state))


def _has_other_services(member_id: str, state: RingState) -> bool:
    if (host := state.members.get(member_id)) is None:
        return False
    return bool(host.claimed_roles or list_services(host, state) - _list_managed_services(host))


def list_services(host: FleetHost, state: RingState) -> set[str]:
    """Return the services that a member has loaded, apart from the tunnel."""
    names = {
        name.partition(".")[0]
        for name, group in state.facts.groups.items()
        if host.member_id in group.members and name != NETWORK_GROUP
    }
    return names.union(state.facts.jobs.get(host.member_id, ()))  # A job is in no group.


def list_used_by_others(state: RingState, member_ids: Iterable[str]) -> set[str]:
    """Return the hosts that another owner lists, or that run a service of somebody else."""
    own = {*state.fleet.declaration.services, WEB_SERVER}
    if state.owner != FLEET_FILE:  # A conversion has yet to unload these.
        own.update(name_application(state.owner) + suffix for suffix in BACKUP_SUFFIXES)
    hosts = [state.members[key] for key in member_ids if key in state.members]
    busy = {
        host.member_id for host in hosts if host.claimed_roles or list_services(host, state) - own
    }
    return busy | state.list_foreign_hosts()


def _list_managed_services(host: FleetHost) -> set[str]:
    return {name for name, item in host.services.items() if item.state is not Convergence.MANUAL}


def describe_removal(host: FleetHost) -> PlanLine:
    reason = "it has left the file, so it is stopped, and loses the ring key and its secrets"
    return PlanLine("expel", f"host {host.label}", reason, is_removal=True)


def find_entry(member_id: str, state: RingState) -> str:
    """Return the line of [hosts] that the published declaration has for a member, or ""."""
    hosts = state.fleet.declaration.hosts.items()
    return next((entry for entry, host in hosts if host.member_id == member_id), "")


def describe_loss(member_id: str, declaration: Declaration, state: RingState) -> PlanLine:
    entry = find_entry(member_id, state)
    if entry in declaration.hosts:
        reason = "the host has been replaced, so the ring gets a new key"
        return PlanLine("expel", f"the former member of {entry}", reason, is_removal=True)
    reason = (
        "it has left the file and does not respond, so the ring gets a new key; unless SSH reaches "
        "it, keep it shut down, because it would start its services again"
    )
    advice = "start the host, so that Stead can stop it and delete its secrets"
    name = entry or state.name_members([member_id])[0]
    return PlanLine("expel", f"host {name}", reason, is_removal=True, advice=advice)
