"""Select the services whose running jobs a planned stop of a project or a host affects."""

from __future__ import annotations

from collections.abc import Collection

from stead.hosts.host import HostConnection
from stead.hosts.pause import Application, Instance
from stead.hosts.running_jobs import Scope
from stead.project.hosts import Host, Hosts
from supervisor.features.projects.services import list_possible_servers, list_possible_services


def select_project(hosts: Hosts, members: Collection[Host] | None = None) -> Scope:
    """Return the project's services on the given hosts, or on all of them."""
    services = list_possible_services(hosts.project.service)
    members = hosts.connected if members is None else members
    return Scope(dict.fromkeys(members, services), hosts.job_wait_s)


def list_returned_hosts(hosts: Hosts) -> list[Host]:
    """Return the hosts that have come back after being declared lost."""
    members = hosts.project_record.hosts
    return [host for host in hosts.leaving if host.id in members and members[host.id].departed]


def select_outdated(hosts: Hosts, members: Collection[Host]) -> Scope:
    """Return the services of hosts with outdated data. Whatever they still accept would be lost."""
    return select_project(hosts, members)._replace(wait_s=0)


def select_application(hosts: Hosts) -> Application:
    """Return the application's instances, which stop while its database is replaced."""
    project = hosts.project
    instances = [Instance(host, project.service) for host in hosts.running]
    resume_command = project.format_command("up")
    return Application(project.service, instances, select_project(hosts), resume_command)


def select_host(
    service: str, members: Collection[HostConnection], host: HostConnection, wait_s: float
) -> Scope:
    """Return all services of a host, and the project's services that use its databases."""
    has_database = host.services.keys() & list_possible_servers(service)
    clients = dict.fromkeys(members, list_possible_services(service)) if has_database else {}
    return Scope({**clients, host: list(host.services)}, wait_s)
