"""Parse, render and compare the tables of a host file that appear only in backups.

A host file is the TOML document of `stead export` and `stead apply`. These tables hold the state
that services and their configuration depend on:

    [key]                    the host's keys, by file name
    [channel_state]          the signed release list of each channel signed or followed here
    [account.hab]            the system users that run services
    [user_toml]              host-local service configuration (text, or a table with `base64`)
    [document]               ring-wide documents in Base64: operators, join methods, freezes
    [file."web.default"]     uploaded files (text, or a table with `base64`)
    [secret."web.default"]   passwords that the ring stores encrypted
    [release]                the release that each service runs

Entries are restored in this order, before configuration and services. Existing keys, channel
states, accounts and documents are never replaced. A secret that this host cannot read is left
unchanged, because other hosts still have it.
"""

from __future__ import annotations

import base64
from collections.abc import Iterable, Iterator, Mapping
from enum import StrEnum
from typing import Any, Final

from msgspec import Struct, field

from steadlib.errors import FormatError


class EntryKind(StrEnum):
    KEY = "key"
    CHANNEL_STATE = "channel_state"
    ACCOUNT = "account"
    USER_TOML = "user_toml"
    DOCUMENT = "document"
    FILE = "file"
    SECRET = "secret"  # noqa: S105  the name of a table
    RELEASE = "release"


# The kinds that have one table per service group.
GROUPED_KINDS: Final = frozenset({EntryKind.FILE, EntryKind.SECRET})
# The kinds that are added if missing but never replaced.
ADD_ONLY_KINDS: Final = frozenset(
    {EntryKind.KEY, EntryKind.CHANNEL_STATE, EntryKind.ACCOUNT, EntryKind.DOCUMENT}
)
# The kinds whose values are bytes that usually contain text.
TEXT_KINDS: Final = frozenset({EntryKind.FILE, EntryKind.USER_TOML, EntryKind.CHANNEL_STATE})
BYTES_KINDS: Final = TEXT_KINDS | {EntryKind.DOCUMENT}
TITLES: Final = {EntryKind.USER_TOML: "user.toml of", EntryKind.CHANNEL_STATE: "signed state"}
Value = str | bytes | Mapping[str, Any]


class EntryId(Struct, frozen=True, order=True):
    """The identifier of a backup entry. `group` is empty for host-wide and ring-wide entries."""

    kind: EntryKind
    group: str
    name: str

    def __str__(self) -> str:
        label = f"{TITLES.get(self.kind, self.kind)} {self.name}"
        return f"{label} of {self.group}" if self.group else label


class HostEntries(Struct, frozen=True, kw_only=True):
    """The backup entries that currently exist on a host.

    `read_errors` maps each secret that this host cannot read to the reason.
    """

    values: Mapping[EntryId, Value] = field(default_factory=dict)
    read_errors: Mapping[EntryId, str] = field(default_factory=dict)


class Restoration(Struct, frozen=True):
    """An entry that needs to be restored, with the reason."""

    entry_id: EntryId
    value: Value
    reason: str
    exists: bool = False  # Whether the entry already exists with different content.


def parse(document: Mapping[str, object], thing: str) -> dict[EntryId, Value]:
    """Return the entries of a backup in restore order, or raise FormatError."""
    entries = {}
    for kind in EntryKind:
        for group, table in iter_tables(document.get(kind, {}), kind, thing):
            for name, value in table.items():
                entries[EntryId(kind, group, name)] = decode_value(
                    kind, value, f"{kind} {name} of {thing}"
                )
    return entries


def iter_tables(
    section: Any, kind: EntryKind, subject: str
) -> Iterator[tuple[str, Mapping[str, object]]]:
    """Yield a (group, table) tuple for each table of the given kind."""
    by_group = section if kind in GROUPED_KINDS else {"": section}
    if not isinstance(by_group, Mapping) or not all(
        isinstance(table, Mapping) for table in by_group.values()
    ):
        expected = "a table for each group" if kind in GROUPED_KINDS else "a table"
        raise FormatError(subject, f"{kind} is not {expected}")
    yield from by_group.items()


def decode_value(kind: EntryKind, value: Any, subject: str) -> Value:
    if kind is EntryKind.ACCOUNT and isinstance(value, Mapping):
        return value
    if kind in TEXT_KINDS and isinstance(value, str):
        return value.encode()
    encoded = value.get("base64") if kind in TEXT_KINDS and isinstance(value, Mapping) else value
    if not isinstance(encoded, str):
        raise FormatError(subject, "is not a string")
    if kind not in BYTES_KINDS:
        return encoded
    try:
        return base64.b64decode(encoded, validate=True)
    except ValueError:
        raise FormatError(subject, "is not base64") from None


def render_entries(values: Mapping[EntryId, Value]) -> dict[str, object]:
    """Convert entries to the TOML tables of a backup file."""
    document: dict[str, Any] = {}
    for entry_id, value in sorted(values.items(), key=lambda item: item[0]):
        table = document.setdefault(str(entry_id.kind), {})
        if entry_id.kind in GROUPED_KINDS:
            table = table.setdefault(entry_id.group, {})
        table[entry_id.name] = encode_value(entry_id.kind, value)
    return document


def encode_value(kind: EntryKind, value: Value) -> Any:
    """Encode a value for a backup file, keeping UTF-8 text readable."""
    if not isinstance(value, bytes):
        return value
    encoded = base64.b64encode(value).decode()
    if kind is EntryKind.DOCUMENT:
        return encoded
    try:
        return value.decode()
    except UnicodeDecodeError:
        return {"base64": encoded}


def plan_restorations(
    desired: Mapping[EntryId, Value], current: HostEntries, notes: list[str]
) -> Iterator[Restoration]:
    """Yield a Restoration for each entry that is missing or must be replaced.

    Steps that the operator must take manually are appended to `notes`.
    """
    for entry_id, value in desired.items():
        if entry_id.kind is EntryKind.RELEASE:
            continue  # The release is restored when its service is loaded.
        if entry_id in current.read_errors:
            notes.append(
                f"skipped {entry_id}: {current.read_errors[entry_id]}; on a host that can read the "
                f"secret, run: stead config secret-readers {entry_id.group} --add HOST"
            )
        elif entry_id not in current.values:
            yield Restoration(entry_id, value, "is missing")
        elif entry_id.kind not in ADD_ONLY_KINDS and current.values[entry_id] != value:
            yield Restoration(entry_id, value, "has different content", exists=True)


def describe_entries(entry_ids: Iterable[EntryId]) -> str:
    """Return a summary that lists the names of the entries, grouped by kind."""
    names_by_kind: dict[EntryKind, list[str]] = {}
    for entry_id in sorted(entry_ids):
        names_by_kind.setdefault(entry_id.kind, []).append(
            f"{entry_id.group}/{entry_id.name}" if entry_id.group else entry_id.name
        )
    summaries: list[str] = []
    for kind, names in names_by_kind.items():
        label = "user.toml" if kind is EntryKind.USER_TOML else kind.replace("_", " ")
        summaries.append(f"{label}: {', '.join(names)}")
    return "; ".join(summaries)
