"""The requests and replies of `stead ring snapshot`."""

from msgspec import Struct

from supervisor.base.control.messages import Request


class SnapshotSaved(Struct, kw_only=True):
    ring: str
    groups: list[str]
    missing_secrets: list[str]


class SaveSnapshot(Request[SnapshotSaved], tag="ring snapshot save"):
    path: str


class SnapshotRestored(Struct, kw_only=True):
    groups: list[str]
    records: int
    secrets: int
    missing_secrets: list[str]
    # The missing secrets that the snapshot has, but that need a permit for their group.
    unpermitted_secrets: list[str] = []


class RestoreSnapshot(Request[SnapshotRestored], tag="ring snapshot restore"):
    path: str  # If empty, the object in `--ring-snapshot` is restored.
    force: bool = False  # Whether to restore although discovered hosts have not responded.
