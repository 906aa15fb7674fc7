"""The `stead deployer` commands, which manage the signing keys that a project's hosts trust."""

from __future__ import annotations

import click

from stead.cli.project.options import env_option
from stead.files import project_directory
from steadlib.cli import declare
from steadlib.cli.options import json_option
lazy from stead.cli.project import deployer_keys


@declare.command("deployer list", "List the users and CI jobs whose packages the hosts trust")
@env_option
@json_option
def list_deployers(environment: str, *, as_json: bool) -> None:
    """List the users and CI jobs whose packages the hosts accept, with their signing keys."""
    deployer_keys.show_keys(project_directory.find_project(environment), as_json=as_json)


@declare.command(
    "deployer remove", "Remove a user's signing keys from the hosts", affects_others=True
)
@click.argument("person", metavar="USER|KEY")
@env_option
@json_option
def remove(person: str, environment: str, *, as_json: bool) -> None:
    """Remove a user's signing keys from all hosts. Installed releases are not affected.

    Anyone who can log in to the hosts can deploy with a new key, so revoke the user's SSH access as
    well.

    Example:  stead deployer remove ann@example.org
    """
    checkout = project_directory.find_project(environment)
    deployer_keys.remove_keys(checkout, person, as_json=as_json)
