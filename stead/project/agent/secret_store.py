"""Agent operations that store and read the secrets of a service group.

The ring replicates each secret, encrypted for its readers, which are the hosts that may decrypt it.
"""

from __future__ import annotations

from msgspec.structs import replace

from stead.files import variables
from stead.project.agent_protocol.operations import CompareSecrets, HideSecrets, StoreSecrets
from supervisor.base import clock
from supervisor.cli.backup.transfer import fetch_supervisor_entries
from supervisor.client.local_supervisor import send
from supervisor.client.sealing import (
    fetch_named_readers,
    fetch_present_readers,
    seal_value,
)
from supervisor.model.host_file.entries import EntryKind


def store_secrets(request: StoreSecrets) -> None:
    """Store named secrets in the ring without changing any configuration.

    If `request.readers` is empty, each secret keeps its current readers.
    """
    named_readers = None
    for name, value in request.values.items():
        if request.readers:
            # A lookup makes the supervisor read every secret in the group, so do it only once.
            named_readers = named_readers or fetch_named_readers(
                send, request.group, name, request.readers
            )
            store = seal_value(name, value, named_readers, by=request.by, at=clock.wall())
            store = replace(store, revision=None)  # The lookup may have been for another secret.
        else:
            readers = fetch_present_readers(send, request.group, name)
            store = seal_value(name, value, readers, by=request.by, at=clock.wall())
        send(replace(store, by=request.by))


def compare_secrets(request: CompareSecrets) -> list[str]:
    """Return the names of the secrets whose stored value equals the given value."""
    stored, _unreadable = read_group_secrets(request.group)
    return [name for name, value in request.values.items() if stored.get(name) == value]


def redact_secrets(request: HideSecrets) -> list[str]:
    """Replace a group's secrets with asterisks in the given texts.

    This includes the secrets of a configuration that was rolled back.
    """
    stored, _unreadable = read_group_secrets(request.group)
    values = variables.list_sensitive_values(stored)
    return [variables.redact(text, values) for text in request.texts]


def read_group_secrets(group: str) -> tuple[dict[str, str], list[str]]:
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


OPERATIONS = (store_secrets, compare_secrets, redact_secrets)
