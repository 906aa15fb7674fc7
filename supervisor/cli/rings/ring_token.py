"""The `stead ring token` commands. A new host uses a join token to obtain the ring key."""

from __future__ import annotations

import click

from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_outcome, show_rows, standard_output
from steadlib.cli.options import json_option, root_option
from steadlib.errors import UsageError
from steadlib.limits import JOIN_TOKEN_MAX_S
from supervisor.base.duration import parse_duration
from supervisor.cli.rings.revocation import require_confirmation
from supervisor.client.sending import send
from supervisor.model.messages.access import CreateJoinToken, ListJoinTokens, RevokeJoinTokens
from supervisor.ring.admission.core.tokens import JoinToken


@declare.command("ring token create", "Create a join token for a new host", scope="ring")
@click.option(
    "--for",
    "valid",
    metavar="DURATION",
    default="1h",
    help="How long the token is valid, such as 10m or 7d [default: 1h].",
)
@click.option(
    "--uses",
    type=click.IntRange(min=1),
    default=1,
    help="Number of hosts that can join with the token [default: 1].",
)
@click.option("--note", help="Note to show in `stead ring token list`.")
@root_option
@json_option
def create(valid: str, uses: int, note: str | None, root: str | None, *, as_json: bool) -> None:
    """Create and print a token that lets a new host obtain the ring key.

    Keep the token secret. It cannot be displayed again.

    \b
    Example:
      stead ring token create | ssh HOST 'umask 077; cat > /run/token'
      ssh HOST stead sup run --join-with token:/run/token --peer THIS-HOST
    """
    for_s = parse_duration(valid)
    if for_s is None or not 1 <= for_s <= JOIN_TOKEN_MAX_S:
        cause = f"is not a duration from 1 second to {JOIN_TOKEN_MAX_S / 86_400:g} days"
        raise UsageError(
            f"--for {valid[:40]}", cause, next="use a value such as --for 30m or --for 7d"
        )
    reply = send(root, CreateJoinToken(lifetime_s=for_s, uses=uses, note=note or ""))
    if as_json:
        show_json(reply)
        return
    with standard_output() as out:
        out.write(f"{reply.token}\n")
    hosts = "one host" if uses == 1 else f"{uses} hosts"
    say(f"token {reply.id}: {hosts} can join ring {reply.ring} until {reply.expires}")


@declare.command("ring token list", "List join tokens and the ring's fingerprint", scope="ring")
@root_option
@json_option
def list_tokens(root: str | None, *, as_json: bool) -> None:
    """List the join tokens and the fingerprint that new hosts use to verify the ring.

    The secret part of a token is not shown.

    Example:  stead ring token list
    """
    reply = send(root, ListJoinTokens())
    if as_json:
        show_json(reply)
        return
    if reply.fingerprint:
        say(f"ring {reply.ring} has the fingerprint {reply.fingerprint}")
    show_rows(
        reply.rows,
        ("id", "state", "uses", "used", "expires", "note"),
        as_json=False,
        empty_message="no join tokens",
    )


@declare.command("ring token revoke", "Revoke join tokens", scope="ring")
@click.argument("token", metavar="ID", required=False)
@click.option(
    "--all",
    "every",
    is_flag=True,
    help="Revoke all tokens. This also changes the ring's fingerprint.",
)
@root_option
@json_option
def revoke(token: str | None, root: str | None, *, every: bool, as_json: bool) -> None:
    """Revoke a join token.

    Hosts that have already joined with the token stay in the ring. You can pass the token itself
    instead of its ID.

    Example:  stead ring token revoke 3f9c0a12
    """
    if every == bool(token):
        raise UsageError(
            "stead ring token revoke",
            "needs either the ID of a token or --all",
            next="stead ring token list",
        )
    # Extract the ID, so that the token's secret never appears in a request or a message.
    if token and token.startswith("stead-join."):
        token = JoinToken.parse(token, thing="ID").signing_key.id.hex()
    reply = send(root, RevokeJoinTokens(id=token, all=every))
    show_outcome(
        reply,
        f"revoked {', '.join(reply.revoked)}" if reply.revoked else "no tokens to revoke",
        as_json=as_json,
    )
    require_confirmation(reply.unconfirmed)
