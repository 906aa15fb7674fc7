"""Identify a fleet file's hosts in the ring, and decide which hosts run each service.

The *declaration* is the file as the ring stores it, and `state.fleet.declaration` is the published
one. A host has three names:

    key         its line in [hosts], such as `root@web1` or `web1`
    name        the hostname that it reports to the ring
    member ID   its permanent identity, to which the declaration *pins* the key

A host runs a service if it has one of the service's roles. It gets roles from [hosts], or *claims*
them itself with `--role` or an EC2 tag.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec import Struct

from stead.files.fleet_file import FleetFile, ServiceEntry
from stead.plan.host_setup import HostSetup
from stead.plan.isolation_defaults import choose_protection
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.declaration import (
    Declaration,
    DeclaredHost,
    Protection,
)
from supervisor.fleet.core.depot_access import DEPOT_ROLE


class Layout(Struct, frozen=True, kw_only=True):
    """Where a file's services run. This is known before the packages are built or read."""

    hosts: dict[str, DeclaredHost]  # By their keys in the file.
    services: Mapping[str, ServiceEntry]
    depot_url: str
    depot_authority: str
    depot_host: str
    balancer_url: str
    protection: Protection


def list_namesakes(key: str, state: RingState) -> list[str]:
    """Return the members that a key of [hosts] may mean, preferring reachable ones."""
    if key in state.members:
        return [key]
    matches = [member_id for member_id, host in state.members.items() if host.name == key]
    return list(filter(state.is_reachable, matches)) or matches


def identify_host(key: str, state: RingState) -> str:
    """Return the member ID for a key of [hosts], or "" if the host has never been seen."""
    pinned = state.fleet.declaration.hosts.get(key, DeclaredHost(())).member_id
    candidates = list_namesakes(key, state)
    # A key keeps its pinned member unless the name now belongs only to others, as after a
    # reinstall.
    if pinned in candidates or not candidates:
        return pinned
    if len(candidates) > 1:
        raise ConflictError(
            f"[hosts] {key}",
            f"is the name of several members: {', '.join(candidates)}",
            next="list the host by its member ID",
        )
    return candidates[0]


def build_layout(fleet: FleetFile, state: RingState, setup: HostSetup) -> Layout:
    """Identify a file's hosts and its depot. Raise ConflictError if it lists a host twice."""
    hosts = {
        key: DeclaredHost(roles, setup.member_ids.get(key) or identify_host(key, state))
        for key, roles in sorted(fleet.hosts.items())
    }
    keys_by_member: dict[str, str] = {}
    for key, host in hosts.items():
        if host.member_id and keys_by_member.setdefault(host.member_id, key) != key:
            raise ConflictError(
                f"{fleet.source} [hosts]",
                f"{keys_by_member[host.member_id]} and {key} are the same host",
                next="list it once, with all of its roles",
            )
    previous = state.fleet.declaration
    url = fleet.depot_url or setup.depot_url
    depot_host = setup.depot_host
    # Without an SSH setup, the depot that Stead runs stays where the last revision has it.
    if not url and (fleet.list_hosts([DEPOT_ROLE]) or previous.depot_host in fleet.hosts):
        url, depot_host = previous.depot_url, previous.depot_host
    known_authority = previous.depot_authority if url == previous.depot_url else ""
    return Layout(
        hosts=hosts,
        services=fleet.services,
        depot_url=url,
        depot_authority=setup.depot_authority or known_authority,
        depot_host=depot_host,
        balancer_url=setup.balancer_url,
        protection=choose_protection(fleet, state),
    )


def list_pinned(
    declaration: Declaration | Layout, roles: Collection[str] | None = None
) -> set[str]:
    """Return the IDs of the listed hosts, or of those with any of the roles."""
    return {
        host.member_id
        for host in declaration.hosts.values()
        if host.member_id and (roles is None or set(host.roles).intersection(roles))
    }


def assign_roles(declaration: Declaration | Layout, state: RingState) -> dict[str, set[str]]:
    """Return each host's roles, by its member ID or else by its key in the file."""
    roles = {member_id: set(host.claimed_roles) for member_id, host in state.members.items()}
    for key, host in declaration.hosts.items():
        roles.setdefault(host.member_id or key, set()).update(host.roles)
    return roles


def place_services(declaration: Declaration | Layout, state: RingState) -> dict[str, set[str]]:
    """Return the hosts of each service, named as in `assign_roles`."""
    roles = assign_roles(declaration, state)
    return {
        name: {host for host, held in roles.items() if held.intersection(service.roles)}
        for name, service in declaration.services.items()
    }


def name_hosts(hosts: set[str], declaration: Declaration, state: RingState) -> tuple[str, ...]:
    """Return names to show. A host that has not joined yet has only its key."""
    unidentified = hosts & declaration.hosts.keys() - state.members.keys()
    return (*state.name_members(hosts - unidentified), *sorted(unidentified))


def list_unlisted_ids(new: Declaration, state: RingState) -> set[str]:
    """Return the members whose lines an edit deletes, and which claim no role of their own."""
    unlisted_ids = list_pinned(state.fleet.declaration) - list_pinned(new)
    return {
        host.member_id
        for host in state.members.values()
        if host.member_id in unlisted_ids and not host.claimed_roles
    }
