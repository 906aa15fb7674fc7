"""The `stead fleet status` command."""

from __future__ import annotations

import click

from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_rows
from steadlib.cli.options import json_option, root_option
from steadlib.errors import EXIT_DIFFERS, NotFoundError
from steadlib.listing import summarize_names
from steadlib.messages import to_plain
from supervisor.base import clock
from supervisor.cli.options import send
from supervisor.features.fleet.messages import FleetRevision, GetFleetStatus

COLUMNS = ("group", "declared", "running", "healthy", "release", "leader", "drift")
HISTORY_COLUMNS = ("revision", "at", "by", "commit", "summary")


def build_history_row(revision: FleetRevision, *, as_json: bool) -> dict[str, object]:
    row: dict[str, object] = {**to_plain(revision), "at": clock.format_timestamp(revision.at)}
    del row["checkout"]
    checkout = revision.checkout
    if checkout is None:
        return {**row, "commit": None, "dirty": False}
    commit = checkout.commit if as_json else str(checkout)
    return {**row, "commit": commit, "dirty": checkout.dirty}


@declare.command(
    "fleet status",
    "Compare the service groups with the fleet file",
    scope="ring",
    synonyms="list ls show drift",
)
@click.option(
    "--check",
    is_flag=True,
    help="Exit with 12 if there is drift or a declared host is not healthy.",
)
@click.option("--history", is_flag=True, help="List the latest revisions of the file instead.")
@root_option
@json_option
def status(root: str | None, *, check: bool, history: bool, as_json: bool) -> int:
    """Show each group's declared, running and healthy hosts, its release, leader and drift.

    The comparison is with the file that was last applied. To compare with your copy of the file,
    run `stead apply fleet.toml --dry-run`.

    Example:  stead fleet status --check
    """
    reply = send(root, GetFleetStatus())
    if not reply.history:
        raise NotFoundError("this ring", "has no fleet file", next="stead apply fleet.toml")
    if history:
        rows = [build_history_row(revision, as_json=as_json) for revision in reply.history]
        show_rows(rows, HISTORY_COLUMNS, as_json=as_json, empty_message="")
    elif as_json:
        show_json(reply)
    else:
        latest = max(reply.history, key=lambda row: row.revision)
        say(f"revision {latest.revision} by {latest.by} at {clock.format_timestamp(latest.at)}")
        rows = [
            {**to_plain(row), "release": ", ".join(row.releases), "drift": "; ".join(row.drift)}
            for row in reply.groups
        ]
        show_rows(rows, COLUMNS, as_json=False, empty_message="the file declares no services")
        for group in reply.groups:
            if group.held_back:
                say(f"{group.group}: {group.held_back}")
        for line in reply.drift:
            say(line)
        if reply.undeclared:
            say(f"running, but not in the file: {summarize_names(reply.undeclared)}")
    matches = not reply.drift and all(row.matches for row in reply.groups)
    return EXIT_DIFFERS if check and not matches else 0
