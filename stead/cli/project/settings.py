"""The `stead set` command, which manages a project's variables and secrets.

They are stored in the application's configuration. The variable NAME has the key `env.NAME`.
"""

from __future__ import annotations

import click

from stead.cli.project.options import env_option
from stead.hosts.options import yes_option
from steadlib.cli import declare
from steadlib.cli.options import json_option
lazy from stead.cli.project.setting_variables import SetArguments, run_set


@declare.command(
    "set",
    "Show or change the variables and secrets of this project",
    section=declare.Section.DEPLOY,
    affects_others=True,
    synonyms="env secret secrets",
)
@click.argument("assignments", nargs=-1, metavar="[KEY=VALUE | KEY]...")
@click.option(
    "--from",
    "file",
    metavar="FILE|-",
    help="Read KEY=VALUE lines from a .env file. All values are stored as secrets.",
)
@click.option(
    "--generate", is_flag=True, help="Generate a random value for each KEY that has no value."
)
@click.option(
    "--unset", multiple=True, metavar="KEY", help="Remove a variable or secret. Can be repeated."
)
@env_option
@yes_option
@json_option
def set_values(
    assignments: tuple[str, ...],
    file: str | None,
    unset: tuple[str, ...],
    environment: str,
    *,
    generate: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Change the application's variables and roll out the change.

    Without arguments, show the current variables. Before the first `stead up`, setting a variable
    installs Stead on the hosts in stead.toml.

    A KEY without a value is a secret. The command prompts for the value or reads it from standard
    input, and stores it encrypted.

    \b
    Examples:
      stead set MAIL_FROM=shop@example.org
      stead set STRIPE_KEY
      stead set --from .env.production
    """
    arguments = SetArguments(assignments, file, unset, generate=generate, yes=yes)
    run_set(environment, arguments, as_json=as_json)
