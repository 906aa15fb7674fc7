"""Stage the data that a restore has replaced, so that a further restore undoes it.

That data has every write until its service stopped, which no backup has. Its *record* is a file
beside it, whose name has the restore's undo ID. The data is copied, so a failed attempt keeps it.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

import msgspec
from msgspec import Struct

from hart.runtime.database_data import opens_data, read_redis_version
from steadlib.errors import ConflictError, NotFoundError, StorageError
from steadlib.files import write_atomic
from supervisor.backups import databases, work_directory
from supervisor.backups.data_directory import chown_tree
from supervisor.backups.data_set import DataSet
from supervisor.backups.database_backups import redis
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.programs import run_guarded
from supervisor.backups.restic import DETAIL_MAX
from supervisor.backups.staging import RESTORE_PURPOSE, StagingArea
from supervisor.base import clock
from supervisor.client.local_root import ROOT
from supervisor.model.backups.tasks import RestorePoint, Stage

# PostgreSQL's hooks would look for later commits on the members in this file, but their data is
# what the restore replaces.
REPLICAS_FILE: Final = "replicas"


class Record(Struct, frozen=True, kw_only=True):
    """The name of the directory with the replaced data, which is not kept if it was empty."""

    name: str
    replaced_at: float
    is_empty: bool


def _get_record_path(kept_dir: Path, undo_id: str) -> Path:
    return kept_dir / f"{undo_id}.json"


def write_record(former: Path, undo_id: str) -> None:
    record = Record(name=former.name, replaced_at=clock.wall(), is_empty=not any(former.iterdir()))
    write_atomic(_get_record_path(former.parent, undo_id), msgspec.json.encode(record), mode=0o600)


def stage(task: Stage, data: DataSet) -> RestorePoint:
    """Stage the data whose undo ID is the task's `backup_id`."""
    directory = data.locate(task.service)
    kept_dir = directory.make_replaced_data_dir()
    record = _read_record(kept_dir, task)
    former = kept_dir / record.name
    _require_usable(task, record, former)
    if not task.dry_run:
        directory.check_replaceable()
        area = StagingArea(data, RESTORE_PURPOSE, data.directory)
        with data.lock(), area.discard_after_failure():
            directory.make_scratch(RESTORE_PURPOSE)
            staged = area.get_staged_path(directory)
            if record.is_empty:
                staged.mkdir(mode=0o700)
            else:
                _copy(former, staged)
            if task.kind == "postgresql":
                (staged / REPLICAS_FILE).unlink(missing_ok=True)
            package = databases.find_package(task.service, task.release)
            chown_tree(staged, databases.find_account(task.service, package))
        os.sync()
    return RestorePoint(
        backup_id=task.backup_id,
        at=record.replaced_at,
        files_at=0.0 if task.kind else record.replaced_at,
        has_data=not record.is_empty,
        is_foreign=True,
    )


def _read_record(kept_dir: Path, task: Stage) -> Record:
    try:
        content = _get_record_path(kept_dir, task.backup_id).read_bytes()
    except FileNotFoundError:
        raise NotFoundError(task.backup_id, f"names no data of {task.service} here") from None
    return msgspec.json.decode(content, type=Record)


def _require_usable(task: Stage, record: Record, former: Path) -> None:
    subject = f"the data of {task.service} in {work_directory.unpin(former)}"
    advice = "choose a backup from stead backup --list"
    if record.is_empty:
        if task.kind:
            raise ConflictError(task.service, "had no database before that restore", next=advice)
    elif not any(former.glob("*")):
        raise ConflictError(subject, "has been deleted, or has been put back already", next=advice)
    elif task.kind == "postgresql" or (task.kind == "redis" and _has_redis_version(former)):
        package = databases.find_package(task.service, task.release)
        if not opens_data(ROOT, package.ident, former):
            raise ConflictError(subject, f"cannot be opened by {package.ident}", next=advice)


def _has_redis_version(former: Path) -> bool:
    return bool(read_redis_version(former / redis.SNAPSHOT_FILE))


def _copy(former: Path, staged: Path) -> None:
    result = run_guarded(
        ["cp", "-a", "--reflink=auto", "--", str(former), str(staged)],
        env={"PATH": os.environ["PATH"]},
        guard=DiskGuard(staged.parent),
    )
    if not result.ok:
        detail = result.error_output.decode(errors="replace").strip()[:DETAIL_MAX]
        raise StorageError(str(work_directory.unpin(former)), f"cannot be copied: {detail}")
