"""The `stead ring join` command, which connects this supervisor to a ring.

With --explain, the command lists the hosts that the discovery sources, such as DNS or EC2, find.
"""

from __future__ import annotations

import asyncio
import os

import click

from steadlib.cli import declare
from steadlib.cli.console import show_json, show_rows, warn
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import seconds_option
from steadlib.errors import UnavailableError, UsageError
from steadlib.messages import to_plain
from supervisor.client.sending import send
from supervisor.model.messages.ring import ExplainDiscovery, JoinRing, SourceCandidates
from supervisor.ring.explain import explain_sources

COLUMNS = ("source", "candidate", "address", "accepted", "because")


@declare.command(
    "ring join", "Join a ring through existing members", scope="host", synonyms="connect"
)
@click.argument("addresses", nargs=-1, metavar="ADDRESS…")
@click.option(
    "--explain",
    is_flag=True,
    help="Instead of joining, list the discovered hosts and why each is accepted or skipped.",
)
@root_option
@seconds_option("--wait", "wait_s", "Wait up to SECONDS for a member to respond [default: 10].")
@json_option
def ring_join(
    addresses: tuple[str, ...],
    root: str | None,
    wait_s: float | None,
    *,
    explain: bool,
    as_json: bool,
) -> int:
    """Join a ring through the members at the given addresses (HOST or HOST:PORT).

    The command waits until one of the members responds. You can also use it to rejoin a ring that
    this host has left.

    With --explain, ADDRESS can also be a discovery source as accepted by `stead sup run --join`,
    such as ec2:tag:ring=prod. If you omit ADDRESS, --explain lists the sources of the running
    supervisor.
    """
    if explain:
        if addresses:
            sources = asyncio.run(explain_sources(addresses, os.environ))
        else:
            sources = send(root, ExplainDiscovery()).sources
        return show_candidates(sources, as_json=as_json)
    if not addresses:
        raise UsageError(
            "stead ring join",
            "needs the address of a member",
            next="stead ring join HOST; or stead ring join --explain",
        )

    reply = send(root, JoinRing(addresses=list(addresses), wait_s=wait_s))
    if as_json:
        show_json(reply)
    return 0


def show_candidates(sources: list[SourceCandidates], *, as_json: bool) -> int:
    """Print the discovered hosts, and return exit code 7 if any source failed."""
    rows = [
        {
            "source": source.source.removeprefix("--join "),
            **to_plain(row),
            "accepted": "yes" if row.accepted else "no",
        }
        for source in sources
        for row in source.candidates
    ]
    if as_json:
        show_json(sources)
    else:
        empty = (
            "discovery has found no hosts"
            if sources
            else "no discovery source is configured; use stead sup run with --join or --peer"
        )
        show_rows(rows, COLUMNS, as_json=False, empty_message=empty)
        for source in sources:
            if source.error:
                warn(f"{source.source}: {source.error}")
    return UnavailableError.exit_code if any(source.error for source in sources) else 0
