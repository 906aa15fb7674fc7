"""The `stead ring expel` command."""

from __future__ import annotations

import sys
from collections.abc import Sequence

import click

from hart.config.secret_generation import generate_secret
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_rows, warn
from steadlib.cli.invocation import get_remote_host
from steadlib.cli.options import json_option, root_option
from steadlib.cli.questions import confirm
from steadlib.errors import UnavailableError, UsageError
from steadlib.listing import summarize_names
from supervisor.certificates.messages import RenewCertificates
from supervisor.cli.backing_services.passwords import store_secret
from supervisor.cli.rings.ring_key import wait_option
from supervisor.client.sending import choose_client, send
from supervisor.features.expulsion.messages import ExpelMember, ExposedSecret

NAMES_SHOWN = 20


@declare.command(
    "ring expel", "Lock a host out of the ring", scope="ring", synonyms="ban evict exclude"
)
@click.argument("member", metavar="HOST")
@click.option(
    "--keep-tokens",
    is_flag=True,
    help="Keep the operator tokens, join tokens and join rules. Not for a compromised host.",
)
@click.option(
    "--rotate/--no-rotate",
    default=None,
    help="Replace the generated passwords and certificates that HOST could read [default: ask].",
)
@root_option
@wait_option
@json_option
def expel(
    member: str,
    root: str | None,
    wait_s: float | None,
    *,
    keep_tokens: bool,
    rotate: bool | None,
    as_json: bool,
) -> None:
    """Replace the ring key with one that HOST cannot obtain, and list the secrets that it knows.

    The other members fetch the new key by themselves, also if they are offline now. All operator
    tokens, join tokens and join rules are revoked, because HOST may have created them.

    Example:  stead ring expel web3 --rotate
    """
    uses_token = bool(get_remote_host()) and not choose_client(root).has_logins
    loses_own_token = uses_token and not keep_tokens
    if rotate and loses_own_token:
        raise UsageError(
            "--rotate",
            "cannot be used with --on, because the expulsion revokes your token",
            next="run the command on a member without --on",
        )
    reply = send(root, ExpelMember(member=member, keeps_tokens=keep_tokens, wait_s=wait_s))
    members = summarize_names(reply.members, limit=NAMES_SHOWN)
    say(f"expelled {reply.name}; the new key is on {members}")
    if reply.absent:
        say(
            f"can fetch the key after returning: {summarize_names(reply.absent, limit=NAMES_SHOWN)}"
        )
    if as_json:
        show_json(reply)
    elif reply.secrets:
        warn(f"{reply.name} could read these secrets; change them if it may be compromised")
        show_rows(reply.secrets, ("group", "key", "next"), as_json=False, empty_message="")
    generated = [secret for secret in reply.secrets if secret.password_copies or secret.domain]
    if generated and rotate is None and sys.stdin.isatty() and not loses_own_token:
        rotate = confirm(
            "Replace the generated passwords and certificates, and restart their users?"
        )
    if rotate:
        rotate_secrets(root, generated)
        if others := [
            f"{item.group}:{item.key}" for item in reply.secrets if item not in generated
        ]:
            warn(f"these secrets have not been replaced: {summarize_names(others)}")
    if reply.waiting_for:
        raise UnavailableError(
            summarize_names(reply.waiting_for, limit=NAMES_SHOWN),
            f"did not confirm the new key, and may still trust {reply.name}",
            next="stead ring key list",
        )


def rotate_secrets(root: str | None, secrets: Sequence[ExposedSecret]) -> None:
    for copies in dict.fromkeys(tuple(secret.password_copies) for secret in secrets):
        store_secret(root, copies, generate_secret())
    for secret in secrets:
        if secret.domain:
            send(root, RenewCertificates(group=secret.group, names=[secret.domain]))
            say(f"renewed the certificate for {secret.domain}")
