"""Open a project whose application runs, and connect to its hosts.

An *entry* names a host in the translated file, as in `root@web1`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from stead.cli.project.connecting import OpenProject, open_project
from stead.files.project_directory import ProjectDirectory
from stead.files.project_file import Project
from stead.hosts.host import HostConnection
from stead.hosts.login import Login
from stead.project_location import PROJECT_FILE
from stead.targets.ssh.connections import Connections
from steadlib.errors import NotFoundError
from steadlib.spelling import did_you_mean


@contextmanager
def open_running_project(
    checkout: ProjectDirectory, *, is_quiet: bool = False
) -> Iterator[OpenProject]:
    """Open a project, or raise NotFoundError if it is down or not deployed."""
    project = checkout.project
    with open_project(checkout, is_quiet=is_quiet) as opened:
        if not opened.state.fleet.declaration.services[project.service].parse().should_run:
            raise NotFoundError(project.service, "is down", next=project.format_command("up"))
        yield opened


def find_login(project: Project, host: str) -> Login:
    """Return the project's host that `--host` names."""
    labels = {login.label: login for login in project.hosts}
    if (login := labels.get(Login.parse(host).label)) is None:
        raise NotFoundError(f"host {host}", f"is not in {PROJECT_FILE}{did_you_mean(host, labels)}")
    return login


def connect_reachable(
    connections: Connections, *, is_quiet: bool = False
) -> dict[str, HostConnection]:
    """Return the hosts that respond, by entry, with the status of their services."""
    connections.try_each(
        lambda entry: connections.open_member(entry).refresh_services(), is_quiet=is_quiet
    )
    return {entry: connections.open_member(entry) for entry in connections.usable}


def find_data_entry(opened: OpenProject) -> str:
    """Return the host of the project's servers, or "" if it has none."""
    declaration = opened.state.fleet.declaration
    servers = declaration.services.keys() - {opened.checkout.project.service}
    entries = (
        entry
        for entry, host in declaration.hosts.items()
        if not servers.isdisjoint(declaration.list_services(host.roles))
    )
    return next(entries, "")
