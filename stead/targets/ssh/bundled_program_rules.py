"""Decide which programs a fleet's SSH hosts need besides Stead.

- Every host gets the reverse proxy if any host runs it, because any host may validate its settings.
- Every host gets the tunnel if the private network is on.
- A host gets `nft` if the fleet or one of the host's services is isolated.
"""

from __future__ import annotations

from collections.abc import Mapping

from msgspec import Struct

from stead.bundle.parts import PROXY, TUNNEL
from stead.files.fleet_file import FleetFile
from stead.plan.isolation_defaults import choose_protection
from stead.plan.ring_state import RingState
from supervisor.fleet.core.declaration import Protection
from supervisor.model.private_network import NETWORK_GROUP
from supervisor.model.reverse_proxy import PROXY_GROUP, PROXY_PACKAGE, WEB_SERVER


class ProgramGroup(Struct, frozen=True):
    """A service group that runs one of the host bundle's programs on these hosts of the file."""

    program: str
    name: str
    hosts: tuple[str, ...]


class Needs(Struct, frozen=True, kw_only=True):
    groups: tuple[ProgramGroup, ...] = ()
    isolating_tables: dict[str, list[str]] = {}  # By host, the tables that ask for a firewall.

    @property
    def firewall_hosts(self) -> set[str]:
        return set(self.isolating_tables)

    @property
    def programs(self) -> list[str]:
        return list(dict.fromkeys(group.program for group in self.groups))


def choose_needs(fleet: FleetFile, state: RingState | None, *, is_new_ring: bool) -> Needs:
    """Return what a file needs. `state` is None if no supervisor can be asked yet."""
    if state is None and not is_new_ring:  # Only the ring knows the defaults of a stopped fleet.
        protection = Protection(
            isolate=bool(fleet.isolate), private_network=bool(fleet.private_network)
        )
    else:
        protection = choose_protection(fleet, state)
    groups = []
    tables = {host: [fleet.name_table("fleet")] for host in fleet.ssh_hosts if protection.isolate}
    for name, service in fleet.services.items():
        hosts = tuple(host for host in fleet.list_hosts(service.roles) if host in fleet.ssh_hosts)
        if str(service.spec.ident) == PROXY_PACKAGE:
            groups.append(ProgramGroup(PROXY, str(service.spec.service_group), hosts))
        if service.spec.isolate:
            for host in hosts:
                tables.setdefault(host, []).append(fleet.name_table(f"service.{name}"))
    if fleet.proxy_roles and WEB_SERVER not in fleet.services:
        groups.append(ProgramGroup(PROXY, PROXY_GROUP, tuple(fleet.list_hosts(fleet.proxy_roles))))
    if protection.private_network:
        groups.append(ProgramGroup(TUNNEL, NETWORK_GROUP, tuple(fleet.ssh_hosts)))
    return Needs(groups=tuple(groups), isolating_tables=tables)


def are_needs_met(needs: Needs, state: RingState, member_ids: Mapping[str, str]) -> bool:
    """Return whether the ring proves that every host has its programs."""
    has_firewalls = all(state.members[member_ids[host]].has_nft for host in needs.firewall_hosts)
    return has_firewalls and all(
        member_ids[host] in state.get_group(group.name).members
        for group in needs.groups
        for host in group.hosts
    )


def list_outdated_hosts(group: ProgramGroup, state: RingState, release: str) -> list[str]:
    """Return the hosts that run a program, unless all of them have at least this release.

    `release` is the last part of an ident, a timestamp, so releases compare as strings.
    """
    facts, declared = state.get_group(group.name), state.fleet.declaration.hosts
    if facts.release is not None and facts.release.rpartition("/")[2] >= release:
        return []
    reachable = set(filter(state.is_reachable, facts.members))
    return [
        host for host in group.hosts if host in declared and declared[host].member_id in reachable
    ]
