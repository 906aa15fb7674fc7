"""Read the configuration, secrets and uploaded files that the ring stores for a service group."""

from __future__ import annotations

import json
from base64 import b64encode
from typing import Any

from hart.toml import loads
from stead.hosts.operations import ListVersions
from steadlib.errors import DeniedError
from supervisor.client.local_supervisor import send
from supervisor.model.host_file.entries import EntryKind
from supervisor.model.messages.host_file import GetGroupDocuments, GetGroupVersions, GetHostState
lazy from supervisor.backups.backup_manifest import GroupSettings
lazy from supervisor.cli.backup.transfer import fetch_supervisor_entries


def export_group(group: str) -> GroupSettings:
    """Return a group's settings, with the secrets in plain text."""
    values, unreadable_secrets = read_secrets(group)
    if unreadable_secrets:
        raise DeniedError(
            "this host",
            f"cannot read the secret {unreadable_secrets[0]} of {group}",
            next="stead up",
        )
    files = send(GetGroupDocuments(group=group)).files
    return GroupSettings(
        config=read_config(group),
        secrets=values,
        files={name: b64encode(body).decode() for name, body in files.items()},
    )


def read_config(group: str) -> dict[str, Any]:
    """Return a group's configuration, even if the group has no services."""
    config = send(GetHostState()).config.get(group)
    table = loads((config and config.text) or "", thing=f"configuration of {group}")
    # The round trip through JSON converts TOML dates and times to strings.
    return dict(json.loads(json.dumps(table, default=str)))


def read_secrets(group: str) -> tuple[dict[str, str], list[str]]:
    """Return a group's secrets by name, and the names of those this host cannot read."""
    _groups, _accounts, entries = fetch_supervisor_entries(
        root=None, include_values=True, extra_groups=[group]
    )
    values = {
        entry_key.name: str(value)
        for entry_key, value in entries.values.items()
        if (entry_key.kind, entry_key.group) == (EntryKind.SECRET, group)
    }
    unreadable_names = [
        entry_key.name for entry_key in entries.read_errors if entry_key.group == group
    ]
    return values, unreadable_names


def list_document_versions(_: ListVersions) -> dict[str, int]:
    """Return the version of each service group's configuration, secrets and files, by key."""
    return send(GetGroupVersions())


OPERATIONS = (list_document_versions,)
