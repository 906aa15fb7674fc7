"""Open a shell, a dump or a tunnel for a database that a project or a fleet has located."""

from __future__ import annotations

import gzip
import sys
import time
from collections.abc import Sequence
from contextlib import AbstractContextManager, ExitStack, suppress
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple
from urllib.parse import quote

import click

from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.postgresql_variant import POSTGRESQL
from stead.hosts.dashboard import CONNECTION_CHECK_S
from stead.hosts.database.operations import BoundDatabase, DumpDatabase, GetDatabaseLogin
from stead.hosts.database.tunnel import open_tunnel
from stead.hosts.host import HostConnection
from stead.hosts.preflight import PROGRAM
from steadlib.cli.console import say, show_outcome
from steadlib.errors import ConflictError, UsageError
from steadlib.files import open_atomic, translate_os_errors
from steadlib.http.connection import LOOPBACK

URL_SCHEMES: Final = {POSTGRESQL: "postgresql", "mariadb": "mysql", "redis": "redis"}
# A tunnel avoids the usual port, where local tests expect a database that they can erase.
TUNNEL_PORT_OFFSET: Final = 10_000

server_option = click.option(
    "--server",
    type=click.Choice(list(URL_SCHEMES)),
    help="Server to use [default: the first of these that the application has].",
)
admin_option = click.option("--admin", is_flag=True, help="Connect to PostgreSQL as the superuser.")
target_file_argument = click.argument(
    "file", metavar="FILE|-", type=click.Path(dir_okay=False, allow_dash=True)
)
source_file_argument = click.argument("file", metavar="FILE|-", type=click.File("rb"))
force_option = click.option("--force", is_flag=True, help="Replace FILE if it exists.")
port_option = click.option(
    "--port",
    type=click.IntRange(1, 65535),
    metavar="PORT",
    help="Local port [default: 15432 for PostgreSQL, or a free port].",
)


class Database(NamedTuple):
    """The database of the application `service`, and the host that serves it."""

    host: HostConnection
    service: str
    kind: str
    bound: BoundDatabase

    @property
    def server(self) -> str:
        return self.bound.server


def format_shell_command(
    service: str, kind: str, bound: BoundDatabase, *, is_admin: bool
) -> list[str]:
    """Return the arguments with which `stead` runs a database's client on the database's host."""
    command = ["database", "host-shell", *(["--admin"] if is_admin else [])]
    command += ["--bound", bound.group, bound.user, bound.database]
    return [*command, service, kind]


def run_shell(database: Database, arguments: Sequence[str], *, is_admin: bool) -> int:
    command = format_shell_command(
        database.service, database.kind, database.bound, is_admin=is_admin
    )
    return database.host.ssh.run_attached([PROGRAM, *command, *arguments])


def save_dump(connection: AbstractContextManager[Database], file: str, *, force: bool) -> None:
    """Write a dump to a file or to stdout. The file is checked before the connection is opened."""
    path = Path(file)
    if file == "-" and sys.stdout.isatty():
        raise UsageError("the dump", "cannot be shown on a terminal", next="name a file")
    if file != "-" and path.exists() and not (force and path.is_file()):
        raise ConflictError(file, "already exists", next="choose another name, or add --force")
    with ExitStack() as stack:
        database = stack.enter_context(connection)
        stack.enter_context(translate_os_errors(path))
        output: BinaryIO | gzip.GzipFile = sys.stdout.buffer
        if file != "-":
            output = stack.enter_context(open_atomic(path, mode=0o600))
        if file.endswith(".gz"):
            output = stack.enter_context(gzip.GzipFile("", "wb", 6, output))
        is_plain = file.endswith((".sql", ".sql.gz"))
        request = DumpDatabase(database.service, database.kind, is_plain, database.bound)
        database.host.call(request, sink=output.write)
        output.flush()
    if file != "-":
        say(f"saved {database.server} to {file}")


def forward_port(database: Database, port: int | None, *, as_json: bool) -> None:
    """Print a URL with the application's login, and forward its port until the user interrupts."""
    host, kind = database.host, database.kind
    login = host.call(GetDatabaseLogin(database.service, kind, database.bound))
    preferred = port or BACKING_SERVICES[kind].port + TUNNEL_PORT_OFFSET
    with open_tunnel(host.ssh, login.port, preferred) as local_port, suppress(KeyboardInterrupt):
        if port not in (None, local_port):
            raise ConflictError(f"port {port}", "is not available", next="omit --port")
        account = login.user or BACKING_SERVICES[kind].account
        credentials = f"{account or 'default'}:{quote(login.password, safe='')}"
        address = f"{LOOPBACK}:{local_port}"
        url = f"{URL_SCHEMES[kind]}://{credentials}@{address}/{login.database or account}"
        show_outcome({"url": url, "port": local_port}, url, as_json=as_json)
        say(f"forwarding to {database.server} on {host.label}; press Ctrl-C to stop")
        while True:
            time.sleep(CONNECTION_CHECK_S)
            host.refresh_ring_status()  # This raises an error if the connection is lost.
