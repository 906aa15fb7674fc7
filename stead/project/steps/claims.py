"""Refuse to take a port, a domain or data that belongs to another service.

A command checks the claims while it holds the hosts' locks, which all projects on a host share. It
makes a claim by storing the port or the domain in its configuration, before the service starts.
"""

from __future__ import annotations

from collections.abc import Collection

from hart.ident import Ident
from stead.project.agent_protocol.operations import ListClaims
from stead.project.agent_protocol.replies import Claim
from stead.project.configuration.project_file import PROJECT_FILE
from stead.project.hosts import Host, Hosts, map_concurrently
from steadlib.errors import ConflictError, ErrorCode, UnavailableError
from supervisor.model.projects.services import list_project_groups


def read_claims(hosts: Hosts) -> list[Claim]:
    def read(host: Host) -> list[Claim]:
        try:
            return host.call(ListClaims())
        except UnavailableError:  # A new host has no supervisor yet.
            return []
        except ConflictError as error:
            if error.error_code != ErrorCode.UNKNOWN_COMMAND:
                raise
            return []  # The host has not been upgraded.

    return [claim for claims in map_concurrently(hosts.configured, read) for claim in claims]


def list_foreign_ports(hosts: Hosts, claims: Collection[Claim]) -> set[int]:
    own_groups = list_project_groups(hosts.project.service)
    return {port for claim in claims if claim.group not in own_groups for port in claim.ports}


def reject_foreign_port(hosts: Hosts, claims: Collection[Claim], port: object) -> None:
    """Raise ConflictError if the application would move to a port of another service."""
    project = hosts.project
    owners = sorted({claim.group for claim in claims if port in claim.ports})
    if owners and project.group not in owners:
        raise ConflictError(
            f"port {port}",
            f"belongs to {owners[0].removesuffix('.default')}",
            next=f"choose another port: {project.format_command('set')} port=NUMBER",
        )


def reject_foreign_domains(
    hosts: Hosts, claims: Collection[Claim], domains: Collection[str]
) -> None:
    """Raise ConflictError if the project would add a domain that another group has."""
    for domain in domains:
        owners = sorted({claim.group for claim in claims if domain in claim.domains})
        if owners and hosts.project.group not in owners:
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
