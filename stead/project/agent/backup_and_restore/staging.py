"""Agent operations that stage a project's backup for a restore, and discard the staged data."""

from __future__ import annotations

import json
import os
import shutil
from dataclasses import replace
from pathlib import Path

from stead.agent.channel import Channel
from stead.hosts.protocol import JOURNAL_FILE
from stead.project.agent.backup_and_restore import sources
from stead.project.agent.backup_and_restore.backups import open_data_set
from stead.project.agent.projects import ensure_project_dir
from stead.project.agent_protocol.operations import DiscardStaged, RepositoryAccess, StageBackup
from supervisor.backups.backup_manifest import StagedBackup
from supervisor.backups.database_backups import sqlite
from supervisor.backups.log_archive.repository import LogRepository
from supervisor.backups.staging import RESTORE_PURPOSE, StagingArea
from supervisor.model.storage.project_paths import PROJECTS_DIR
from supervisor.systemd.host_setup import add_user


def open_area(service: str, origin: str = "") -> StagingArea:
    """Return the area for a restore. `origin` is the project that has made the backup."""
    saved_dir = Path(PROJECTS_DIR, origin or service)
    data = open_data_set(service)
    return StagingArea(data, RESTORE_PURPOSE, saved_dir, origin, is_copy=bool(origin))


def stage_backup(request: StageBackup, channel: Channel) -> StagedBackup:
    """Stage a backup for a cutover (the switch to the restored data), and return its settings."""
    add_user()
    log = None
    if request.log is not None:
        log_access, recovery = request.log
        log = LogRepository(sources.open_source(request.service, log_access, is_log=True)), recovery
    access = RepositoryAccess(request.origin or request.service, request.place, request.key)
    area = open_area(request.service, request.origin)
    area = replace(area, log=log, dump_snapshot=request.dump_snapshot, later=request.later)
    for directory in area.directories:
        directory.check_replaceable()
    with area.data.lock():
        staged = area.stage(
            sources.open_source(request.service, access),
            request.snapshot,
            request.packages,
            isolate=request.isolate,
            say=channel.say,
        )
    # A new host continues the backup's history, so that it can tell databases from uploads.
    if not area.data.access_file(sqlite.KNOWN_FILE):
        area.data.access_file(sqlite.KNOWN_FILE, json.dumps(list(staged.sqlite)))
    os.sync()
    return staged


def discard_staged_backup(request: DiscardStaged) -> None:
    # A cutover is unfinished, and rolling it back requires the staging area.
    if (ensure_project_dir(request.service) / JOURNAL_FILE).exists():
        return
    open_area(request.service).discard()
    shutil.rmtree(ensure_project_dir(request.service) / "uploaded", ignore_errors=True)


OPERATIONS = (stage_backup, discard_staged_backup)
