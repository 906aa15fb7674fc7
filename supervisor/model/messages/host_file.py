"""Requests and replies for `stead apply`, `stead export` and backups.

A document is a replicated record, such as a service group's configuration, one of its files or one
of its secrets.
"""

from msgspec import Struct

from steadlib.messages import from_plain
from supervisor.base.control.messages import GroupRequest, OperatorRole, Request


class GroupConfig(Struct, kw_only=True):
    version: int
    text: str | None  # None if the document is unreadable.
    secrets: list[str]  # The keys that hold secrets.
    declared: list[str] = []  # The keys that the schema declares.
    known: bool  # Whether this host has a service of the group, and so knows its schema.
    schema: bool  # Whether the package has a configuration schema.


class HostState(Struct, kw_only=True):
    services: dict[str, str]  # The text of each spec.
    complaints: dict[str, str]  # The errors in spec files, by service name.
    config: dict[str, GroupConfig]


class GetHostState(Request[HostState], tag="present"):
    required_role = OperatorRole.ADMINISTER
    await_ring: bool = False  # Wait until this host has received the other hosts' state.


class CheckedSpec(Struct, kw_only=True, omit_defaults=True):
    service: str
    release: str | None  # None if no release has been checked.
    wanted: str = ""  # The package that would have been installed if this were not a dry run.


class CheckSpec(Request[CheckedSpec], tag="load check"):
    required_role = OperatorRole.ADMINISTER
    spec: str
    release: str = ""
    config: bytes | None = None  # A configuration to check with, in place of the group's own.
    dry_run: bool = False


class BackupEntry(Struct, array_like=True):
    kind: str
    group: str
    name: str
    value: object = None  # Text or bytes; msgspec does not support that union.


class GetBackup(Request[None], tag="backup"):
    """Stream the entries of a backup."""

    values: bool = False  # If false, the entries are listed without their values.
    groups: list[str] = []  # Groups to include in addition to this host's groups.

    @staticmethod
    def read_part(value: object) -> BackupEntry:
        return from_plain(value, BackupEntry, thing="an entry of the backup")


class RestoreDocument(Request[None], tag="restore"):
    key: str
    body: bytes


class GroupDocuments(Struct, kw_only=True):
    written_here: list[str]  # The documents that this host wrote.
    config: str
    files: dict[str, bytes]
    secrets: dict[str, bytes]  # The encrypted secrets.


class GetGroupDocuments(GroupRequest[GroupDocuments], tag="group documents"):
    pass


class GetGroupVersions(Request[dict[str, int]], tag="group versions"):
    pass
