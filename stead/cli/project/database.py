"""The `stead database` commands, which reach a project's databases from this machine."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import BinaryIO

import click

from stead.cli.project import database_access
from stead.cli.project.options import env_option
from stead.hosts import running_jobs
from stead.hosts.database import access, importing
from stead.hosts.options import yes_option
from steadlib.cli import declare
from steadlib.cli.options import json_option


@contextmanager
def connect_database(environment: str, server: str | None) -> Iterator[access.Database]:
    with database_access.connect_database(environment, server) as database:
        yield database


@declare.command(
    "database shell", "Open a shell for this project's database", synonyms="psql console connect"
)
@access.server_option
@env_option
@access.admin_option
@click.argument("arguments", nargs=-1)
def shell(arguments: tuple[str, ...], server: str | None, environment: str, *, admin: bool) -> int:
    """Run psql, mariadb or redis-cli on the database's host, and exit with its exit code.

    ARGUMENTS after `--` are passed to that program. This machine needs no database client.

    \b
    Examples:
      stead database shell
      stead database shell < report.sql
    """
    with connect_database(environment, server) as database:
        return access.run_shell(database, arguments, is_admin=admin)


@declare.command("database dump", "Download a dump of this project's database", synonyms="export")
@access.target_file_argument
@access.force_option
@access.server_option
@env_option
def dump(file: str, server: str | None, environment: str, *, force: bool) -> None:
    """Write a consistent dump of the application's database to FILE, once it is complete.

    PostgreSQL is dumped as SQL if FILE ends in .sql or .sql.gz, and otherwise in the custom format
    of pg_dump. MariaDB is dumped as SQL, and Redis as a snapshot. A FILE that ends in .gz is
    compressed.

    Example:  stead database dump shop.dump
    """
    access.save_dump(connect_database(environment, server), file, force=force)


@declare.command(
    "database import",
    "Replace this project's PostgreSQL database with a dump",
    affects_others=True,
    synonyms="load",
)
@access.source_file_argument
@running_jobs.wait_option
@env_option
@yes_option
@json_option
def import_dump(
    file: BinaryIO, wait_s: float, environment: str, *, yes: bool, as_json: bool
) -> None:
    """Load FILE into a new database, and restart the application with that database.

    FILE holds SQL or an archive of pg_dump, and may be compressed with gzip. The application
    becomes the owner of all objects. The former database is kept, and stays in use if the import
    fails.

    Example:  stead database import latest.dump
    """
    with database_access.connect_databases(environment, None) as (project, databases):
        database = databases.locate(project.service, None)
        shell_command = project.format_command("database shell")
        former = databases.import_dump(database, file, shell_command, wait_s=wait_s, yes=yes)
        importing.show_result(former, shell_command, as_json=as_json)


@declare.command(
    "database tunnel", "Forward a local port to this project's database", synonyms="proxy forward"
)
@access.port_option
@access.server_option
@env_option
@json_option
def tunnel(port: int | None, server: str | None, environment: str, *, as_json: bool) -> None:
    """Let the programs on this machine connect to the database, until you press Ctrl-C.

    The command listens on 127.0.0.1, and prints a URL that contains the application's password.

    Example:  stead database tunnel
    """
    with connect_database(environment, server) as database:
        access.forward_port(database, port, as_json=as_json)
