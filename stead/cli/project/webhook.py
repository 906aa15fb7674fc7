"""Store or delete the webhook that all owners of a project's ring share.

Its URL and its signing key are secrets of a special group. Their *readers* are the hosts that can
decrypt them, and that therefore send notifications.
"""

from __future__ import annotations

import os
from urllib.parse import urlsplit

from hart.config.secret_generation import generate_secret
from stead.apply.ring import Ring
from stead.cli.project.connecting import OpenProject, open_project
from stead.cli.project.running import connect_reachable
from stead.clones import get_deployer_name
from stead.files.project_directory import ProjectDirectory
from stead.hosts.confirmation import confirm_plan
from stead.hosts.operations import TryWebhook
from stead.hosts.ring import wait_for_replication
from stead.plan.present_secret_versions import name_present_value
from stead.plan.ring_state import RingState
from stead.plan.withdrawn_alerts import WEBHOOK_KEY
from stead.targets.ssh.connections import Connections
from steadlib.cli.console import show_outcome
from steadlib.errors import ConflictError, SteadError, UnavailableError
from steadlib.listing import summarize_names
from supervisor.base import clock
from supervisor.client.sealing import fetch_named_readers, seal_value
from supervisor.features.notifications.message import SECRET_VARIABLE
from supervisor.model.messages.config import ChangeSecretReaders
from supervisor.model.secrets.webhook import SECRETS_GROUP, SIGNING_SECRET_NAME, URL_SECRET_NAME


def change_webhook(checkout: ProjectDirectory, url: str, *, yes: bool) -> None:
    """Test and store a webhook. An empty `url` deletes the stored one."""
    with open_project(checkout) as opened:
        connections = opened.connections
        hosts = connect_reachable(connections)
        connections.acquire_both_mutexes(list(hosts), "notify")
        # Only the fleet file's declaration gives these secrets versions.
        state = Ring(opened.ring.client).fetch_state()
        if WEBHOOK_KEY in state.fleet.declaration.secret_names:
            raise ConflictError(
                "the webhook of these hosts",
                "belongs to their fleet file, and also receives this project's notifications",
                next="change alerts in that file",
            )
        stored = state.get_group(SECRETS_GROUP).secrets
        if name_present_value(state, SECRETS_GROUP, URL_SECRET_NAME) in stored:
            action = "replace" if url else "remove"
            change = "the webhook on these hosts, including for other projects that share them"
            confirm_plan([f"{action} {change}"], yes=yes)
        if url:
            _test_and_store(opened, state, url)
        elif stored:
            opened.ring.send(ChangeSecretReaders(group=SECRETS_GROUP, keys_to_delete=list(stored)))
        wait_for_replication(connections.open_contact(), list(hosts.values()))


def _test_and_store(opened: OpenProject, state: RingState, url: str) -> None:
    user = get_deployer_name(opened.checkout.path)
    signing_key = os.environ.get(SECRET_VARIABLE) or generate_secret()
    trial = TryWebhook(
        address=url, secret=signing_key, service=opened.checkout.project.service, by=user
    )
    opened.connections.open_contact().call(trial)
    group = state.get_group(SECRETS_GROUP)
    present = {reader for secret in group.secrets.values() for reader in secret.readers}
    member_ids = opened.state.fleet.declaration.list_member_ids() | present.difference(
        group.excluded
    )
    recipients = sorted(state.members.keys() & member_ids)
    for key, value in ((SIGNING_SECRET_NAME, signing_key), (URL_SECRET_NAME, url)):
        name = name_present_value(state, SECRETS_GROUP, key)
        readers = fetch_named_readers(opened.ring.send, SECRETS_GROUP, name, recipients)
        opened.ring.send(seal_value(name, value, readers, by=user, at=clock.wall()))


def share_webhook(connections: Connections, earlier: RingState) -> None:
    """Let all hosts of a project read the webhook, if its `earlier` state had one."""
    if not earlier.get_group(SECRETS_GROUP).secrets:
        return
    state = connections.read_state(connections.contact)
    owners = (state.fleet.declaration, *state.fleet.other_declarations)
    if any(WEBHOOK_KEY in declaration.secret_names for declaration in owners):
        return  # The fleet file chooses its readers.
    group = state.get_group(SECRETS_GROUP)
    readers = set(state.members).intersection(*(item.readers for item in group.secrets.values()))
    if not (missing := sorted(state.fleet.declaration.list_member_ids() - readers)):
        return
    cause, advice = "no host that has it is reachable", "store it again with stead notify"
    for entry in (*connections.usable, *connections.former_logins):
        try:
            if (host := connections.open_member(entry)).member_id in readers:
                host.send(ChangeSecretReaders(group=SECRETS_GROUP, add=missing))
                return
        except SteadError as error:
            cause = str(error)
            advice = f"{error.next or 'correct that'}; then run the command again, or stead notify"
    raise UnavailableError(
        summarize_names(state.name_members(missing)),
        f"cannot read the webhook, so its alerts are not sent: {cause}; the project is deployed",
        next=advice,
    )


def show_webhook(url: str, *, as_json: bool) -> None:
    server = urlsplit(url).hostname
    outcome = "notifications are disabled"
    if url:
        outcome = f"notifications will be sent to {server}; the test message was delivered"
    show_outcome({"notifications": server}, outcome, as_json=as_json)
