"""The `stead deployer` commands, which manage the signing keys that a project's hosts trust."""

from __future__ import annotations

import click

from stead.cli.project.engine import uses_fleet_engine
from stead.cli.project.operate import connect_hosts
from stead.cli.project.options import env_option
from stead.files import project_directory
from stead.hosts.host import map_concurrently
from stead.project.agent_protocol.operations import ForgetKeys
from steadlib.cli import declare
from steadlib.cli.console import show_outcome, show_rows
from steadlib.cli.options import json_option
from steadlib.errors import NotFoundError
from steadlib.spelling import did_you_mean
lazy from stead.cli.project import deployer_keys


@declare.command("deployer list", "List the users and CI jobs whose packages the hosts trust")
@env_option
@json_option
def list_deployers(environment: str, *, as_json: bool) -> None:
    """List the users and CI jobs whose packages the hosts accept, with their signing keys."""
    if uses_fleet_engine():
        deployer_keys.show_keys(project_directory.find_project(environment), as_json=as_json)
        return
    with connect_hosts(environment) as hosts:
        deployers = sorted((person, key) for key, person in hosts.project_record.deployers.items())
        rows = [{"person": person, "key": key} for person, key in deployers]
        show_rows(
            rows,
            ("person", "key"),
            as_json=as_json,
            empty_message=(
                f"the hosts have no deployer keys; next: {hosts.project.format_command('up')}"
            ),
        )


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
    if uses_fleet_engine():
        checkout = project_directory.find_project(environment)
        deployer_keys.remove_keys(checkout, person, as_json=as_json)
        return
    with connect_hosts(environment) as hosts:
        hosts.lock("deployer remove")
        hosts.require_all_connected("the key would remain on that host")
        deployers = hosts.project_record.deployers
        keys = [key for key, owner in deployers.items() if person in (key, owner)]
        if not keys:
            cause = f"has no key on the hosts{did_you_mean(person, deployers.values())}"
            raise NotFoundError(person, cause, next=hosts.project.format_command("deployer list"))
        map_concurrently(hosts.configured, lambda host: host.call(ForgetKeys(keys)))
        hosts.update_record(
            deployers={key: owner for key, owner in deployers.items() if key not in keys}
        )
        text = (
            f"the hosts no longer accept packages signed with {', '.join(keys)}; next: "
            "revoke the user's SSH access to the hosts"
        )
        show_outcome({"removed": keys}, text, as_json=as_json)
