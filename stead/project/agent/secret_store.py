"""Agent operations that store and read the secrets of a service group.

The ring replicates each secret, encrypted for its readers, which are the hosts that may decrypt it.
"""

from __future__ import annotations

from supervisor.cli.backup.transfer import fetch_supervisor_entries
from supervisor.model.host_file.entries import EntryKind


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


OPERATIONS = ()
