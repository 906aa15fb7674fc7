"""The `stead ring conflicts` and `stead ring resolve` commands."""

from __future__ import annotations

from typing import Literal

import click

from steadlib.cli import declare
from steadlib.cli.console import say, show_outcome, show_rows, standard_output
from steadlib.cli.options import json_option, root_option
from steadlib.messages import to_plain
from supervisor.client.sending import send
from supervisor.model.messages.ring import ListConflicts, ResolveConflict

COLUMNS = ("id", "document", "change", "version", "host", "keys")


@declare.command("ring conflicts", "List changes that lost to a concurrent change", scope="ring")
@click.option(
    "--reveal", is_flag=True, help="Show displaced configuration values, which may be secret."
)
@root_option
@json_option
def list_conflicts(root: str | None, *, reveal: bool, as_json: bool) -> None:
    """List the changes that were accepted, but then displaced by a concurrent change.

    Each row describes the displaced change, which is not in effect.
    """
    rows = send(root, ListConflicts(reveal=reveal))
    shown = rows if as_json else [{**to_plain(row), "keys": ", ".join(row.keys)} for row in rows]
    show_rows(shown, COLUMNS, as_json=as_json, empty_message="no conflicts")
    if as_json or not rows:
        return
    with standard_output() as out:
        for row in rows:
            if row.values:
                out.write(f"\n# displaced values of conflict {row.id}\n{row.values}")
    say("next: stead ring resolve ID --keep current, or --keep displaced")


@declare.command("ring resolve", "Resolve a conflict between concurrent changes", scope="ring")
@click.argument("conflict_id", metavar="ID")
@click.option(
    "--keep",
    type=click.Choice(["current", "displaced"]),
    required=True,
    help="Keep what is in effect now, or apply the displaced change.",
)
@root_option
@json_option
def resolve(
    conflict_id: str, keep: Literal["current", "displaced"], root: str | None, *, as_json: bool
) -> None:
    """Resolve a conflict that `stead ring conflicts` lists.

    Example:  stead ring resolve 3f9c0a12 --keep displaced
    """
    row = send(root, ResolveConflict(id=conflict_id, keep=keep))
    show_outcome(row, f"kept the {keep} version of {row.document}", as_json=as_json)
