"""Restore a backup's configuration, secrets and files while the project's services are stopped.

Host-specific values are not restored. These are addresses, ports, domains and the passwords that
the application uses for its database servers. They are regenerated if the data moves to another
host.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Any

from msgspec import UNSET

from hart.runtime.allowed_hosts import ALLOWED_HOSTS_VARIABLES, format_allowed_hosts
from hart.runtime.backing_services import BACKING_SERVICES
from stead.files import variables
from stead.hosts.plan_files import flatten
from stead.hosts.ring import wait_for_replication
from stead.project import desired_state
from stead.project.agent_protocol.operations import (
    ForgetSecrets,
    GetDatabasePassword,
    ReplaceFiles,
    StoreSecrets,
)
from stead.project.agent_protocol.replies import Package
from stead.project.hosts import Hosts
from stead.project.steps import settings
from stead.project.steps.backing_services import DATABASE_URL_KEY, format_database_url
from supervisor.backups.backup_manifest import GroupSettings, StagedBackup

GENERATED_URL = re.compile(
    r"postgresql://\w+:(?P<password>[0-9a-f]{32,})@\[?([^/\]]+)\]?:(\d+)/\w+"
)


def list_host_specific_keys(
    hosts: Hosts, backup_settings: StagedBackup, package: Package
) -> tuple[set[str], set[str]]:
    """Return two sets of configuration keys whose values are not restored.

    The first holds the keys for the application's own address and domains. The second holds the
    keys with which it connects to its database servers.
    """
    connections = {f"{kind}.password" for kind in BACKING_SERVICES}
    if desired_state.needs_database_url(hosts.project, package):
        connections.add("env.DATABASE_URL")
    derived = {
        key
        for key, value in flatten(backup_settings.config)
        if is_derived_from_domains(key, value, backup_settings.config)
    }
    return {"port", "host", "web.domains", *derived}, connections


def list_changes(hosts: Hosts, backup_settings: StagedBackup, package: Package) -> list[str]:
    """Return the names of the running application's settings that the restore changes."""
    running = [host for host in hosts.running if host.id in hosts.project_record.hosts]
    if not running:
        return []
    skipped_keys = {
        key.removeprefix("env.")
        for keys in list_host_specific_keys(hosts, backup_settings, package)
        for key in keys
    }
    changed = variables.list_changed_keys(
        settings.read_applied_config(running[0], hosts.project.group), backup_settings.config
    )
    return [name for name in changed if name not in skipped_keys]


def restore_all_groups(
    hosts: Hosts, backup_settings: StagedBackup, package: Package, *, is_move: bool
) -> None:
    """Restore the settings of the application and of its database servers.

    `is_move` is true if the data is restored to a different host than the one that stored it.
    """
    project = hosts.project
    address_keys, connection_keys = list_host_specific_keys(hosts, backup_settings, package)
    restore_group(
        hosts,
        project.group,
        backup_settings,
        readers=hosts.list_member_ids(),
        # After a move, the connection settings are removed so that they are generated again.
        kept_keys=address_keys if is_move else address_keys | connection_keys,
        skipped_keys=address_keys | connection_keys,
    )
    for kind, server in BACKING_SERVICES.items():
        group = f"{project.service}-{kind}.default"
        host_specific_keys = {"port", "clients", server.listen_key, server.password_key}
        # After a move, a server that is not in the backup must also lose its host-specific values.
        if kind in backup_settings.groups or (
            is_move and settings.read_applied_config(hosts.data_host, group)
        ):
            server_settings = backup_settings.groups.get(kind) or extract_plain_settings(
                settings.read_applied_config(hosts.data_host, group)
            )
            restore_group(
                hosts,
                group,
                server_settings,
                readers=[hosts.data_host.member_id],
                kept_keys=() if is_move else host_specific_keys,
                skipped_keys=host_specific_keys,
            )


def update_url_copies(hosts: Hosts, backup_settings: GroupSettings, package: Package) -> None:
    """Update the restored variables that were copied from DATABASE_URL, in whole or in part."""
    project, host = hosts.project, hosts.data_host
    old_url = backup_settings.secrets.get(DATABASE_URL_KEY)
    if not old_url or not desired_state.needs_database_url(project, package):
        return
    password = host.call(GetDatabasePassword(project.service))
    url = format_database_url(password, hosts.project_record.database.partition(" ")[2])
    for key, value in rewrite_url_copies(backup_settings, old_url, url).items():
        settings.store_secret(hosts, host, project.group, key, value)
        host.say(f"updated {key.removeprefix('env.')}, which was copied from DATABASE_URL")


def rewrite_url_copies(backup_settings: GroupSettings, old_url: str, url: str) -> dict[str, str]:
    """Return new values for the other keys that contain the generated password of `old_url`."""
    old, new = GENERATED_URL.fullmatch(old_url), GENERATED_URL.fullmatch(url)
    if not (old and new) or url == old_url:
        return {}
    values = dict(flatten(backup_settings.config))
    for key, name in variables.map_keys_to_secret_names(backup_settings.config).items():
        values[key] = backup_settings.secrets.get(name)
    parts = dict(zip(old.groups(), new.groups(), strict=True))
    old_part = re.compile(rf"\b(?:{'|'.join(map(re.escape, parts))})\b")
    return {
        key: old_part.sub(lambda match: parts[match[0]], value)
        for key, value in values.items()
        if key != DATABASE_URL_KEY and isinstance(value, str) and old["password"] in value
    }


def is_derived_from_domains(key: str, value: object, config: Mapping[str, Any]) -> bool:
    """Return whether `stead up` derived a value from the domains in `config`."""
    if key.removeprefix("env.") not in ALLOWED_HOSTS_VARIABLES:
        return False
    domains = config.get("web", {}).get("domains", [])
    return value == format_allowed_hosts(domains)


def extract_plain_settings(config: Mapping[str, object]) -> GroupSettings:
    """Return the non-secret settings of a server that has no settings in the backup.

    The server's secrets are left out because they cannot be moved to another host.
    """
    plain = {key: value for key, value in flatten(config) if not isinstance(value, Mapping)}
    return GroupSettings(config=variables.unflatten(plain), secrets={})


def restore_group(
    hosts: Hosts,
    group: str,
    backup_settings: GroupSettings,
    readers: list[str],
    *,
    kept_keys: Collection[str],
    skipped_keys: Collection[str],
) -> None:
    """Restore a group's settings, except for the keys in `skipped_keys`.

    Skipped keys that are also in `kept_keys` retain their current values. The rest are removed.
    `readers` lists the member IDs of the hosts that may decrypt the restored secrets.
    """
    host = hosts.data_host
    # All hosts need the application's secrets, whereas only the data host needs those of a server.
    is_shared = group == hosts.project.group
    dropped_keys = set(skipped_keys) - set(kept_keys)
    obsolete = find_obsolete_secrets(hosts, group, dropped_keys, is_shared=is_shared)
    host.call(ForgetSecrets(group=group, names=sorted(obsolete), by=hosts.user_name))
    if is_shared:
        wait_for_replication(host, hosts.connected)
        settings.share_secrets(hosts, group)
    values = {
        name: value for name, value in backup_settings.secrets.items() if name not in skipped_keys
    }
    host.call(StoreSecrets(group=group, values=values, readers=readers, by=hosts.user_name))
    if backup_settings.files is not UNSET:
        host.call(ReplaceFiles(group=group, files=backup_settings.files, by=hosts.user_name))
    current = {
        key: value
        for key, value in flatten(settings.read_applied_config(host, group))
        if key in kept_keys and key not in obsolete
    }
    restored = {
        key: value for key, value in flatten(backup_settings.config) if key not in skipped_keys
    }
    settings.apply_config(
        hosts, host, group, variables.unflatten(restored | current), replace=True, wait=False
    )


def find_obsolete_secrets(
    hosts: Hosts, group: str, dropped_keys: Collection[str], *, is_shared: bool
) -> set[str]:
    """Return the stored secrets that are in `dropped_keys` or can no longer be decrypted.

    A secret of a shared group may be readable on any host. Others must be readable on the data
    host.
    """
    possible_readers = hosts.connected if is_shared else [hosts.data_host]
    return {
        name
        for name, secret in hosts.data_host.list_secrets(group).items()
        if name in dropped_keys
        or not any(secret.is_readable_by(host.member_id) for host in possible_readers)
    }
