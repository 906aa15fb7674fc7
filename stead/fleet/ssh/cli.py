"""The `stead host reboot` command, for the SSH hosts of a project or a fleet."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import click

from stead.fleet.ssh.commands import read_fleet
from stead.fleet.ssh.connections import Connections
from stead.hosts.host import HostConnection, map_concurrently
from stead.project.cli.operate import connect_hosts
from stead.project.cli.options import env_option, yes_option
from stead.project.cli.reboot import confirm_and_reboot
from stead.project.configuration.project_file import PRODUCTION, PROJECT_FILE, Project
from steadlib.cli import declare
from steadlib.cli.options import json_option
from supervisor.cli.options import seconds_option

FLEET_FILE: Final = "fleet.toml"


@contextmanager
def connect(environment: str) -> Iterator[Hosts]:
    """Connect to the hosts of this directory's project, or else to those of its fleet."""
    is_project = environment != PRODUCTION or Path(PROJECT_FILE).exists()
    fleet = read_fleet(FLEET_FILE) if not is_project and Path(FLEET_FILE).is_file() else None
    if fleet is None or not fleet.ssh_hosts:
        with connect_hosts(environment, is_quiet=True) as hosts:
            yield hosts
        return
    with Connections(fleet) as connections:
        project = Project(name="fleet", hosts=tuple(connections.logins.values()))
        hosts = connections.enter_context(Hosts(project, Path.cwd()))
        hosts.is_fleet = True
        hosts.configured = map_concurrently(fleet.ssh_hosts, connections.open_member)
        map_concurrently(hosts.configured, HostConnection.refresh_services)
        yield hosts


@declare.command(
    "host reboot",
    "Drain and reboot a project's or fleet's hosts, one at a time",
    affects_others=True,
    synonyms="restart",
)
@click.argument("names", nargs=-1, metavar="[HOST]...")
@seconds_option(
    "--wait",
    "wait_s",
    "Wait up to SECONDS each for a host's jobs, its turn and its recovery [default: 900].",
    minimum=1,
)
@env_option
@yes_option
@json_option
def reboot(
    names: tuple[str, ...], wait_s: float | None, environment: str, *, yes: bool, as_json: bool
) -> None:
    """Reboot the given hosts, or all hosts of the project or fleet.toml, one at a time.

    Each host finishes its jobs and requests first, and the next one follows when its services are
    healthy again. The command refuses to reboot a host while another one is down, and stops at the
    first host that does not recover. The plan lists the services that will be unavailable, such as
    a database.

    \b
    Examples:
      stead host reboot
      stead host reboot web2.example.org --yes
    """
    with connect(environment) as hosts:
        file = FLEET_FILE if hosts.is_fleet else PROJECT_FILE
        confirm_and_reboot(hosts, file, names, wait_s, yes=yes, as_json=as_json)
