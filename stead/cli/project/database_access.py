"""Find a project's database among the servers that its declaration has."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from stead.cli.project.connecting import open_project
from stead.files.project_directory import find_project
from stead.files.project_file import Project
from stead.files.project_translation import name_server
from stead.hosts.dashboard import clean_up_on_signals
from stead.hosts.database import access
from stead.targets.ssh.databases import FleetDatabases, list_servers
from steadlib.errors import NotFoundError, UnavailableError


@contextmanager
def connect_databases(
    environment: str, server: str | None
) -> Iterator[tuple[Project, FleetDatabases]]:
    """Connect to the hosts, or raise an error if the project does not run such a server."""
    checkout = find_project(environment)
    project = checkout.project
    clean_up_on_signals()
    with open_project(checkout) as opened:
        declaration = opened.state.fleet.declaration
        kinds = [server] if server else list(access.URL_SCHEMES)
        if not (servers := list_servers(declaration, project.service, kinds)):
            cause = f"has no {server or 'database'} server that Stead runs"
            raise NotFoundError(project.service, cause, next="see docs/guides/databases.md")
        name = name_server(project, next(iter(servers)))
        if not declaration.services[name].parse().should_run:
            raise UnavailableError(name, "is stopped", next=project.format_command("up"))
        yield project, FleetDatabases(opened.connections)


@contextmanager
def connect_database(environment: str, server: str | None) -> Iterator[access.Database]:
    with connect_databases(environment, server) as (project, databases):
        yield databases.locate(project.service, server)
