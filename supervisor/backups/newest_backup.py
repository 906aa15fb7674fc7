"""Find a backup by its ID, or decide which one is the newest of the current data.

Each restore or move begins a new *generation* of the data, and each backup names the generation
that it contains. A later backup of an earlier generation comes from a host that was replaced.
"""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime
from typing import Final

from msgspec import Struct

from steadlib.errors import ConflictError, NotFoundError
from supervisor.backups.snapshots import Snapshot, has_competing_writers

SHORT_ID_LENGTH: Final = 8  # The length of restic's short snapshot IDs.
LISTED_BACKUPS_MAX: Final = 10  # The maximum number of backups that an error message lists.


class Lineage(Struct, frozen=True, kw_only=True):
    """What the reachable hosts and the user's machine know about the current generation.

    `base_backup` is the backup that the generation began with. It is only set if no newer backup
    is within reach. `unreachable_hosts` may have a newer generation. `is_in_use` means that the
    data host has backed up this generation, so that a newer one is unexpected. `has_turns` means
    that the members of a group take turns in writing the backups.
    """

    generation: int = 0
    base_backup: str = ""
    unreachable_hosts: Sequence[str] = ()
    is_in_use: bool = False
    has_turns: bool = False


def choose_backup(
    service: str, snapshots: Sequence[Snapshot], backup_id: str, lineage: Lineage
) -> Snapshot:
    """Return the backup with the given ID, or else the newest one of the current generation.

    `snapshots` must be sorted. Raise NotFoundError if there is no such backup, and ConflictError
    if the user has to choose one.
    """
    short_id = backup_id[:SHORT_ID_LENGTH]
    matching = [snapshot for snapshot in snapshots if snapshot.id.startswith(short_id)]
    if not matching:
        raise NotFoundError(
            f"backup {backup_id or f'of {service}'}",
            f"does not exist; available backups: {format_listing(snapshots) or 'none'}",
        )
    if backup_id:
        return matching[-1]
    generation = max(lineage.generation, *(snapshot.generation for snapshot in snapshots))
    current = [snapshot for snapshot in snapshots if snapshot.generation == generation]
    if lineage.unreachable_hosts and generation == lineage.generation:
        reason = f"may be older than the data on {lineage.unreachable_hosts[0]} (unreachable)"
    elif generation > lineage.generation and lineage.is_in_use and not lineage.unreachable_hosts:
        reason = f"show that the project has moved to {current[-1].host}, so check stead.toml"
    elif not current and snapshots[-1].id == lineage.base_backup:
        return snapshots[-1]
    elif not current:
        reason = "were all made before the data was last restored or moved"
    elif lineage.has_turns:
        return current[-1]
    elif has_competing_writers(current) or has_unknown_successor(snapshots, current[-1]):
        reason = "were written by two hosts, so the newest backup may contain outdated data"
    else:
        return current[-1]
    raise ConflictError(
        f"the available backups of {service}",
        f"{reason}: {format_listing(snapshots)}",
        next="run the command again with the ID of the backup to restore",
    )


def has_unknown_successor(snapshots: Sequence[Snapshot], newest: Snapshot) -> bool:
    """Return whether a new host wrote backups of generation 0 after the newest backup.

    An older version of Stead may have moved the data to that host without starting a generation.
    """
    position = snapshots.index(newest)
    earlier_writers = {snapshot.writer for snapshot in snapshots[: position + 1]}
    return any(
        snapshot.generation == 0 and snapshot.writer not in earlier_writers
        for snapshot in snapshots[position + 1 :]
    )


def format_listing(snapshots: Sequence[Snapshot]) -> str:
    return ", ".join(
        f"{snapshot.id} ({snapshot.host or 'unknown host'}, "
        f"{datetime.fromtimestamp(snapshot.at, UTC):%Y-%m-%dT%H:%M:%SZ})"
        for snapshot in snapshots[-LISTED_BACKUPS_MAX:]
    )
