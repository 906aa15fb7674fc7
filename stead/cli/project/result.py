"""The result of the commands that deploy a project, as `--json` prints it."""

from __future__ import annotations

from msgspec import UNSET, Struct, UnsetType


class Result(Struct, kw_only=True):
    service: str
    release: str
    commit: str | None
    has_uncommitted_changes: bool
    hosts: list[str]
    addresses: list[str]
    backup: str | UnsetType = UNSET  # The ID of the restored backup.
    resumed: bool | UnsetType = UNSET  # Whether an earlier restore was only completed.
    moments: dict[str, str] | UnsetType = UNSET  # The time of each kind of restored data.
