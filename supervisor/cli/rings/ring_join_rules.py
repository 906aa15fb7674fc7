"""The `stead ring join-rules apply` and `show` commands.

Join rules determine which EC2 instances may obtain the ring key by proving their AWS identity.
"""

from __future__ import annotations

import click

from steadlib.cli import declare
from steadlib.cli.console import say, show_json, standard_output
from steadlib.cli.options import json_option, root_option
from supervisor.cli.rules_file import read_rules_file
from supervisor.client.sending import send
from supervisor.model.messages.access import ApplyJoinRules, GetJoinRules


@declare.command(
    "ring join-rules apply", "Set which EC2 instances can join by their AWS identity", scope="ring"
)
@click.argument("file", type=click.Path(exists=True, dir_okay=False))
@root_option
@json_option
def apply(file: str, root: str | None, *, as_json: bool) -> None:
    """Validate the join rules in FILE and distribute them to all members.

    The new rules replace any existing rules.

    \b
    Example of a rule:
      [[host]]
      account = "123456789012"
      role = "stead-host"
      tags = { ring = "prod" }
    """
    reply = send(root, ApplyJoinRules(text=read_rules_file(file), file=file))
    if as_json:
        show_json(reply)
        return
    if not reply.rules:
        say(f"ring {reply.ring} has no join rules, so no host can join with an AWS identity")
        return
    noun = "rule" if reply.rules == 1 else "rules"
    say(f"ring {reply.ring} has {reply.rules} join {noun}")
    say(
        f"on new hosts: stead sup run --ring {reply.ring} --ring-fingerprint {reply.fingerprint} "
        "--join-with aws-sts"
    )


@declare.command(
    "ring join-rules show", "Show the join rules and the ring's fingerprint", scope="ring"
)
@root_option
@json_option
def show(root: str | None, *, as_json: bool) -> None:
    """Print the join rules and the fingerprint that new hosts use to verify the ring.

    The rules are printed exactly as they were applied.

    Example:  stead ring join-rules show > rules.toml
    """
    reply = send(root, GetJoinRules())
    if as_json:
        show_json(reply)
        return
    if reply.fingerprint:
        say(f"ring {reply.ring} has the fingerprint {reply.fingerprint}")
    if not reply.text:
        say("no join rules")
    with standard_output() as out:
        out.write(reply.text)
