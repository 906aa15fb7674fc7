"""Locate the repository of a backup source, and the directories of transfers.

A *transfer* is a temporary directory with repositories that pass through the operator's machine.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from hart.root import Root
from supervisor.model.backups.backup_location import DEFAULT_LOCATION, BackupPlace
from supervisor.model.backups.backup_state import HOST_PLACE, HOST_REPOSITORY
from supervisor.model.backups.tasks import BackupSource, get_private_dir

PROJECT_SUFFIX: Final = ".project"  # That of the directory with a project's repositories.
TRANSFERRED_REPOSITORY: Final = "repository"
# The part of the log that an extract has, under the IDs of its copies.
RECOVERY_FILE: Final = "recovery.json"
# restic writes these in the opposite order, so each snapshot that is sent has all of its data.
REPOSITORY_PARTS: Final = ("config", "keys", "snapshots", "index", "data")


def get_transfers_dir(root: Root) -> Path:
    return get_private_dir(root, ".transfers")  # No service can have this name.


def name_combined_repository(directory: str) -> str:
    """Return the name of the backups that Stead 0.5.0 has made beside a project's, or ""."""
    is_of_project = directory.endswith(PROJECT_SUFFIX)
    return directory.removesuffix(PROJECT_SUFFIX).replace(".", "-") if is_of_project else ""


def is_on_hosts(place: str) -> bool:
    """Return whether each host may see other backups at a place."""
    return place == HOST_PLACE or BackupPlace.parse(place).kind == "folder"


def locate_copies(place: str) -> str:
    """Return the directory in which a copy host keeps what it has of the backups at a place."""
    return place if is_on_hosts(place) else f"{DEFAULT_LOCATION}/{place.rpartition('/')[2]}"


def locate_repository(root: Root, source: BackupSource) -> str:
    """Return the restic address of a source's backups."""
    if source.transfer:
        return str(get_transfers_dir(root) / source.transfer / TRANSFERRED_REPOSITORY)
    if source.place == HOST_PLACE:
        return str(get_private_dir(root, source.service) / HOST_REPOSITORY)
    return BackupPlace.parse(source.place).get_repository_address(source.service)
