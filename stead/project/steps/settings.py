"""Read and write the configuration and secrets of a project's service groups.

A group's configuration and each of its secrets are documents that the ring replicates by gossip. A
secret is encrypted for its readers, which are the hosts that may decrypt it. Values are sent to a
host over stdin, never on a command line. Functions that store secrets expect them in their stored
form (see `supervisor.model.secrets.stored_form`) and preserve every byte.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from getpass import getpass
from typing import Any, Final

from hart.config.secret_generation import generate_secret
from hart.config.secret_names import is_internal_secret, is_secret
from stead.files import variables
from stead.hosts.ring import encode_config, wait_for_replication
from stead.hosts.ssh import is_interactive
from stead.project.agent_protocol.operations import CompareSecrets, ReadConfig, StoreSecrets
from stead.project.hosts import Host, Hosts
from steadlib.cli.console import say
from steadlib.errors import ConfigError
from supervisor.base import clock
from supervisor.client.sealing import fetch_named_readers, seal_value
from supervisor.model.messages.config import (
    ApplyConfig,
    ApplySecret,
    ChangeSecretReaders,
    StoredSecret,
)
from supervisor.model.secrets import webhook
from supervisor.model.secrets.restrictions import is_restricted

# This timeout is generous because a rollout enforces its own deadlines.
ROLLOUT_TIMEOUT_S: Final = 3600


def compute_rollout_timeout_s(hosts: Hosts) -> int:
    """Return how long to wait for a rollout, in which each host may warm up and then be watched."""
    project = hosts.project
    return ROLLOUT_TIMEOUT_S + round(2 * len(project.hosts) * project.health_check_period_s)


def read_applied_config(host: Host, group: str) -> dict[str, Any]:
    """Return a group's configuration, with references in place of secret values."""
    return host.call(ReadConfig(group))


def apply_config(
    hosts: Hosts,
    host: Host,
    group: str,
    table: Mapping[str, object],
    *,
    replace: bool = False,
    unset: Sequence[str] = (),
    wait: bool = True,
) -> None:
    body = encode_config(group, table)
    wait_s = compute_rollout_timeout_s(hosts) if wait else 0
    host.send(
        ApplyConfig(
            group=group,
            body=body,
            replace=replace,
            unset=list(unset),
            by=hosts.user_name,
            wait_s=wait_s,
        )
    )


def store_secret(
    hosts: Hosts,
    host: Host,
    group: str,
    key: str,
    value: str,
    *,
    wait: bool = False,
    readers: list[str] | None = None,
) -> None:
    """Store and apply a secret for `readers`, which defaults to all of the project's hosts."""
    # The value is encrypted here, because `stead config apply --secret` would treat it as new
    # input.
    member_ids = hosts.list_member_ids() if readers is None else readers
    named_readers = fetch_named_readers(host.send, group, key, member_ids)
    store = seal_value(key, value, named_readers, by=hosts.user_name, at=clock.wall())
    host.send(
        ApplySecret(
            group=group,
            key=key,
            body=store.body,
            revision=store.revision,
            by=hosts.user_name,
            wait_s=compute_rollout_timeout_s(hosts) if wait else 0,
        )
    )


def store_secrets(hosts: Hosts, host: Host, values: Mapping[str, str]) -> None:
    """Store named secrets for all of the project's hosts without changing the configuration."""
    readers = [
        member.member_id for member in hosts.project_record.hosts.values() if not member.departed
    ]
    host.call(
        StoreSecrets(
            group=hosts.project.group,
            values=dict(values),
            readers=readers or hosts.list_member_ids(),
            by=hosts.user_name,
        )
    )


def find_unchanged_secrets(host: Host, group: str, values: Mapping[str, str]) -> dict[str, str]:
    """Return the stored name for each key whose secret already has the given value.

    Every new name permanently uses up one of the ring's document keys, so importing the same file
    twice must not store its values twice.
    """
    if not values:
        return {}
    all_names = variables.map_keys_to_secret_names(read_applied_config(host, group))
    names = {key: name for key, name in all_names.items() if key in values}
    if not names:
        return {}
    values_by_name = {name: values[key] for key, name in names.items()}
    unchanged_names = set(host.call(CompareSecrets(group=group, values=values_by_name)))
    return {key: name for key, name in names.items() if name in unchanged_names}


def delete_secrets(host: Host, group: str, names: Collection[str]) -> None:
    if names:
        # This request also deletes secrets, which it calls forgetting them.
        host.send(ChangeSecretReaders(group=group, keys_to_delete=list(names)))


def list_shared_secrets(host: Host, group: str) -> dict[str, StoredSecret]:
    """Return a group's secrets, without the certificates that are restricted to certain hosts."""
    secrets = host.list_secrets(group)
    return {key: secret for key, secret in secrets.items() if not is_restricted(key, secrets)}


def share_secrets(hosts: Hosts, group: str) -> None:
    """Give all of the project's hosts access to a group's secrets."""
    secrets = list_shared_secrets(hosts.data_host, group).values()

    def count_readable(host: Host) -> int:
        return sum(secret.is_readable_by(host.member_id) for secret in secrets)

    if hosts_without_access := [
        host for host in hosts.configured if count_readable(host) < len(secrets)
    ]:
        # Only a host that can decrypt a secret can encrypt it for further readers.
        reader = max(hosts.connected, key=count_readable)
        reader.send(
            ChangeSecretReaders(group=group, add=[host.member_id for host in hosts_without_access])
        )
        wait_for_replication(reader, hosts.connected)


def can_read_secrets(host: Host, group: str) -> bool:
    """Return whether a group has secrets and the host can read all of them."""
    secrets = list_shared_secrets(host, group).values()
    return bool(secrets) and all(secret.is_readable_by(host.member_id) for secret in secrets)


def share_webhook_secrets(hosts: Hosts) -> None:
    """Share the webhook's secrets with the project's hosts, if one of them can read them."""
    if any(can_read_secrets(host, webhook.SECRETS_GROUP) for host in hosts.connected):
        share_secrets(hosts, webhook.SECRETS_GROUP)


def start_and_supply_missing_values[T](hosts: Hosts, host: Host, start: Callable[[], T]) -> T:
    """Call `start` and return its result, retrying once if required settings are missing.

    Secrets that only the application itself uses get random values. The user is prompted for all
    other missing values.
    """
    try:
        return start()
    except ConfigError as error:
        keys = str(error.data.get("missing", "")).split()
        if not keys:
            raise
        prompted_keys = [key.removeprefix("env.") for key in keys if not is_internal_secret(key)]
        if prompted_keys and not is_interactive():
            arguments = " ".join(key if is_secret(key) else f"{key}=VALUE" for key in prompted_keys)
            next_step = f"{hosts.project.format_command('set')} {arguments}"
            raise ConfigError(
                hosts.project.service,
                f"cannot start without {', '.join(prompted_keys)}",
                next=next_step,
            ) from None
    for key in keys:
        if is_internal_secret(key):
            value = generate_secret(key)
        elif is_secret(key):
            value = getpass(f"{key} (input hidden): ")
        else:
            value = input(f"{key}: ")
        store_secret(hosts, host, hosts.project.group, key, value)
        description = "a random" if is_internal_secret(key) else "the entered"
        say(f"set {key.removeprefix('env.')} to {description} value")
    return start()
