"""What `stead restore` is asked to do for a project, and what it has done."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from stead.apply.options import ApplyOptions
from stead.files.completed_fleet import FleetWithBackups
from stead.files.project_directory import ProjectDirectory
from stead.files.project_file import Project
from supervisor.model.backups.data_loss import FILES
from supervisor.model.backups.tasks import RestorePoint, SavedGroup


class RestoreWish(Struct, frozen=True, kw_only=True):
    """The command's options. An infinite `at` is the latest moment."""

    backup_id: str = ""
    at: float | None = None
    before_release: str = ""
    directory: Path | None = None  # `--from`
    copy_hash: str = ""  # It identifies the backups in that directory, on any machine.
    origin: ProjectDirectory | None = None  # `--from-env`
    allows_differences: bool = False
    job_wait_s: float
    force: bool = False
    is_move: bool = False  # Whether the data moves to other hosts afterwards.

    @property
    def is_specific(self) -> bool:
        """Whether the user has chosen the data, and not only where to look for the newest."""
        has_moment = self.at is not None or bool(self.before_release)
        return bool(self.backup_id) or has_moment or self.origin is not None

    @property
    def text(self) -> str:
        """What tells this restore from another one."""
        environment = self.origin.project.environment if self.origin else ""
        copy_hash = "" if self.backup_id else self.copy_hash
        return repr((self.backup_id, self.at, self.before_release, copy_hash, environment))


class PreparedRestore(Struct, frozen=True, kw_only=True):
    """The apply that carries a restore out. `points` has each service's data."""

    fleet: FleetWithBackups
    options: ApplyOptions
    backup_id: str
    points: dict[str, RestorePoint]
    saved: SavedGroup | None = None  # The application's settings, if they are restored.
    is_recovery: bool = False


def name_kind(project: Project, service: str) -> str:
    """Return the kind of a service's data, such as `files` or `postgresql`."""
    return FILES if service == project.service else service.removeprefix(f"{project.service}-")
