"""Back up a fleet's service, and archive its log if it is PostgreSQL.

The *log* is the write-ahead log, and the *place* is the backup location. A task's `saved`, `tested`
and `dumped` are the times of the group's last backup, restore test and full dump, which another
host may have made. Its `owner` names this host's copy of the data, and its `checkpoint` dates that.
"""

from __future__ import annotations

import shutil
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from steadlib.errors import NotFoundError
from supervisor.backups import databases
from supervisor.backups.backup_job import record_run, run_steps
from supervisor.backups.backup_manifest import APPLICATION
from supervisor.backups.backup_subject import Subject
from supervisor.backups.data_set import DataSet
from supervisor.backups.database_backups import sqlite
from supervisor.backups.log_archive.archiver import DEFAULT_PACE, Archiver, Pace
from supervisor.backups.log_rules import FLEET_SAVE_S, ServerAddress
from supervisor.backups.restic import CHECKPOINT_TAG, INTERIM_TAG, OWNER_TAG, Repository
from supervisor.backups.worker.task_data_set import (
    ServiceArchiveHost,
    ServiceSettings,
    get_place,
    open_data_set,
)
from supervisor.base import clock
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from supervisor.model.backups.backup_state import HOST_PLACE, BackupState
from supervisor.model.backups.generations import format_generation
from supervisor.model.backups.log_state import LEASE_FILE
from supervisor.model.backups.source_paths import PROJECT_SUFFIX
from supervisor.model.backups.tasks import ArchiveLog, BackUp

# Each save is a snapshot, so the superseded ones expire sooner than in a project.
FLEET_PACE: Final = Pace(
    reading_s=0.9, save_s=FLEET_SAVE_S, retention_s=600.0, grace_s=600.0, prune_s=3600.0
)
# In a directory on the host's own disk, the log is no safer than in the spool.
OWN_DISK_PACE: Final = Pace(counts_spool=True)
TRIALS_DIR: Final = ".trials"  # No service can have this name.


def back_up(task: BackUp) -> None:
    if task.is_trial:
        with _open_trial_data_set(task) as data:
            _save(task, data)
    else:
        _save(task, open_data_set(task))


@contextmanager
def _open_trial_data_set(task: BackUp) -> Iterator[DataSet]:
    """Yield a temporary data set. It has the service's lock, because both stage in one place."""
    own = open_data_set(replace(task, location=None))
    directory = own.directory.with_name(TRIALS_DIR) / task.service
    with own.lock():
        shutil.rmtree(directory, ignore_errors=True)  # A killed worker has left it.
        try:
            data = open_data_set(task, directory)
            data.access_file(sqlite.KNOWN_FILE, own.access_file(sqlite.KNOWN_FILE))
            yield data
        finally:
            shutil.rmtree(directory, ignore_errors=True)


def _save(task: BackUp, data: DataSet) -> None:
    place = get_place(task)
    with data.lock():
        _continue_history(data, task)
        with record_run(data, is_first=not task.has_data):
            state = data.read_state()
            # Older versions stored another host's time in `saved`, but never its `sequence`.
            was_used = bool(state.saved and state.sequence) and place != HOST_PLACE
            # The default location is no share, and restored data has no earlier backups to miss.
            is_default = place.startswith(f"{DEFAULT_LOCATION}/")
            was_used = was_used and not (is_default and _is_restored_since(task, state))
            prepare_repository(data.open_repository(), was_used=was_used)
            package = databases.find_package(task.service, task.group.release)
            packages = {task.kind or APPLICATION: package}
            settings = ServiceSettings(
                config={},
                secrets={},
                releases={name: str(item.ident) for name, item in packages.items()},
                group=task.group,
                has_data=task.has_data,
            )
            tags = [f"{OWNER_TAG}{task.owner}", f"{CHECKPOINT_TAG}{task.checkpoint}"]
            subject = Subject(
                data=data,
                generation=task.generation,
                packages=packages,
                collect_settings=lambda: settings,
                archive=ServiceArchiveHost(data, place, task.generation, task.login),
                archives_log=task.login is not None,
                needs_dump=task.needs_dump,
                test_command=f"stead backup --service {task.service} --test",
                outdated_advice="if this fleet has been replaced, stop it; otherwise, run "
                f"stead --on HOST svc accept-data {task.service}",
                tags=[*tags, INTERIM_TAG] if task.is_interim else tags,
                saves_packages=place != HOST_PLACE,
            )
            run_steps(
                subject, test=task.test, is_scheduled=task.is_scheduled, may_expire=task.may_expire
            )


def _is_restored_since(task: BackUp, state: BackupState) -> bool:
    """Return whether a restore follows the last backup. That of a project may spare a service."""
    is_project_restored = task.project_generation > format_generation(state.saved)
    return task.generation > state.generation or is_project_restored


def prepare_repository(repository: Repository, *, was_used: bool) -> None:
    """Create a missing repository, unless this host has used a directory that is now missing.

    That directory may only be unmounted.
    """
    if not (was_used and repository.is_local):
        repository.create()
    elif not Path(repository.address, "config").exists():
        directory = Path(repository.address).parent
        is_default = (
            str(directory.parent) == DEFAULT_LOCATION and directory.suffix == PROJECT_SUFFIX
        )
        remedy = "run stead up" if is_default else "set backup-to to another location"
        raise NotFoundError(
            f"the backups in {repository.address}",
            "no longer exist",
            next=f"mount their file system; if they are lost, {remedy}",
        )


def _continue_history(data: DataSet, task: BackUp) -> None:
    """Adopt the group's location, and the times of a later backup by another host.

    A directory may be on each host's own disk, so there a host relies only on its own backups.
    """
    state = data.read_state()
    if state.place != get_place(task):
        state = state.for_new_place(get_place(task), clock.wall())
    if task.saved > state.saved and not state.is_on_data_host:
        state = replace(
            state,
            saved=task.saved,
            generation=task.saved_generation,
            tested=task.tested,
            dumped=task.dumped,
        )
    data.write_state(state.for_generation(task.generation))


def archive_log(task: ArchiveLog, stop: threading.Event) -> None:
    def find_server() -> ServerAddress:
        if task.remote_release:
            return ServerAddress(task.login.host, task.login.port, task.remote_release)
        return ServerAddress("", task.login.port, str(databases.find_package(task.service).ident))

    host = ServiceArchiveHost(open_data_set(task), get_place(task), task.generation, task.login)
    lease_file = host.directory / LEASE_FILE if task.has_lease else None
    Archiver(host, find_server, choose_pace(task), lease_file).run(stop)


def choose_pace(task: ArchiveLog) -> Pace:
    """Return how often the log is saved. A project leaves the last seconds to its copy host."""
    place = get_place(task)
    if task.remote_release:
        return OWN_DISK_PACE
    if not place.endswith(PROJECT_SUFFIX):
        return FLEET_PACE
    return OWN_DISK_PACE if place.startswith(f"{DEFAULT_LOCATION}/") else DEFAULT_PACE
