"""The `stead database` commands, for the databases that a fleet's services bind.

The commands find the database's host, and work on it over SSH. `service` is the application, not
the database server, and `server` is the kind of server, such as `redis`, if it binds several.
`selector` is the value of `--env`, which chooses the fleet file and the environment.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import BinaryIO

import click

from stead.cli.fleet.connecting import connect_to_fleet
from stead.cli.fleet.routing import find_local_machine
from stead.files.destination import Destination, can_log_in, choose_destination, select_fleet
from stead.files.env_option import selector_option
from stead.hosts import running_jobs
from stead.hosts.dashboard import clean_up_on_signals
from stead.hosts.database import access, importing
from stead.hosts.options import yes_option
from stead.targets.ssh.databases import FleetDatabases
from steadlib.cli import declare
from steadlib.cli.console import say
from steadlib.cli.options import json_option
from steadlib.errors import UsageError

service_option = click.option(
    "--service",
    metavar="SERVICE",
    help="The application whose database to use [default: the only service that binds one].",
)


@contextmanager
def connect_fleet(selector: str) -> Iterator[FleetDatabases]:
    fleet = select_fleet(selector)
    if not can_log_in(fleet):
        cause = "lists no hosts as USER@HOST, which this command needs"
        raise UsageError(fleet.source, cause, next="connect with the database's own client")
    clean_up_on_signals()
    with connect_to_fleet(fleet) as connections:
        say(f"using the fleet {fleet.name} from {fleet.source}")
        yield FleetDatabases(connections)


@contextmanager
def connect_database(
    selector: str, service: str | None, server: str | None
) -> Iterator[access.Database]:
    with connect_fleet(selector) as databases:
        yield databases.locate(service, server)


@declare.command("fleet database shell", "Open a shell for a service's database")
@service_option
@access.server_option
@selector_option
@access.admin_option
@click.argument("arguments", nargs=-1)
def shell(
    arguments: tuple[str, ...],
    service: str | None,
    server: str | None,
    selector: str,
    *,
    admin: bool,
) -> int:
    """Run psql, mariadb or redis-cli on the database's host, and exit with its exit code.

    ARGUMENTS after `--` are passed to that program. Beside fleet.toml, you can also run this
    command as `stead database shell`.

    Example:  stead database shell --service api
    """
    fleet = select_fleet(selector)
    if choose_destination(fleet) is Destination.THIS_MACHINE:
        from stead.targets.local.databases import run_shell  # Fleets on SSH hosts do not need this.

        run_shell(find_local_machine(fleet), service, server, arguments, is_admin=admin)
    with connect_database(selector, service, server) as database:
        return access.run_shell(database, arguments, is_admin=admin)


@declare.command("fleet database dump", "Download a dump of a service's database")
@access.target_file_argument
@access.force_option
@service_option
@access.server_option
@selector_option
def dump(file: str, service: str | None, server: str | None, selector: str, *, force: bool) -> None:
    """Write a consistent dump of the service's database to FILE, once it is complete.

    The formats are those of a project. Beside fleet.toml, you can also run this command as
    `stead database dump`.

    Example:  stead database dump --service api api.dump
    """
    access.save_dump(connect_database(selector, service, server), file, force=force)


@declare.command(
    "fleet database import",
    "Replace a service's PostgreSQL database with a dump",
    affects_others=True,
)
@access.source_file_argument
@running_jobs.wait_option
@service_option
@selector_option
@yes_option
@json_option
def import_dump(
    file: BinaryIO, wait_s: float, service: str | None, selector: str, *, yes: bool, as_json: bool
) -> None:
    """Load FILE into a new database, and restart the services that use it.

    The former database is kept, and the server's other databases are not touched. Beside
    fleet.toml, you can also run this command as `stead database import`.

    Example:  stead database import --service api latest.dump
    """
    with connect_fleet(selector) as databases:
        database = databases.locate(service, None)
        shell_command = f"stead database shell --service {database.service}"
        former = databases.import_dump(database, file, shell_command, wait_s=wait_s, yes=yes)
        importing.show_result(former, shell_command, as_json=as_json)


@declare.command("fleet database tunnel", "Forward a local port to a service's database")
@access.port_option
@service_option
@access.server_option
@selector_option
@json_option
def tunnel(
    port: int | None, service: str | None, server: str | None, selector: str, *, as_json: bool
) -> None:
    """Let the programs on this machine connect to the database, until you press Ctrl-C.

    The command listens on 127.0.0.1, and prints a URL that contains the service's password. Beside
    fleet.toml, you can also run this command as `stead database tunnel`.

    Example:  stead database tunnel --service api
    """
    with connect_database(selector, service, server) as database:
        access.forward_port(database, port, as_json=as_json)
