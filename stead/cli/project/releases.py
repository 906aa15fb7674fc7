"""The `stead releases` and `stead rollback` commands, which show and revert a project's changes."""

from __future__ import annotations

import click

from stead.cli.project.options import env_option
from stead.cli.project.release_history import run_releases, run_rollback
from steadlib.cli import declare
from steadlib.cli.options import json_option


@declare.command(
    "releases", "List the deployments and changes of this project", section=declare.Section.DEPLOY
)
@env_option
@json_option
def releases(environment: str, *, as_json: bool) -> None:
    """List the project's last 20 states, starting with the current one.

    Each deployment and each change of the variables or hosts adds a state. Pass its number to
    `stead rollback` to return to it. Failed deployments are listed without a number.

    Example:  stead releases
    """
    run_releases(environment, as_json=as_json)


@declare.command(
    "rollback",
    "Roll back this project's last deployment or configuration change",
    section=declare.Section.DEPLOY,
    affects_others=True,
)
@click.argument("number", type=click.IntRange(min=1), required=False)
@env_option
@json_option
def rollback(number: int | None, environment: str, *, as_json: bool) -> None:
    """Return to the code and variables that `stead releases` lists as NUMBER.

    Without NUMBER, roll back the last deployment or `stead set`, even if it is still rolling out.
    The hosts and the data are not changed.

    \b
    Examples:
      stead rollback
      stead rollback 12
    """
    run_rollback(environment, number, as_json=as_json)
