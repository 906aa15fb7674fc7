"""The `stead maintenance` and `stead password` commands, which control access to a site."""

from __future__ import annotations

import hashlib
import secrets
from typing import Final

import click

from stead.project import site_rules
from stead.project.cli.operate import connect_hosts
from stead.project.cli.options import env_option
from stead.project.health import inside
from stead.project.hosts import Hosts
from stead.project.steps import web
from stead.project_location import PROJECT_FILE
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_lines, show_outcome
from steadlib.cli.options import json_option
from steadlib.errors import ConflictError
from supervisor.model.reverse_proxy import MAINTENANCE_KEY

DEFAULT_MESSAGE: Final = "This site will be back shortly."
PASSWORD_BYTES: Final = 15  # A password of this length cannot be guessed, even from its hash.


@declare.command(
    "maintenance",
    "Show a maintenance page instead of this project's site",
    section=declare.Section.DEPLOY,
    affects_others=True,
)
@click.argument("state", type=click.Choice(["on", "off"]))
@click.option("--message", metavar="TEXT", help="Text for the maintenance page.")
@env_option
@json_option
def maintenance(state: str, message: str | None, environment: str, *, as_json: bool) -> None:
    """Turn the maintenance page on or off.

    While it is on, the reverse proxy responds to all requests with the page and status 503. The
    application and its workers keep running.

    Example:  stead maintenance on --message "Back at 10:00 UTC."
    """
    is_on = state == "on"
    with connect_hosts(environment) as hosts:
        text = (message or DEFAULT_MESSAGE) if is_on else ""
        lock_and_change_rule(hosts, "maintenance", MAINTENANCE_KEY, text)
        outcome = f"the maintenance page of {hosts.project.service} is {state}"
        show_outcome({"maintenance": is_on}, outcome, as_json=as_json)


@declare.command(
    "password",
    "Generate the password that protects this project's site",
    section=declare.Section.DEPLOY,
    affects_others=True,
)
@env_option
@json_option
def password(environment: str, *, as_json: bool) -> None:
    """Generate and print a new password for a site that has `password = true` in stead.toml.

    The previous password stops working. Visitors can enter any user name.

    Example:  stead password --env staging
    """
    with connect_hosts(environment) as hosts:
        project = hosts.project
        if not project.requires_password:
            raise ConflictError(
                project.service,
                "is not protected by a password",
                next=f"set password = true in {PROJECT_FILE}, and run this command again",
            )
        new_password = secrets.token_urlsafe(PASSWORD_BYTES)
        digest = hashlib.sha256(new_password.encode()).hexdigest()
        lock_and_change_rule(hosts, "password", site_rules.PASSWORD_KEY, digest)
        say("the hosts store only a hash of this password, so save it now")
        if as_json:
            show_json({"password": new_password})
        else:
            show_lines([new_password])


def lock_and_change_rule(hosts: Hosts, command_name: str, key: str, value: str) -> None:
    project = hosts.project
    if not project.domains:
        raise ConflictError(
            project.service,
            "has no domains, so its requests do not pass through the reverse proxy",
            next=f"{project.format_command('up')} --domain DOMAIN",
        )
    hosts.lock(command_name)
    if value and (outdated := inside.list_outdated_proxies(hosts)):
        raise ConflictError(
            f"the reverse proxy on {', '.join(outdated)}",
            "is not running, or is too old for this command",
            next=project.format_command("up"),
        )
    web.change_rules(hosts, {key: value})
