"""The `stead channel` commands, which inspect and change the channels in a depot.

A channel, such as stable, is a named set of the releases (package builds) of one origin
(publisher).

A command's extra keyword arguments are the options that select the depot, `--url` and `--auth`.
"""

from __future__ import annotations

from typing import Any

import click
from msgspec.structs import replace

from depot.client import lifecycle
from depot.client.advice import apply_or_approve
from depot.client.api import Depot
from depot.client.command_options import (
    apply_change,
    create_depot_client,
    depot_options,
    run_with_depot,
)
from depot.messages import RevertResult
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_rows, warn
from steadlib.cli.options import json_option

DEFAULT_HISTORY_LIMIT = 20
DEFAULT_APPROVALS_LIMIT = 100
MAX_LISTED_IDENTS = 3  # The maximum number of releases that a table lists for each change.

_origin_argument = click.argument("origin", metavar="ORIGIN")


@declare.command("channel list", "List the channels of an origin")
@_origin_argument
@depot_options
@json_option
def list_channels(origin: str, *, as_json: bool, **at: Any) -> None:
    """List the channels of ORIGIN.

    To see the releases in them, run `stead pkg search ORIGIN --releases`.
    """
    names = run_with_depot(
        create_depot_client(**at), lambda depot: lifecycle.channel_names(depot, origin)
    )
    show_rows([{"name": name} for name in names], ("name",), as_json=as_json, empty_message="")


@declare.command(
    "channel delete", "Delete a channel without deleting its releases", affects_others=True
)
@_origin_argument
@click.argument("channel")
@depot_options
@json_option
def delete(origin: str, channel: str, *, as_json: bool, **at: Any) -> None:
    """Delete CHANNEL from ORIGIN without asking for confirmation.

    The channel's releases stay in the depot, and hosts that follow the channel keep running their
    current release. To recreate the channel, run `stead channel promote ORIGIN SOURCE CHANNEL`.
    """
    message = f"deleted channel {channel} of {origin}; its releases are still in the depot"
    apply_change(
        lambda depot: lifecycle.delete_channel(depot, origin, channel),
        message,
        {"origin": origin, "channel": channel},
        at,
        as_json=as_json,
    )


@declare.command(
    "channel promote", "Promote all packages in a channel to another channel", affects_others=True
)
@_origin_argument
@click.argument("source")
@click.argument("channel")
@depot_options
@json_option
def promote_all(origin: str, source: str, channel: str, *, as_json: bool, **at: Any) -> None:
    """Promote all packages in the channel SOURCE to CHANNEL in one step.

    CHANNEL is created if it does not exist.
    """

    async def run_requests(depot: Depot) -> str:
        """Return a description of the outstanding approvals, or "" if the promotion took effect."""
        pending = await apply_or_approve(lifecycle.promote_all(depot, origin, source, channel))
        if not pending:
            await _warn_if_signed(depot, origin, channel)
        return pending

    pending_reason = run_with_depot(create_depot_client(**at), run_requests)
    if as_json:
        show_json(
            {
                "origin": origin,
                "source": source,
                "channel": channel,
                "in_channel": not pending_reason,
            }
        )
    elif pending_reason:
        say(f"{source}: {pending_reason} (stead channel promote {origin} {source} {channel})")
    else:
        say(
            f"promoted all packages in {source} to {channel}; to undo: "
            f"stead channel revert {origin} {channel}"
        )


async def _warn_if_signed(depot: Depot, origin: str, channel: str) -> None:
    """If the channel is signed, warn that hosts ignore the change until it is re-signed."""
    if await depot.channel_state(origin, channel) is not None:
        advice = (
            f"on a machine with the origin's secret key, run: stead origin sign {origin} {channel}"
        )
        warn(
            f"channel {channel} is signed, so hosts ignore this change until the channel is "
            f"re-signed; {advice}"
        )


@declare.command("channel approvals", "List releases that are waiting for approval")
@_origin_argument
@click.argument("channel", required=False)
@click.option(
    "-l",
    "--limit",
    type=click.IntRange(min=1),
    default=DEFAULT_APPROVALS_LIMIT,
    show_default=True,
    help="Maximum number of releases.",
)
@depot_options
@json_option
def approvals(origin: str, channel: str | None, limit: int, *, as_json: bool, **at: Any) -> None:
    """List the releases of ORIGIN whose promotion is waiting for approvals or tests.

    If CHANNEL is given, only promotions to that channel are listed. Approve a release with `stead
    pkg promote IDENT CHANNEL`, or reject it with `stead pkg demote IDENT CHANNEL`.
    """
    rows = run_with_depot(
        create_depot_client(**at),
        lambda depot: lifecycle.approvals(depot, origin, channel, limit=limit),
    )
    if not as_json:
        # `missing` describes the approvals or tests that a release still needs.
        rows = [
            replace(row, missing=row.missing or "nothing; promote the release again")
            for row in rows
        ]
    show_rows(
        rows,
        ("package", "channel", "missing", "target"),
        as_json=as_json,
        empty_message=f"no releases of {origin} are waiting for approval",
    )
    if any(row.yanked for row in rows):
        say("to approve restoring a yanked release, run `stead pkg yank IDENT --undo`")


@declare.command("channel history", "Show the history of a channel", synonyms="log changes")
@_origin_argument
@click.argument("channel")
@click.option(
    "-l",
    "--limit",
    type=click.IntRange(min=1),
    default=DEFAULT_HISTORY_LIMIT,
    show_default=True,
    help="Maximum number of changes.",
)
@depot_options
@json_option
def history(origin: str, channel: str, limit: int, *, as_json: bool, **at: Any) -> None:
    """Show the history of a channel, newest change first.

    Each entry lists the releases that were added or removed and the account that made the change.
    """
    rows = run_with_depot(
        create_depot_client(**at),
        lambda depot: lifecycle.history(depot, origin, channel, limit=limit),
    )
    if not as_json:
        rows = [
            replace(
                row, added=_abbreviate_idents(row.added), removed=_abbreviate_idents(row.removed)
            )
            for row in rows
        ]
    columns = ("number", "created_at", "account", "added", "removed")
    show_rows(
        rows,
        columns,
        as_json=as_json,
        empty_message=f"channel {channel} of {origin} has not changed",
    )


def _abbreviate_idents(idents: list[str]) -> list[str]:
    listed = idents[:MAX_LISTED_IDENTS]
    if len(idents) > MAX_LISTED_IDENTS:
        listed.append(f"{len(idents) - MAX_LISTED_IDENTS} more")
    return listed


@declare.command(
    "channel revert",
    "Restore an earlier state of a channel",
    affects_others=True,
    synonyms="undo rollback",
)
@_origin_argument
@click.argument("channel")
@click.option(
    "--to",
    type=click.IntRange(min=0),
    metavar="NUMBER",
    help="Undo all changes after change NUMBER (see `stead channel history`).",
)
@depot_options
@json_option
def revert(origin: str, channel: str, to: int | None, *, as_json: bool, **at: Any) -> None:
    """Undo the last change to a channel, such as a promotion.

    Running the command a second time reapplies the change.
    """

    async def run_requests(depot: Depot) -> RevertResult:
        reverted = await lifecycle.revert(depot, origin, channel, to)
        await _warn_if_signed(depot, origin, channel)
        return reverted

    result = run_with_depot(create_depot_client(**at), run_requests)
    if result.deleted:
        warn(
            f"deleted releases cannot be restored: {', '.join(_abbreviate_idents(result.deleted))}"
        )
    if result.left_out:
        warn(
            "the reverted change did not cover all targets, so these are unchanged: "
            f"{', '.join(_abbreviate_idents(result.left_out))}; to change a whole release, use "
            "`stead pkg demote` or `stead pkg promote`"
        )
    if result.waiting:
        warn(
            "to restore these releases, another account must also promote them or run the same "
            f"revert: {', '.join(_abbreviate_idents(result.waiting))}"
        )
    if as_json:
        show_json(result)
    else:
        parts = [
            f"{word} {', '.join(_abbreviate_idents(idents))}"
            for word, idents in (("added", result.added), ("removed", result.removed))
            if idents
        ]
        say(f"channel {channel} of {origin}: {'; '.join(parts) or 'nothing to change'}")


@declare.command(
    "channel protect", "Require approvals and passing tests for a channel", affects_others=True
)
@_origin_argument
@click.argument("channel")
@click.option(
    "--approvals",
    type=click.IntRange(1, 10),
    default=2,
    show_default=True,
    help="Number of accounts that must promote a release.",
)
@click.option(
    "--tested", is_flag=True, help="Also require passing tests in the release's attestations."
)
@click.option("--off", is_flag=True, help="Remove the channel's protection.")
@depot_options
@json_option
def protect(
    origin: str, channel: str, approvals: int, *, tested: bool, off: bool, as_json: bool, **at: Any
) -> None:
    """Require several accounts to promote a release before it enters CHANNEL.

    With --tested, the release must also have passed its tests.
    """
    required_approvals = 1 if off else approvals
    requires_tests = tested and not off
    run_with_depot(
        create_depot_client(**at),
        lambda depot: lifecycle.protect(
            depot, origin, channel, approvals=required_approvals, tested=requires_tests
        ),
    )
    if as_json:
        show_json(
            {
                "origin": origin,
                "channel": channel,
                "approvals": required_approvals,
                "tested": requires_tests,
            }
        )
    else:
        requirements = []
        if required_approvals > 1:
            requirements.append(f"{required_approvals} approvals")
        if requires_tests:
            requirements.append("passing tests")
        say(
            f"channel {channel} of {origin}: a release needs "
            f"{' and '.join(requirements) or 'no approvals or tests'}"
        )
