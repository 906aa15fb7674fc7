"""Backup metadata, which records when a backup was made and where its data came from.

The record is written once the backup is complete, and is displayed during a restore. Backups made
by older Stead releases have no record, so their last change is used as their time.
"""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

from msgspec import Struct

from depot.server.storage.data_files import BACKUP
from depot.server.storage.locations import StorageLocations, strip_passwords
from steadlib.errors import StorageError
from steadlib.files import read_optional, write_atomic
from steadlib.limits import MIB


class BackupRecord(Struct, frozen=True):
    """The metadata of a backup.

    `created_us` is the backup's start time in microseconds since the Unix epoch. `of` holds the
    source depot's storage locations, without passwords.
    """

    created_us: int
    of: StorageLocations


def write(directory: Path, record: BackupRecord) -> None:
    safe_locations = replace(record.of, catalog=strip_passwords(record.of.catalog))
    text = json.dumps(
        {
            "made_us": record.created_us,
            "catalog": safe_locations.catalog,
            "blobs": safe_locations.blobs,
        },
        indent=2,
    )
    write_atomic(directory / BACKUP, f"{text}\n".encode(), mode=0o600, inherits_owner=True)


def read(directory: Path) -> BackupRecord | None:
    path = directory / BACKUP
    if (data := read_optional(path, limit=MIB)) is None:
        return None
    try:
        fields = json.loads(data)
        return BackupRecord(
            int(fields["made_us"]), StorageLocations(str(fields["catalog"]), str(fields["blobs"]))
        )
    except (ValueError, KeyError, TypeError) as error:
        raise StorageError(
            str(path),
            "is not a valid backup metadata file",
            next="delete the file; the backup can be restored without it",
        ) from error
