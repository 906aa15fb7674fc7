"""The `stead sup token` commands, which manage operators' tokens for remote access."""

from __future__ import annotations

import click

from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_outcome, show_rows, standard_output
from steadlib.cli.options import json_option, root_option
from steadlib.errors import UsageError
from steadlib.limits import OPERATOR_TOKEN_MAX_S
from supervisor.base.duration import parse_duration
from supervisor.cli.rings.revocation import require_confirmation
from supervisor.client.login_name import get_login_name
from supervisor.client.sending import send
from supervisor.model.messages.access import (
    CreateOperatorToken,
    ListOperatorTokens,
    RevokeOperatorToken,
)


@declare.command(
    "sup token create", "Create a token for remote commands and the web UI", scope="ring"
)
@click.option(
    "--name",
    metavar="NAME",
    help="Name of the token's user, recorded in histories and journals [default: your login name].",
)
@click.option(
    "--role",
    type=click.Choice(["view", "operate", "administer"]),
    default="view",
    help="Role that the token grants [default: view].",
)
@click.option(
    "--expires",
    metavar="DURATION",
    default="90d",
    help="How long the token is valid, such as 12h or 30d [default: 90d].",
)
@root_option
@json_option
def create(name: str | None, role: str, expires: str, root: str | None, *, as_json: bool) -> None:
    """Create and print a token for `stead --on HOST` and the supervisors' web UI.

    The token is valid on every host of this ring and cannot be displayed again. The roles are:

    \b
    view        read everything except secrets
    operate     also start, stop, restart and update services, and change their configuration
    administer  also load and unload services, read secrets, and create tokens

    Example:

      export STEAD_SUP_TOKEN=$(stead sup token create --role operate)
    """
    for_s = parse_duration(expires)
    if for_s is None or not 1 <= for_s <= OPERATOR_TOKEN_MAX_S:
        cause = f"is not a duration from 1 second to {OPERATOR_TOKEN_MAX_S / 86_400:g} days"
        raise UsageError(
            f"--expires {expires[:40]}",
            cause,
            next="use a value such as --expires 12h or --expires 30d",
        )
    reply = send(
        root, CreateOperatorToken(name=name or get_login_name(), role=role, lifetime_s=for_s)
    )
    if as_json:
        show_json(reply)
        return
    with standard_output() as out:
        out.write(f"{reply.token}\n")
    say(
        f"token {reply.id}: {reply.name} has the {reply.role} role on all hosts of this ring until "
        f"{reply.expires}"
    )


@declare.command("sup token list", "List operator tokens and browser sessions", scope="ring")
@root_option
@json_option
def list_tokens(root: str | None, *, as_json: bool) -> None:
    """List operator tokens and browser sessions, without their secrets."""
    rows = send(root, ListOperatorTokens())
    show_rows(
        rows,
        ("id", "name", "role", "kind", "state", "expires"),
        as_json=as_json,
        empty_message="no tokens; next: stead sup token create",
    )


@declare.command("sup token revoke", "Revoke a token on all hosts", scope="ring")
@click.argument("token", metavar="ID")
@root_option
@json_option
def revoke(token: str, root: str | None, *, as_json: bool) -> None:
    """Revoke a token and all sessions created with it, on every host.

    You can pass the token itself instead of its ID.
    """
    reply = send(root, RevokeOperatorToken(id=token))
    message = f"revoked token {reply.id}"
    if reply.name:
        message += f" of {reply.name}"
    if reply.sessions:
        message += f" and {reply.sessions} sessions"
    show_outcome(reply, message, as_json=as_json)
    require_confirmation(reply.unconfirmed)
