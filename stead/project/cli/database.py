"""The `stead database` commands, which reach a project's databases from this machine."""

from __future__ import annotations

import gzip
import signal
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO, Final
from urllib.parse import quote

import click

from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.postgresql_variant import POSTGRESQL
from stead.hosts.confirmation import confirm_plan
from stead.hosts.dashboard import CONNECTION_CHECK_S
from stead.hosts.host import map_concurrently
from stead.hosts.options import yes_option
from stead.hosts.preflight import PROGRAM
from stead.hosts.protocol import CHUNK_SIZE
from stead.project.agent_protocol.database_operations import DumpDatabase, GetDatabaseLogin
from stead.project.cli.operate import connect_hosts
from stead.project.cli.options import env_option
from stead.project.database.importing import replace_database
from stead.project.database.tunnel import open_tunnel
from stead.project.hosts import Host, Hosts
from stead.project.steps import operators, settings
from steadlib.cli import declare
from steadlib.cli.console import say, show_outcome
from steadlib.cli.options import json_option
from steadlib.errors import ConflictError, NotFoundError, UnavailableError, UsageError
from steadlib.files import open_atomic, translate_os_errors
from steadlib.http.connection import LOOPBACK

URL_SCHEMES: Final = {POSTGRESQL: "postgresql", "mariadb": "mysql", "redis": "redis"}
# A tunnel avoids the usual port, where local tests expect a database that they can erase.
TUNNEL_PORT_OFFSET: Final = 10_000

server_option = click.option(
    "--server",
    type=click.Choice(list(URL_SCHEMES)),
    help="Server to use [default: the first of these that the project has].",
)


@contextmanager
def connect_server(environment: str, server: str | None) -> Iterator[tuple[Hosts, str]]:
    for signal_number in (signal.SIGHUP, signal.SIGTERM):
        signal.signal(signal_number, signal.default_int_handler)  # Clean up as for Ctrl-C.
    with connect_hosts(environment) as hosts:
        yield hosts, choose_server(hosts, server)


def choose_server(hosts: Hosts, server: str | None) -> str:
    """Return the kind of the server to use, or raise an error if it is not available."""
    project, host = hosts.project, hosts.data_host
    up = project.format_command("up")
    if hosts.project_record.data_host != host.id:
        hosts.require_all_connected("the database may be on that host")
    candidates = [server] if server else list(URL_SCHEMES)
    kind = next((kind for kind in candidates if f"{project.service}-{kind}" in host.services), "")
    if not kind:
        raise NotFoundError(
            project.service,
            f"has no {server or 'database'} server that Stead runs",
            next="see docs/guides/databases.md",
        )
    name = f"{project.service}-{kind}"
    if not host.supports_database_access:
        raise ConflictError(host.label, "runs a version of Stead without this command", next=up)
    if host.services[name].desired == "down":
        raise UnavailableError(name, "is stopped", next=up)
    if settings.read_applied_config(host, f"{name}.default").get("clients") == []:
        raise UnavailableError(name, "is closed for an upgrade", next=f"wait, or finish it: {up}")
    return kind


@declare.command(
    "database shell", "Open a shell for this project's database", synonyms="psql console connect"
)
@server_option
@env_option
@click.option("--admin", is_flag=True, help="Connect to PostgreSQL as the superuser.")
@click.argument("arguments", nargs=-1)
def shell(arguments: tuple[str, ...], server: str | None, environment: str, *, admin: bool) -> int:
    """Run psql, mariadb or redis-cli on the database's host, and exit with its exit code.

    ARGUMENTS after `--` are passed to that program. This machine needs no database client.

    \b
    Examples:
      stead database shell
      stead database shell < report.sql
    """
    with connect_server(environment, server) as (hosts, kind):
        command = [PROGRAM, "database", "host-shell", *(["--admin"] if admin else [])]
        command += [hosts.project.service, kind, *arguments]
        return hosts.data_host.ssh.run_attached(command)


@declare.command("database dump", "Download a dump of this project's database", synonyms="export")
@click.argument("file", metavar="FILE|-", type=click.Path(dir_okay=False, allow_dash=True))
@click.option("--force", is_flag=True, help="Replace FILE if it exists.")
@server_option
@env_option
def dump(file: str, server: str | None, environment: str, *, force: bool) -> None:
    """Write a consistent dump of the application's database to FILE, once it is complete.

    PostgreSQL is dumped as SQL if FILE ends in .sql or .sql.gz, and otherwise in the custom format
    of pg_dump. MariaDB is dumped as SQL, and Redis as a snapshot. A FILE that ends in .gz is
    compressed.

    Example:  stead database dump shop.dump
    """
    path = Path(file)
    if file == "-" and sys.stdout.isatty():
        raise UsageError("the dump", "cannot be shown on a terminal", next="name a file")
    if file != "-" and path.exists() and not (force and path.is_file()):
        raise ConflictError(file, "already exists", next="choose another name, or add --force")
    with ExitStack() as stack:
        hosts, kind = stack.enter_context(connect_server(environment, server))
        stack.enter_context(translate_os_errors(path))
        output: BinaryIO | gzip.GzipFile = sys.stdout.buffer
        if file != "-":
            output = stack.enter_context(open_atomic(path, mode=0o600))
        if file.endswith(".gz"):
            output = stack.enter_context(gzip.GzipFile("", "wb", 6, output))
        is_plain = file.endswith((".sql", ".sql.gz"))
        hosts.data_host.call(DumpDatabase(hosts.project.service, kind, is_plain), sink=output.write)
        output.flush()
    if file != "-":
        say(f"saved {hosts.project.service}-{kind} to {file}")


@declare.command(
    "database import",
    "Replace this project's PostgreSQL database with a dump",
    affects_others=True,
    synonyms="load",
)
@click.argument("file", metavar="FILE|-", type=click.File("rb"))
@env_option
@yes_option
@json_option
def import_dump(file: BinaryIO, environment: str, *, yes: bool, as_json: bool) -> None:
    """Load FILE into a new database, and restart the application with that database.

    FILE holds SQL or an archive of pg_dump, and may be compressed with gzip. The application
    becomes the owner of all objects. The former database is kept, and stays in use if the import
    fails.

    Example:  stead database import latest.dump
    """
    with connect_server(environment, None) as (hosts, kind):
        service, shell_command = (
            hosts.project.service,
            hosts.project.format_command("database shell"),
        )
        if kind != POSTGRESQL:
            raise UsageError(
                f"{service}-{kind}",
                "is not PostgreSQL, the only server that this command supports",
                next=f"make a backup, then run a file of commands with: {shell_command} < FILE",
            )
        hosts.require_all_connected("the application must restart on every host")
        confirm_plan(
            [
                f"replace the database of {service}, including its grants and settings",
                f"restart {service}",
            ],
            yes=yes,
        )
        hosts.lock("database import")
        operators.require_key(hosts)
        map_concurrently(hosts.configured, Host.refresh_services)
        choose_server(hosts, kind)  # Another command may have held the lock.
        former = replace_database(hosts, iter(partial(file.read, CHUNK_SIZE), b""))
        show_outcome(
            {"former_database": former},
            f"imported; to delete the former data: {shell_command} -- -c 'DROP DATABASE {former}'",
            as_json=as_json,
        )


@declare.command(
    "database tunnel", "Forward a local port to this project's database", synonyms="proxy forward"
)
@click.option(
    "--port",
    type=click.IntRange(1, 65535),
    metavar="PORT",
    help="Local port [default: 15432 for PostgreSQL, or a free port].",
)
@server_option
@env_option
@json_option
def tunnel(port: int | None, server: str | None, environment: str, *, as_json: bool) -> None:
    """Let the programs on this machine connect to the database, until you press Ctrl-C.

    The command listens on 127.0.0.1, and prints a URL that contains the application's password.

    Example:  stead database tunnel
    """
    with connect_server(environment, server) as (hosts, kind):
        host, service = hosts.data_host, hosts.project.service
        login = host.call(GetDatabaseLogin(service, kind))
        preferred = port or BACKING_SERVICES[kind].port + TUNNEL_PORT_OFFSET
        with (
            open_tunnel(host.ssh, login.port, preferred) as local_port,
            suppress(KeyboardInterrupt),
        ):
            if port not in (None, local_port):
                raise ConflictError(f"port {port}", "is not available", next="omit --port")
            account = login.user or BACKING_SERVICES[kind].account
            database = login.database or account
            credentials = f"{account or 'default'}:{quote(login.password, safe='')}"
            url = f"{URL_SCHEMES[kind]}://{credentials}@{LOOPBACK}:{local_port}/{database}"
            show_outcome({"url": url, "port": local_port}, url, as_json=as_json)
            say(f"forwarding to {service}-{kind} on {host.label}; press Ctrl-C to stop")
            while True:
                time.sleep(CONNECTION_CHECK_S)
                host.refresh_ring_status()  # This raises an error if the connection is lost.
