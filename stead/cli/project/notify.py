"""The `stead notify` command, which sets the webhook that receives a project's incidents."""

from __future__ import annotations

import click

from stead.cli.project.options import env_option
from stead.cli.project.variable_input import read_secret
from stead.environments import format_project_command
from stead.files import project_directory
from stead.hosts.options import yes_option
from steadlib.cli import declare
from steadlib.cli.options import json_option
from supervisor.features.notifications.core.chat import PayloadFormat, with_format
from supervisor.features.notifications.message import validate_webhook_url
lazy from stead.cli.project.webhook import change_webhook, show_webhook


@declare.command(
    "notify",
    "Send this project's incident notifications to a chat or webhook",
    section=declare.Section.DEPLOY,
)
@click.option("--off", is_flag=True, help="Disable notifications.")
@click.option(
    "--format",
    "payload_format",
    type=click.Choice([*map(str, PayloadFormat)]),
    help="Payload format of the webhook [default: detected from the URL].",
)
@env_option
@yes_option
@json_option
def notify(
    environment: str, *, off: bool, yes: bool, as_json: bool, payload_format: str | None = None
) -> None:
    """Report failed backups, crashes, rollouts and lost hosts to a chat or other webhook.

    The command prompts for the webhook URL or reads it from standard input, sends a test message,
    and stores the URL encrypted. All projects on the same hosts share the webhook.

    This is equivalent to running `stead config apply --secret stead.notifications webhook` on a
    host.
    """
    webhook_url = ""
    if not off:
        command = format_project_command("notify --off", environment)
        entered_url = read_secret("webhook URL", f"to disable notifications: {command}")
        webhook_url = validate_webhook_url(entered_url)
    if webhook_url and payload_format:
        webhook_url = with_format(webhook_url, payload_format)
    change_webhook(project_directory.find_project(environment), webhook_url, yes=yes)
    show_webhook(webhook_url, as_json=as_json)
