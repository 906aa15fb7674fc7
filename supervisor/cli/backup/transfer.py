"""Collect backup entries from this host and its supervisor, and restore them.

The supervisor returns its entries unencrypted, so these operations work only on the local host.
Keys, users and user.toml files can be restored without a running supervisor, because the supervisor
needs the ring key, which encrypts the traffic between hosts, to start.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from steadlib.cli.console import say, warn
from steadlib.cli.invocation import get_remote_host
from steadlib.errors import ErrorCode, SteadError, UnavailableError, UsageError
from supervisor.cli.backup import this_host
from supervisor.cli.options import choose_root
from supervisor.client.sealing import build_secret_request
from supervisor.client.sending import send
from supervisor.model.host_file.entries import (
    EntryId,
    EntryKind,
    HostEntries,
    Restoration,
    Value,
    plan_restorations,
)
from supervisor.model.messages.file import UploadFile
from supervisor.model.messages.host_file import GetBackup, RestoreDocument
from supervisor.model.messages.supervisor import GetSupervisorStatus
from supervisor.model.spec.spec import ServiceGroup

RING_KEY_SUFFIX = ".sym.key"


def collect_backup(
    root: str | None, *, include_values: bool
) -> tuple[frozenset[ServiceGroup], HostEntries]:
    """Return the service groups that would be lost with this host, and all backup entries.

    If `include_values` is false, only the entries' names are requested. A remote host or an old
    supervisor supplies no entries.
    """
    if host := get_remote_host():
        if include_values:
            warn(
                f"this is not a full backup of {host}: keys, passwords and files cannot be "
                "exported remotely; run stead export --output FILE on that host"
            )
        return frozenset(), HostEntries()
    groups, accounts, host_entries = fetch_supervisor_entries(root, include_values=include_values)
    host_entries = replace(
        host_entries,
        values={**this_host.read_local_entries(choose_root(root), accounts), **host_entries.values},
    )
    return frozenset(map(ServiceGroup.parse, groups)), host_entries


def read_current_entries(root: str | None, desired: Mapping[EntryId, Value]) -> HostEntries:
    """Return the host's current entries, for comparison with the desired entries."""
    if get_remote_host():
        raise UsageError(
            "backup",
            "cannot be applied remotely because it contains keys and passwords",
            next="run stead apply FILE on the host itself",
        )
    _, _, host_entries = fetch_supervisor_entries(root, include_values=True)
    return replace(
        host_entries,
        values={
            **host_entries.values,
            **this_host.read_local_entries(choose_root(root), list_account_names(desired)),
        },
    )


def list_account_names(desired: Mapping[EntryId, Value]) -> list[str]:
    return [entry_id.name for entry_id in desired if entry_id.kind is EntryKind.ACCOUNT]


def fetch_supervisor_entries(
    root: str | None, *, include_values: bool, extra_groups: Sequence[str] = ()
) -> tuple[list[str], list[str], HostEntries]:
    """Fetch the service groups, service users and entries of a backup from the supervisor.

    `extra_groups` lists additional groups that run on other hosts.
    """
    groups: list[str] = []
    accounts: list[str] = []
    entry_values: dict[EntryId, Value] = {}
    unreadable: dict[EntryId, str] = {}

    def collect_entry(part: object) -> None:
        entry = GetBackup.read_part(part)
        if entry.kind == "group":
            groups.append(entry.name)
        elif entry.kind == "account":
            accounts.append(entry.name)
        elif entry.kind == "unread":  # A secret that cannot be read. The value is the reason.
            unreadable[EntryId(EntryKind.SECRET, entry.group, entry.name)] = str(entry.value)
        else:
            entry_values[EntryId(EntryKind(entry.kind), entry.group, entry.name)] = (
                entry.value if isinstance(entry.value, (str, bytes)) else ""
            )

    send(root, GetBackup(values=include_values, groups=list(extra_groups)), part=collect_entry)
    return groups, accounts, HostEntries(values=entry_values, read_errors=unreadable)


def restore(root: str | None, restoration: Restoration) -> None:
    """Restore one entry, either directly or through the supervisor."""
    entry_id, value = restoration.entry_id, restoration.value
    if entry_id.kind in this_host.LOCAL_KINDS:
        this_host.restore(choose_root(root), restoration)
    elif entry_id.kind is EntryKind.FILE:
        assert isinstance(value, bytes)
        try:
            send(root, UploadFile(group=entry_id.group, name=entry_id.name, data=value))
        except UnavailableError as error:
            if error.error_code != ErrorCode.CHANGE_UNCONFIRMED:
                raise
            warn(f"{error}; the file is stored, so the restore continues")
    elif entry_id.kind is EntryKind.DOCUMENT:
        assert isinstance(value, bytes)
        send(root, RestoreDocument(key=entry_id.name, body=value))
    else:
        assert entry_id.kind is EntryKind.SECRET
        assert isinstance(value, str)
        # An existing secret keeps its current readers.
        new_readers = [] if restoration.exists else [send(root, GetSupervisorStatus()).member_id]
        send(
            root,
            build_secret_request(
                partial(send, root), entry_id.group, entry_id.name, lambda: value, new_readers
            ),
        )


def restore_without_supervisor(
    root: str | None,
    desired: Mapping[EntryId, Value],
    file: str,
    error: SteadError,
    confirm: Callable[[int], None],
) -> None:
    """Restore the entries that the supervisor needs in order to start.

    This is used when no supervisor is running. It also sets `error.next` to the remaining steps.
    """
    local_entries = {
        entry_id: value
        for entry_id, value in desired.items()
        if entry_id.kind in this_host.LOCAL_KINDS
    }
    current_values = this_host.read_local_entries(
        choose_root(root), list_account_names(local_entries)
    )
    pending = list(plan_restorations(local_entries, HostEntries(values=current_values), notes=[]))
    for restoration in pending:
        say(f"+ restore {restoration.entry_id}: {restoration.reason}")
    confirm(len(pending))
    for restoration in pending:
        restore(root, restoration)
    # A ring key's file is named RING-REVISION.sym.key.
    rings = sorted(
        {
            entry_id.name.rpartition("-")[0]
            for entry_id in local_entries
            if entry_id.name.endswith(RING_KEY_SUFFIX)
        }
    )
    ring_option = f" --ring {rings[0]}" if rings else ""
    start = f"stead sup run{ring_option}, with the same options as on the original host"
    error.next = f"start the supervisor: {start}; then stead apply {file}"
