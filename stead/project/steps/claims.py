"""Refuse to take a port, a domain or data that belongs to another service.

A command checks the claims while it holds the hosts' locks, which all projects on a host share. It
makes a claim by storing the port or the domain in its configuration, before the service starts.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from itertools import chain

from hart.ident import Ident
from stead.hosts.host import map_concurrently
from stead.project.agent_protocol.operations import GetInventory, ListClaims
from stead.project.agent_protocol.replies import Claim
from stead.project.hosts import Host, Hosts
from stead.project_location import PROJECT_FILE
from steadlib.errors import ConflictError, UnavailableError
from supervisor.features.projects.services import ARCHIVER_SUFFIX, list_project_groups

Claims = Mapping[Host, Collection[Claim]]


def read_claims(hosts: Hosts) -> Claims:
    def read(host: Host) -> list[Claim]:
        try:
            return host.call(ListClaims())
        except UnavailableError:  # A new host has no supervisor yet.
            return []

    return dict(zip(hosts.configured, map_concurrently(hosts.configured, read), strict=True))


def list_foreign_ports(hosts: Hosts, claims: Claims) -> set[int]:
    own_groups = list_project_groups(hosts.project.service)
    foreign = (claim for claim in chain(*claims.values()) if claim.group not in own_groups)
    return {port for claim in foreign for port in claim.ports}


def reject_foreign_port(hosts: Hosts, claims: Claims, port: object) -> None:
    """Raise ConflictError if the application would take a port of another service on any host."""
    project = hosts.project
    for host, host_claims in claims.items():
        owners = sorted(claim.group for claim in host_claims if port in claim.ports)
        is_kept = project.group in owners and project.service in host.services
        if not is_kept and (others := [owner for owner in owners if owner != project.group]):
            raise ConflictError(
                f"port {port} on {host.label}",
                f"belongs to {others[0].removesuffix('.default')}",
                next=f"choose another port: {project.format_command('set')} port=NUMBER",
            )


def reject_foreign_domains(hosts: Hosts, claims: Claims) -> None:
    """Raise ConflictError if the project would add a domain that another group has."""
    project, all_claims = hosts.project, list(chain(*claims.values()))
    if any(claim.group == project.group and claim.has_only_paths for claim in all_claims):
        return
    for domain in project.domains:
        owners = sorted({claim.group for claim in all_claims if domain in claim.domains})
        if owners and project.group not in owners:
            raise ConflictError(
                domain,
                f"belongs to {owners[0].removesuffix('.default')}",
                next=f"use another domain in {PROJECT_FILE}; or remove it from that project, or "
                f"run on a host: sudo stead config apply {owners[0]} --unset web",
            )


def reject_foreign_data(hosts: Hosts) -> None:
    """Raise ConflictError if the service's name, and thus its data, belongs to another project.

    For example, the project `shop-staging` has the same name as the staging environment of `shop`.
    """
    project = hosts.project
    for deployment in hosts.project_record.deployments[-1:]:
        if (owner := Ident.parse(deployment.release).origin) != project.name:
            raise ConflictError(
                f"service {project.service}",
                f"belongs to the project {owner}, together with its data and databases",
                next=f"choose another name for the project or the environment in {PROJECT_FILE}",
            )


def reject_archiver_clash(hosts: Hosts) -> None:
    """Raise ConflictError if a new application would take the name of a project's archiver."""
    service = hosts.project.service
    owner = service.removesuffix(ARCHIVER_SUFFIX)
    for host in hosts.configured if owner != service else ():
        projects = host.call(GetInventory()).projects
        if owner in projects and service not in projects:
            raise ConflictError(
                f"service {service} on {host.label}",
                f"has the name that the archiver of {owner} needs",
                next=f"choose another name or other hosts in {PROJECT_FILE}",
            )
