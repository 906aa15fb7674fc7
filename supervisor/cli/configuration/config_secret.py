"""The `stead config apply --secret` and `stead config secret-readers` commands.

Secret values are encrypted before they leave this process.
"""

from __future__ import annotations

from getpass import getpass

import click

from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_rows, standard_input, warn
from steadlib.cli.file_arguments import read_argument_bytes
from steadlib.cli.options import json_option, root_option
from steadlib.errors import UsageError
from steadlib.limits import SECRET_MAX
from steadlib.text import decode_secret_input
from supervisor.cli.rules_file import read_rules_file
from supervisor.client.sending import send
from supervisor.model.messages.config import ChangeSecretReaders


def read_secret(
    source: str | None, *, suggested_command: str = "stead config apply --secret GROUP KEY < FILE"
) -> str:
    """Read and decode a secret from a file or standard input.

    Input from a terminal is not echoed. The error for an empty value shows `suggested_command`.
    """
    source = source or "-"
    on_terminal = source == "-" and standard_input().isatty()
    data = (
        getpass("value (input is hidden): ").encode()
        if on_terminal
        else read_argument_bytes(source, limit=SECRET_MAX)
    )
    if not data.strip(b"\r\n"):
        raise UsageError("secret", "is empty", next=suggested_command)
    return decode_secret_input(data, "secret")


@declare.command(
    "config secret-readers",
    "Show or change which hosts can read the secrets of a group",
    scope="ring",
)
@click.argument("group")
@root_option
@click.option(
    "--add",
    multiple=True,
    metavar="HOST",
    help="Let this host read all secrets of the group; may be repeated.",
)
@click.option(
    "--remove",
    multiple=True,
    metavar="HOST",
    help="Re-encrypt the secrets without this host; may be repeated.",
)
@click.option(
    "--forget",
    multiple=True,
    metavar="KEY",
    help="Remove this secret from the ring; may be repeated.",
)
@click.option(
    "--rules",
    type=click.Path(exists=True, dir_okay=False),
    help="File with rules that grant access to hosts by their verified AWS role.",
)
@json_option
def secret_readers(
    group: str,
    root: str | None,
    add: tuple[str, ...],
    remove: tuple[str, ...],
    forget: tuple[str, ...],
    rules: str | None,
    as_json: bool,
) -> None:
    """Show or change which hosts can read a group's secrets.

    To make a change, run this command on a host that can already read the secrets. HOST is a name
    or ID from `stead ring members`. A removed host still knows the current values, so the command
    lists the secrets that you should rotate.

    Example:  stead config secret-readers web.default --add web-3
    """
    rules_text = read_rules_file(rules) if rules is not None else None
    result = send(
        root,
        ChangeSecretReaders(
            group=group,
            add=list(add),
            remove=list(remove),
            keys_to_delete=list(forget),
            rules=rules_text,
            with_restricted=True,
        ),
    )
    if as_json:
        show_json(result)
        return
    rows = [{"key": row.key, "by": row.by, "hosts": ", ".join(row.hosts)} for row in result.rows]
    show_rows(
        rows,
        ("key", "hosts", "by"),
        as_json=False,
        empty_message=f"the ring stores no secrets for {result.group}",
    )
    if result.rules:
        say(
            f"these rules grant access to hosts by their verified AWS role:\n{result.rules.strip()}"
        )
    for key in result.keys_to_rotate:
        warn(
            f"a removed host had access to {key}: rotate the secret, then run stead config apply "
            f"--secret {result.group} {key} --revoke-old"
        )
