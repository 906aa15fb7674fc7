"""Copy what one restore needs into a new repository, for a host that cannot read the source.

This *extract* has either one backup and any later one that completes its files, or a base backup of
PostgreSQL with the log to replay. Its key opens nothing else, so the receiving host never learns
the key of the source.
"""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

import msgspec

from steadlib.errors import NotFoundError
from steadlib.files import make_dirs
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_catalog import LOG_SUFFIX, Recovery
from supervisor.backups.newest_backup import SHORT_ID_LENGTH
from supervisor.backups.restic import Repository
from supervisor.backups.worker.restoring import choose_repositories, select
from supervisor.backups.worker.sources import open_source
from supervisor.client.local_root import ROOT
from supervisor.model.backups.source_paths import (
    RECOVERY_FILE,
    TRANSFERRED_REPOSITORY,
    get_transfers_dir,
)
from supervisor.model.backups.tasks import Extract


def extract(task: Extract) -> None:
    wish, directory = task.wish, get_transfers_dir(ROOT) / task.transfer
    assert wish.source is not None
    with open_source(wish.source) as opened:
        source = choose_repositories(opened, wish)
        selection = select(wish, source.list_snapshots(), source.list_entries())
        if selection is None:
            raise NotFoundError(wish.source.service, "has no backup", next="stead backup --list")
        make_dirs(directory, mode=0o700)
        path = directory / TRANSFERRED_REPOSITORY
        if selection.backup is not None:
            ids = [selection.backup.restic_id]
            if selection.later and source.backups.has_data_directory(selection.backup):
                ids.append(source.backups.resolve(selection.later.id))
            _copy(source.backups, ids, path, task.key)
            return
        assert selection.recovery is not None
        recovery = selection.recovery
        ids = [recovery.base.data_id, *(piece.id for piece in recovery.pieces)]
        copy = _copy(source.log.restic, ids, path.with_name(path.name + LOG_SUFFIX), task.key)
        renamed = _use_copied_ids(recovery, copy)
        (directory / RECOVERY_FILE).write_bytes(msgspec.json.encode(renamed))


def _copy(source: Repository, snapshot_ids: list[str], path: Path, key: str) -> Repository:
    variables = {"RESTIC_FROM_REPOSITORY": source.address, "RESTIC_FROM_PASSWORD": source.password}
    target = replace(source, address=str(path), password=key)
    target.run("init")
    receiver = replace(target, credentials={**source.credentials, **variables})
    receiver.run("copy", "--quiet", "--no-lock", *snapshot_ids, guard=DiskGuard(path))
    return target


def _use_copied_ids(recovery: Recovery, copy: Repository) -> Recovery:
    """Return a recovery with the IDs that restic has given to the copies of its snapshots."""
    rows = json.loads(copy.run("snapshots", "--json", "--no-lock").output) or []
    copied_ids = {row["original"][:SHORT_ID_LENGTH]: row["short_id"] for row in rows}

    def find_copy(snapshot_id: str) -> str:
        if snapshot_id not in copied_ids:  # restic only warns about a snapshot that has expired.
            raise NotFoundError("a part of PostgreSQL's log", "has just expired", next="try again")
        return str(copied_ids[snapshot_id])

    base = msgspec.structs.replace(recovery.base, data_id=find_copy(recovery.base.data_id))
    pieces = [msgspec.structs.replace(piece, id=find_copy(piece.id)) for piece in recovery.pieces]
    return Recovery(base=base, pieces=pieces, at=recovery.at)
