"""The `stead notify` command, which sets the webhook that receives a project's incidents."""

from __future__ import annotations

import os

import click

from hart.config.secret_generation import generate_secret
from stead.cli.project.engine import uses_fleet_engine
from stead.cli.project.operate import connect_hosts
from stead.cli.project.options import env_option
from stead.cli.project.variable_input import read_secret
from stead.environments import format_project_command
from stead.files import project_directory
from stead.hosts.confirmation import confirm_plan
from stead.hosts.host import map_concurrently
from stead.hosts.operations import TryWebhook
from stead.hosts.options import show_equivalent_command, yes_option
from stead.hosts.ring import wait_for_replication
from stead.project.agent_protocol.operations import StoreSecrets
from stead.project.hosts import Host
from stead.project.steps import settings
from steadlib.cli import declare
from steadlib.cli.options import json_option
from supervisor.features.notifications.core.chat import PayloadFormat, with_format
from supervisor.features.notifications.message import SECRET_VARIABLE, validate_webhook_url
from supervisor.model.secrets.webhook import SECRETS_GROUP, SIGNING_SECRET_NAME, URL_SECRET_NAME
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
    if uses_fleet_engine():
        change_webhook(project_directory.find_project(environment), webhook_url, yes=yes)
        show_webhook(webhook_url, as_json=as_json)
        return
    with connect_hosts(environment) as hosts:
        hosts.lock("notify")
        map_concurrently(hosts.configured, Host.refresh_ring_status)
        # The webhook's URL and signing key are stored as secrets of a special service group. Prefer
        # a host that can already decrypt them.
        host = next(
            (host for host in hosts.configured if settings.can_read_secrets(host, SECRETS_GROUP)),
            hosts.configured[0],
        )
        stored_secret_names = {URL_SECRET_NAME, SIGNING_SECRET_NAME} & host.list_secrets(
            SECRETS_GROUP
        ).keys()
        if URL_SECRET_NAME in stored_secret_names:
            action = "remove" if off else "replace"
            change = (
                f"{action} the webhook on these hosts, including for other projects that share them"
            )
            confirm_plan([change], yes=yes)
        if off:
            show_equivalent_command(
                ["config", "secret-readers", SECRETS_GROUP, f"--forget={URL_SECRET_NAME}"],
                host.label,
            )
            settings.delete_secrets(host, SECRETS_GROUP, stored_secret_names)
            show_webhook("", as_json=as_json)
            return
        show_equivalent_command(
            ["config", "apply", "--secret", SECRETS_GROUP, URL_SECRET_NAME], host.label
        )
        values = {
            SIGNING_SECRET_NAME: os.environ.get(SECRET_VARIABLE) or generate_secret(),
            URL_SECRET_NAME: webhook_url,
        }
        host.call(
            TryWebhook(
                address=webhook_url,
                secret=values[SIGNING_SECRET_NAME],
                service=hosts.project.service,
                by=hosts.user_name,
            )
        )
        # Readers are the hosts that may decrypt a secret. An empty list keeps the current ones.
        readers = [] if settings.can_read_secrets(host, SECRETS_GROUP) else hosts.list_member_ids()
        host.call(
            StoreSecrets(group=SECRETS_GROUP, values=values, readers=readers, by=hosts.user_name)
        )
        wait_for_replication(host, hosts.connected)
        settings.share_webhook_secrets(hosts)
        show_webhook(webhook_url, as_json=as_json)
