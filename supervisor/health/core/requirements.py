"""Derive from a declaration everything that must be true for it to be in force.

A *requirement* is one such statement, such as "on web1, shop can connect to its bind postgresql".
It counts as met only with evidence (see proofs.py).
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from supervisor.fleet.core.declaration import Declaration, DeclaredService
from supervisor.fleet.core.release_choice import is_bundled
from supervisor.fleet.core.status_types import FleetHost
from supervisor.model.groups.census import Census
from supervisor.model.reverse_proxy import PROXY_GROUP, WEB_SERVER
from supervisor.model.spec.spec import DEFAULT_CHANNEL, ServiceSpec, Topology


class Need(StrEnum):
    """The kind of a requirement. `STATEMENTS` says what each one means."""

    HOST = "host"
    SETTINGS = "settings"
    PLACEMENT = "placement"
    SERVICE = "service"
    PROCESSES = "processes"
    PORTS = "ports"
    BIND = "bind"
    LEADER = "leader"
    SECRET = "secret"  # noqa: S105  This is the name of a kind.
    SITE = "site"
    VISIT = "visit"
    BACKUP = "backup"
    CONFINEMENT = "confinement"
    FIREWALL = "firewall"
    TUNNEL = "tunnel"
    DEPOT = "depot"
    # The alarms and the error counter with which a rollout detects a bad release.
    GUARDS = "guards"


# What the evidence for a requirement shows. Each text continues "there is no evidence that".
STATEMENTS: Final = {
    Need.HOST: "the host follows the file",
    Need.SETTINGS: "the release and the settings are those of the file",
    Need.PLACEMENT: "a host has been assigned",
    Need.SERVICE: "the service is in its declared state",
    Need.PROCESSES: "its workers, jobs and hooks work",
    Need.PORTS: "it listens where its clients connect",
    Need.BIND: "it can connect to {topic}",
    Need.LEADER: "the group has a leader",
    Need.SECRET: "the secret {topic} is in use",
    Need.SITE: "the reverse proxy serves {topic}",
    Need.VISIT: "visitors can reach {topic}",
    Need.BACKUP: "its data has a backup",
    Need.CONFINEMENT: "its isolation and its limits are enforced",
    Need.FIREWALL: "the closed ports are closed",
    Need.TUNNEL: "the private network works",
    Need.DEPOT: "the depot has the running releases",
    Need.GUARDS: "its alarms and its error counter can be read",
}
# Only the host that a requirement of these kinds names can test it.
HOST_NEEDS: Final = frozenset(
    {
        Need.PROCESSES,
        Need.PORTS,
        Need.BIND,
        Need.SITE,
        Need.CONFINEMENT,
        Need.FIREWALL,
        Need.TUNNEL,
        Need.GUARDS,
    }
)


class Requirement(Struct, frozen=True, order=True):
    """One thing that must be true. A field is empty if it does not apply.

    `host` is a host's label, and `topic` is a bound group, a domain, a process or a secret's key.
    """

    need: Need
    group: str = ""
    host: str = ""
    topic: str = ""

    @property
    def statement(self) -> str:
        return STATEMENTS[self.need].format(topic=self.topic)

    @property
    def digest(self) -> int:
        """The number by which a host reports that it has tested this requirement."""
        return zlib.crc32(f"{self.need} {self.group} {self.topic}".encode())


type Domains = Mapping[str, Sequence[str]]  # By service group.


def list_domains(declaration: Declaration, census: Census) -> Domains:
    """Return the domains that must be served, including those from a [config] table."""
    domains = {}
    for name, service in declaration.services.items():
        spec = service.parse()
        if not spec.should_run or is_scaled_to_zero(declaration, service):
            continue
        names = list(declaration.sites[name].domains if name in declaration.sites else ())
        members = census.serving_members(spec.service_group)
        table = next((member.web for member in members if member.web is not None), None)
        if table is not None:
            names += table.domains
        if names:
            domains[str(spec.service_group)] = list(dict.fromkeys(names))
    return domains


def is_scaled_to_zero(declaration: Declaration, service: DeclaredService) -> bool:
    """Return whether the file itself says that no host runs a service."""
    listed_roles = {role for host in declaration.hosts.values() for role in host.roles}
    return all(
        declaration.count_instances(role) == 0 and role not in listed_roles
        for role in service.roles
    )


def derive_requirements(
    declaration: Declaration, hosts: Sequence[FleetHost], census: Census
) -> list[Requirement]:
    """Return all requirements that the fleet's own hosts can provide evidence for."""
    domains = list_domains(declaration, census)
    known_ids = {host.member_id for host in hosts}
    requirements = [
        Requirement(Need.HOST, host=key)
        for key, declared in declaration.hosts.items()
        if declared.member_id not in known_ids
    ]
    requirements += _derive_for_groups(declaration)
    proxy_ids = {member.sys.member_id for member in census.members(PROXY_GROUP)}
    by_kind: dict[tuple[tuple[str, ...], bool], list[Requirement]] = {}  # Hosts are alike.
    for host in hosts:
        if not host.roles:
            continue
        has_proxy = host.member_id in proxy_ids
        kind = (tuple(host.roles), has_proxy)
        if kind not in by_kind:
            by_kind[kind] = derive_for_host(declaration, host.roles, domains, has_proxy=has_proxy)
        requirements += [replace(item, host=host.label) for item in by_kind[kind]]
    return requirements


def _derive_for_groups(declaration: Declaration) -> Iterator[Requirement]:
    yield from (Requirement(Need.SETTINGS, group) for group in declaration.list_groups())
    for location in declaration.secret_names:
        group, _, key = location.partition(":")
        yield Requirement(Need.SECRET, group, topic=key)
    for service in declaration.services.values():
        spec = service.parse()
        group = str(spec.service_group)
        if not spec.should_run or is_scaled_to_zero(declaration, service):
            continue
        yield Requirement(Need.PLACEMENT, group)
        yield from (Requirement(Need.PLACEMENT, group, topic=name) for name in spec.placement)
        if spec.topology is Topology.LEADER:
            yield Requirement(Need.LEADER, group)
        if not declaration.backups.is_declined:
            yield Requirement(Need.BACKUP, group)
        if has_own_source(spec) or (declaration.depot_url and not is_bundled(spec.ident)):
            yield Requirement(Need.DEPOT, group)


def has_own_source(spec: ServiceSpec) -> bool:
    """Return whether a service names a depot or a channel of its own."""
    return not is_bundled(spec.ident) and (spec.url is not None or names_channel(spec))


def names_channel(spec: ServiceSpec) -> bool:
    """Return whether a service takes its releases from a channel that it has chosen."""
    return spec.channel != DEFAULT_CHANNEL and not spec.ident.is_full


def derive_for_host(
    declaration: Declaration, roles: Iterable[str], domains: Domains, *, has_proxy: bool
) -> list[Requirement]:
    """Return the requirements on a host with these roles, without its name.

    `has_proxy` says that the host runs the reverse proxy, even if the file does not declare it.
    """
    specs = [declaration.services[name].parse() for name in declaration.list_services(roles)]
    running = [spec for spec in specs if spec.should_run]
    requirements = [Requirement(Need.HOST)]
    requirements += [Requirement(Need.SERVICE, str(spec.service_group)) for spec in specs]
    if declaration.protection.isolate or any(spec.isolate for spec in running):
        requirements.append(Requirement(Need.FIREWALL))
    if declaration.protection.private_network and running:
        requirements.append(Requirement(Need.TUNNEL))
    for spec in running:
        requirements += _derive_for_service(declaration, spec)
    if WEB_SERVER in declaration.services:
        has_proxy = any(spec.name == WEB_SERVER for spec in running)
    for group, names in domains.items() if has_proxy else ():
        requirements.append(Requirement(Need.BIND, PROXY_GROUP, topic=group))
        requirements += [Requirement(Need.SITE, group, topic=domain) for domain in names]
    return list(dict.fromkeys(requirements))


def _derive_for_service(declaration: Declaration, spec: ServiceSpec) -> Iterator[Requirement]:
    group = str(spec.service_group)
    yield Requirement(Need.PROCESSES, group)
    if not spec.is_job:
        yield Requirement(Need.PORTS, group)
    if spec.isolate or spec.limits:
        yield Requirement(Need.CONFINEMENT, group)
    if spec.policy.alarms or spec.policy.error_counter:
        yield Requirement(Need.GUARDS, group)
    for bind in spec.binds:
        if _should_serve(declaration, bind.group):
            yield Requirement(Need.BIND, group, topic=bind.group)


def _should_serve(declaration: Declaration, group: str) -> bool:
    service = declaration.find_service(group)
    if service is None:
        return True  # An operator has loaded it by hand.
    spec = service.parse()
    return spec.should_run and not spec.is_job and not is_scaled_to_zero(declaration, service)
