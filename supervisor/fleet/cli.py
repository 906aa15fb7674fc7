"""The `stead svc accept-data` command."""

from __future__ import annotations

import click

from steadlib.cli import declare
from steadlib.cli.console import (
    show_outcome,
)
from steadlib.cli.options import json_option, root_option
from supervisor.client.sending import send
from supervisor.fleet.data.messages import AcceptData


@declare.command(
    "svc accept-data",
    "Start a service although its data is lost or outdated",
    scope="host",
    affects_others=True,
)
@click.argument("service")
@root_option
@json_option
def accept_data(service: str, root: str | None, *, as_json: bool) -> None:
    """Let SERVICE start with the data directory that this host has, even if that is empty.

    A service that has had data waits for this command if no reachable host and no backup has its
    current data, or if its directory has been emptied or is older than its own backups. A former
    host that returns later does not start with its own copy.

    Example:  stead --on db2 svc accept-data db
    """
    origin = send(root, AcceptData(service=service))
    show_outcome({"origin": origin}, f"the data of {service} was {origin}", as_json=as_json)
