"""Parse the keys of a fleet file that concern backups and data.

In [fleet], `backup-to` is the *location* and `backup-at` the schedule. The fleet `shop` with the
location `s3://bucket/backups` stores its backups at the *place* `s3://bucket/backups/shop.fleet`.

Projects share a ring, so their *backup name* is that of their owner, as in `shop.staging.project`.
A fleet's is the name of its ring. The place is named after it.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from stead.hosts.backup_schedule import BACKUPS_DISABLED, check_backup_schedule
from steadlib.errors import FormatError
from steadlib.fields import Fields
from supervisor.fleet.core.declaration import DeclaredBackups
from supervisor.fleet.core.declaration_validation import SHARE_PATH
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.model.backups.backup_location import DEFAULT_LOCATION, BackupPlace
from supervisor.model.backups.source_paths import PROJECT_SUFFIX
from supervisor.model.spec.spec import validate_service_name

BACKUP_KEYS: Final = ("backup-to", "backup-at", "backup-copy-role")
DATA_KEYS: Final = ("disposable-data", "separate-data", "shared-data", "data-from")
ACCESS_SECRET: Final = "backup_access"  # noqa: S105  The name of the secret for the location.
PLACE_SUFFIX: Final = ".fleet"  # A project with the fleet's name may use the same location.


class BackupEntry(Struct, frozen=True, kw_only=True):
    """`place` is the fleet's own directory at the location, or "" if there is no location."""

    place: str = ""
    schedule: str = ""
    is_declined: bool = False  # Whether the file says that it wants no backups.
    copy_role: str = ""  # The role of the hosts that keep a copy of the backups or of the log.


class DataEntry(Struct, frozen=True, kw_only=True):
    """A service's keys. `source` is its former name, whose data it takes over."""

    is_disposable: bool = False  # It needs no backup, and may start empty.
    is_separate: bool = False  # Each of its hosts may keep its own, different files.
    share: str = ""  # `shared-data`, the mount point of storage that its hosts share.
    source: str | None = None  # `data-from`. An empty string asks for an empty start.


def name_backups(ring: str, owner: str) -> str:
    return ring if owner == FLEET_FILE else owner + PROJECT_SUFFIX


def is_of_project(backup_name: str) -> bool:
    return backup_name.endswith(PROJECT_SUFFIX)


def name_directory(backup_name: str) -> str:
    """Return the name of an owner's directory at a location."""
    return backup_name if is_of_project(backup_name) else backup_name + PLACE_SUFFIX


def parse_backups(settings: Fields, owner: str = FLEET_FILE) -> BackupEntry:
    location, schedule = settings.text("backup-to", ""), settings.text("backup-at", "")
    if "backup-at" in settings:
        check_backup_schedule(schedule, settings.subject)
    if schedule == BACKUPS_DISABLED:
        return BackupEntry(is_declined=True)
    copy_role = settings.text("backup-copy-role", "")
    if copy_role and not location:
        cause = "has backup-copy-role, which needs backup-to"
        advice = f'add backup-to = "{DEFAULT_LOCATION}"; or remove backup-copy-role'
        raise FormatError(settings.subject, cause, next=advice)
    if not location:
        return BackupEntry(schedule=schedule)
    BackupPlace.parse(location)  # This only validates it.
    if not (name := name_backups(settings.text("name", ""), owner)):
        cause = "has backup-to, but no name under which to store the backups"
        raise FormatError(settings.subject, cause, next='add name = "NAME"')
    if owner == FLEET_FILE and is_of_project(name):
        cause = f"has backup-to, but names that end with {PROJECT_SUFFIX} are reserved for projects"
        raise FormatError(settings.subject, cause, next="choose another name")
    place = f"{location.rstrip('/')}/{name_directory(name)}"
    BackupPlace.parse(place)
    return BackupEntry(place=place, schedule=schedule, copy_role=copy_role)


def format_location(place: str) -> str:
    """Return the value of `backup-to` that results in a place."""
    location = place.rpartition("/")[0]
    return f"{location}/" if location.endswith(":") or not location else location


def format_schedule(backups: DeclaredBackups) -> str:
    """Return the value of `backup-at`, or "" for the default."""
    return BACKUPS_DISABLED if backups.is_declined else backups.schedule


def parse_data(table: Fields) -> DataEntry:
    source = table.text("data-from", None)
    entry = DataEntry(
        is_disposable=table.flag("disposable-data", default=False),
        is_separate=table.flag("separate-data", default=False),
        share=_parse_share(table),
        source=validate_service_name(source) if source else source,
    )
    if entry.is_disposable and entry.source:
        cause = "has both disposable-data and data-from"
        raise FormatError(table.subject, cause, next="remove one of them")
    if entry.share and (entry.is_disposable or entry.is_separate):
        other_key = "disposable-data" if entry.is_disposable else "separate-data"
        cause = f"has both shared-data and {other_key}"
        raise FormatError(table.subject, cause, next="remove one of them")
    return entry


def _parse_share(table: Fields) -> str:
    text = table.text("shared-data", "")
    if text and not SHARE_PATH.fullmatch(text.rstrip("/")):
        raise table.build_type_error("shared-data", "a mount point, such as /mnt/shared")
    return text.rstrip("/")
