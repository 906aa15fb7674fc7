"""The `stead deployer` commands for a fleet.

A *deployer* is a user or a CI job whose key has signed a build that the fleet has recorded. The
hosts trust that key for as long as the record stays.
"""

from __future__ import annotations

import sys
from contextlib import redirect_stdout

import click

from stead.apply.confirmation import has_terminal
from stead.apply.deployers import build_removal_options, show_keys, show_removal
from stead.apply.ring import Ring
from stead.cli.fleet.applying import apply_anywhere
from stead.cli.fleet.routing import fetch_fleet_state
from stead.files.destination import select_fleet
from stead.files.env_option import selector_option
from stead.hosts.options import yes_option
from stead.plan.build_records import list_deployer_keys
from steadlib.cli import declare
from steadlib.cli.options import json_option, root_option
from supervisor.fleet.messages import GetFleet


@declare.command(
    "fleet deployer list", "List the users and CI jobs whose packages a fleet trusts", scope="ring"
)
@root_option
@json_option
def list_deployers(root: str | None, *, as_json: bool) -> None:
    """List the keys that the hosts trust. Those of origin_keys have no person.

    Beside fleet.toml, you can also run this command as `stead deployer list`.
    """
    declaration = Ring.choose(root).send(GetFleet()).declaration
    show_keys(declaration, "the file trusts no keys", as_json=as_json)


@declare.command(
    "fleet deployer remove", "Stop trusting a user's signing keys", affects_others=True
)
@click.argument("person", metavar="USER|KEY")
@selector_option
@yes_option
@json_option
def remove(person: str, selector: str, *, yes: bool, as_json: bool) -> None:
    """Apply the file with the running releases, and forget a user's keys and earlier builds.

    Anyone who can log in to the hosts can deploy with a new key, so revoke the user's SSH access as
    well. Beside fleet.toml, you can also run this command as `stead deployer remove`.

    Example:  stead deployer remove ann@example.org
    """
    fleet = select_fleet(selector)
    declaration = fetch_fleet_state(fleet).declaration
    keys = list_deployer_keys(declaration, person)
    can_prompt = has_terminal() and not as_json
    options = build_removal_options(fleet, declaration, keys, yes=yes, can_prompt=can_prompt)
    with redirect_stdout(sys.stderr):  # The command prints only its own result.
        apply_anywhere(fleet, options)
    show_removal(keys, as_json=as_json)
