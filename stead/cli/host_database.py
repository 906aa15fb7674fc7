"""The hidden commands that `stead database shell` and `tunnel` start on the data host."""

import os
import shutil
import signal
import socket
import sys
import threading

import click

from stead.hosts.database.relay import copy_from_socket, copy_to_socket
from stead.hosts.protocol import GREETING
from steadlib.cli import declare
from steadlib.errors import UnavailableError


@declare.command(
    "database host-shell",
    "Run a database's client on its host",
    hidden=True,
    forwards_arguments=True,
)
@click.option("--admin", is_flag=True, help="Connect as the superuser.")
@click.option(
    "--bound", nargs=3, required=True, metavar="GROUP USER DATABASE", help="The database."
)
@click.argument("service", expose_value=False)
@click.argument("kind")
@click.argument("arguments", nargs=-1)
def host_shell(
    kind: str,
    arguments: tuple[str, ...],
    bound: tuple[str, str, str],
    *,
    admin: bool,
) -> int:
    """Run the client for `stead database shell`, which starts this over SSH."""
    # The relay must start quickly.
    from stead.agent.database_servers import prepare_shell
    from stead.hosts.database.operations import BoundDatabase

    database = BoundDatabase(group=bound[0], user=bound[1], database=bound[2])
    runner, command = prepare_shell(kind, database, is_admin=admin)
    # The server's user may have no home directory, and a history can contain passwords.
    env = dict.fromkeys(("PSQL_HISTORY", "MYSQL_HISTFILE", "REDISCLI_HISTFILE"), os.devnull)
    env |= {"TERM": os.environ.get("TERM", "dumb"), "LC_CTYPE": "C.UTF-8"}
    env["PAGER"] = "less -FSX" if shutil.which("less") else "cat"
    signal.signal(signal.SIGINT, lambda *_: None)  # Ctrl-C cancels the client's query.
    return runner.with_directory(runner.directory, **env).run_attached(*command, *arguments)


@declare.command("database host-relay", "Connect stdin and stdout to a local port", hidden=True)
@click.argument("port", type=click.IntRange(1, 65535))
def host_relay(port: int) -> None:
    """Relay one connection for `stead database tunnel`, which starts this over SSH."""
    try:
        server = socket.create_connection(("127.0.0.1", port))
    except OSError as error:
        raise UnavailableError(f"port {port}", str(error), next="stead status") from error
    with server:
        sys.stdout.buffer.write(GREETING)
        sys.stdout.buffer.flush()
        threading.Thread(target=copy_to_socket, args=(0, server), daemon=True).start()
        copy_from_socket(server, sys.stdout.buffer)
