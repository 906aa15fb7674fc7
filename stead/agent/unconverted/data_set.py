"""Describe the data that a project's backup job and its archiver save."""

from __future__ import annotations

from pathlib import Path

from steadlib.files import make_dirs
from supervisor.backups.data_set import DataSet
from supervisor.backups.databases import SERVERS
from supervisor.model.storage.project_paths import PROJECTS_DIR


def ensure_project_dir(service: str) -> Path:
    path = Path(PROJECTS_DIR, service)
    make_dirs(path, mode=0o700)
    return path


def open_data_set(service: str) -> DataSet:
    """Return a project's files and database servers. The server of a kind is `SERVICE-KIND`."""
    return DataSet(
        name=service,
        directory=ensure_project_dir(service),
        files_service=service,
        servers={kind: f"{service}-{kind}" for kind in SERVERS},
    )
