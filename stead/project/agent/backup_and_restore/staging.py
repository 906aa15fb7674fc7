"""Agent operations that stage a project's backup for a restore, and discard the staged data."""

from __future__ import annotations

import shutil
from pathlib import Path

from stead.hosts.protocol import JOURNAL_FILE
from stead.project.agent.backup_and_restore.backups import open_data_set
from stead.project.agent.projects import ensure_project_dir
from stead.project.agent_protocol.operations import DiscardStaged
from supervisor.backups.staging import RESTORE_PURPOSE, StagingArea
from supervisor.model.storage.project_paths import PROJECTS_DIR


def open_area(service: str, origin: str = "") -> StagingArea:
    """Return the area for a restore. `origin` is the project that has made the backup."""
    saved_dir = Path(PROJECTS_DIR, origin or service)
    data = open_data_set(service)
    return StagingArea(data, RESTORE_PURPOSE, saved_dir, origin, is_copy=bool(origin))


def discard_staged_backup(request: DiscardStaged) -> None:
    # A cutover is unfinished, and rolling it back requires the staging area.
    if (ensure_project_dir(request.service) / JOURNAL_FILE).exists():
        return
    open_area(request.service).discard()
    shutil.rmtree(ensure_project_dir(request.service) / "uploaded", ignore_errors=True)


OPERATIONS = (discard_staged_backup,)
