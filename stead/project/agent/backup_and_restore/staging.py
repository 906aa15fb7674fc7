"""Stage a backup next to the live data, without changing or stopping any service.

Files are downloaded and verified. Each dump is loaded into a new, empty database server, which is
then compared with the dump and shut down. The result is a complete data directory for each service.
Both real restores and the weekly restore test use this module.

A `kind` is a type of database server, such as "postgresql", and `SERVICE-KIND` is that server's
service. A backup's `copies` directory holds its settings and dumps. A `snapshot` is a backup's ID.
"""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from hart.installed.tree import InstalledPackage
from hart.runtime.backing_services import BACKING_SERVICES
from stead.project.agent import databases
from stead.project.agent.backup_and_restore.backups import (
    access_private_file,
    lock_backups,
    open_repository,
)
from stead.project.agent.backup_and_restore.restic import Repository
from stead.project.agent.channel import Channel
from stead.project.agent.data_directory import DataDirectory, chown_tree
from stead.project.agent.database_backups import sqlite, versions
from stead.project.agent.programs import DiskGuard, ProgramRunner
from stead.project.agent.projects import ensure_project_dir
from stead.project.agent_protocol.operations import DiscardStaged, FindBackup, StageBackup
from stead.project.agent_protocol.replies import ChosenBackup, StagedBackup
from stead.project.backups.backup_catalog import Snapshot
from stead.project.backups.lineage import choose_backup
from steadlib.errors import (
    ConflictError,
    DeniedError,
    FormatError,
    ServiceError,
    UnavailableError,
)
from steadlib.messages import from_plain
from supervisor.base import clock
from supervisor.cli.systemd.host_setup import add_user
from supervisor.model.projects.backup_state import is_in_future

# The version of the backup format. Format 1 backups record no version and contain only the `app`
# database of each server.
BACKUP_FORMAT: Final = 2
RESTORE_PURPOSE: Final = "restore"
JOURNAL_FILE: Final = "cutover.json"


@dataclass(frozen=True, slots=True)
class StagingArea:
    """The directories in which a project's data is staged for a restore or a restore test.

    A backup stores numeric owners, which differ between hosts. The staged data is therefore given
    to the user of its service.
    """

    service: str
    purpose: str

    @property
    def directories(self) -> list[DataDirectory]:
        names = (self.service, *(f"{self.service}-{kind}" for kind in databases.SERVERS))
        return [DataDirectory.locate(self.service, name) for name in names]

    def get_staged_path(self, directory: DataDirectory) -> Path:
        return directory.scratch / self.purpose / "data"

    def discard(self) -> None:
        shutil.rmtree(ensure_project_dir(self.service) / self.purpose, ignore_errors=True)
        for directory in self.directories:
            directory.remove_scratch(self.purpose)

    def stage(
        self,
        source: Repository,
        snapshot: str,
        packages: Mapping[str, str] | None = None,
        *,
        isolate: bool | None = None,
        say: Callable[[str], None],
    ) -> StagedBackup:
        """Download a backup and build the staged data directories from it.

        `packages` maps each service that will use the data to its package. If it is None, the
        backup is only tested, using the packages of the loaded services. `isolate` overrides the
        backup's isolation, which selects the users of services that are not loaded yet.
        """
        self.discard()
        downloads = ensure_project_dir(self.service) / self.purpose
        downloads.mkdir(mode=0o700)
        copies_dir = source.download(
            snapshot, ensure_project_dir(self.service) / "copies", downloads, DiskGuard(downloads)
        )
        settings = _read_settings(copies_dir, snapshot)
        if isolate is not None:
            settings.is_isolated = isolate
        # A format 1 backup has its dumps directly in the `copies` directory.
        kinds = [
            kind
            for kind in databases.SERVERS
            if (copies_dir / "servers" / kind).exists() or (copies_dir / kind).exists()
        ]
        if packages is not None:
            self._check_servers_are_used(snapshot, kinds, packages)
        differences = self._stage_files(source, snapshot, settings, copies_dir, packages)
        for kind in kinds:
            name = f"{self.service}-{kind}"
            title = BACKING_SERVICES[kind].title
            say(f"loading the backup into a new {title} server")
            package = databases.find_package(name, (packages or {}).get(name, ""))
            differences += [
                f"{title}: {difference}"
                for difference in self._load_server(kind, package, copies_dir, settings)
            ]
        shutil.rmtree(downloads)
        # Older backups contain Redis's data directory instead of a dump.
        if f"{self.service}-redis" in settings.folders:
            kinds.append("redis")
        settings.kinds = kinds
        settings.differences = differences
        return settings

    def _check_servers_are_used(
        self, snapshot: str, kinds: list[str], packages: Mapping[str, str]
    ) -> None:
        """Raise ConflictError if the backup has a database for which the project has no server."""
        for kind in kinds:
            if f"{self.service}-{kind}" not in packages:
                cause = (
                    f"contains a {BACKING_SERVICES[kind].title} database, but the project does not "
                    "use one"
                )
                raise ConflictError(
                    f"backup {snapshot}",
                    cause,
                    next="check out the commit that was deployed when the backup was created",
                )

    def _stage_files(
        self,
        source: Repository,
        snapshot: str,
        settings: StagedBackup,
        copies_dir: Path,
        packages: Mapping[str, str] | None,
    ) -> list[str]:
        """Download the saved data directories, and describe any SQLite databases that differ."""
        differences: list[str] = []
        for name, saved_path in settings.folders.items():
            if packages is not None and name not in packages:
                continue
            data = self._download_directory(source, snapshot, name, Path(saved_path))
            if name == self.service:
                differences += sqlite.restore_copies(copies_dir / "sqlite", data, settings.sqlite)
            if packages is not None:
                package = databases.find_package(name, packages[name])
                account = databases.find_account(name, package, isolate=settings.is_isolated)
                chown_tree(data, account)
                if name == f"{self.service}-redis":  # Older backups have no dump of Redis.
                    runner = databases.create_program_runner(
                        name, package, data, DiskGuard(data), isolate=settings.is_isolated
                    )
                    settings.version_changes += versions.adopt_data(runner, package, data)
        return differences

    def _download_directory(
        self, source: Repository, snapshot: str, name: str, saved_path: Path
    ) -> Path:
        directory = DataDirectory.locate(self.service, name)
        scratch = directory.make_scratch(self.purpose)
        downloaded = source.download(snapshot, saved_path, scratch / "download", DiskGuard(scratch))
        return downloaded.rename(self.get_staged_path(directory))

    def _load_server(
        self, kind: str, package: InstalledPackage, copies_dir: Path, settings: StagedBackup
    ) -> list[str]:
        """Load a dump into a new, staged database server, and return the differences."""
        directory = DataDirectory.locate(self.service, f"{self.service}-{kind}")
        server = databases.SERVERS[kind]
        account = databases.find_account(directory.name, package, isolate=settings.is_isolated)
        dump = copies_dir / "servers" / kind
        scratch = directory.make_scratch(self.purpose)
        scratch.chmod(0o711)  # The server's user must be able to reach the staged directory.
        self.get_staged_path(directory).mkdir(mode=0o700)
        chown_tree(self.get_staged_path(directory), account)
        runner = databases.create_program_runner(
            directory.name,
            package,
            self.get_staged_path(directory),
            DiskGuard(scratch, copies_dir),
            isolate=settings.is_isolated,
        )
        is_whole_server = dump.exists()  # This is false for a format 1 backup.
        differences: list[str] = []
        if not is_whole_server:
            dump.mkdir(parents=True)
            differences = self._dump_other_databases(
                kind, runner.with_directory(directory.path), dump
            )
            databases.LEGACY_DUMP_CONVERTERS[kind](
                runner, copies_dir / kind, BACKING_SERVICES[kind].account, dump
            )
        differences += server.load(runner, dump, compare=is_whole_server)
        settings.version_changes += versions.adopt_data(runner, package, dump)
        shutil.rmtree(dump)
        return differences

    def _dump_other_databases(self, kind: str, live: ProgramRunner, dump: Path) -> list[str]:
        """Dump the live server's other databases, which a format 1 backup does not contain."""
        try:
            if databases.is_loaded(live.service):
                with databases.start_servers(self.service):
                    databases.SERVERS[kind].dump(live, dump, skip=[BACKING_SERVICES[kind].account])
        except (ServiceError, UnavailableError) as error:
            for partial in list(dump.iterdir()):
                partial.unlink()
            return [
                (
                    "the backup contains only one database, and the other databases on this host "
                    f"cannot be preserved ({error})"
                )
            ]
        return []


def _read_settings(copies_dir: Path, snapshot: str) -> StagedBackup:
    """Read a backup's settings, or raise FormatError if its format is too new."""
    stored = json.loads((copies_dir / "settings.json").read_bytes())
    if stored.get("format", 1) > BACKUP_FORMAT:
        raise FormatError(
            f"backup {snapshot}",
            "was made by a newer version of Stead",
            next="upgrade Stead to the version that created the backup",
        )
    return from_plain(stored, StagedBackup, thing=f"backup {snapshot}")


def find_backup(request: FindBackup) -> ChosenBackup:
    """Return the requested backup (the newest by default) and the key that decrypts it."""
    key, snapshots = _find_key_and_snapshots(request)
    chosen = choose_backup(request.service, snapshots, request.snapshot, request.lineage)
    future_ids = [
        candidate.id for candidate in snapshots if is_in_future(candidate.at, clock.wall())
    ]
    return ChosenBackup(
        id=chosen.id,
        at=chosen.at,
        is_complete=chosen.is_complete,
        key=key,
        future=future_ids,
        host=chosen.host,
        newest_generation=max(snapshot.generation for snapshot in snapshots),
    )


def _find_key_and_snapshots(request: FindBackup) -> tuple[str, list[Snapshot]]:
    """Return the first of the request's keys that opens the repository, and all its backups."""
    location = request.place
    for key in request.keys:
        with suppress(DeniedError):
            return key, replace(
                open_repository(request.service, location), password=key
            ).list_snapshots()
    raise DeniedError(
        f"backups of {request.service}",
        "are encrypted with a key that is not on this machine",
        next="pass the key with --key FILE",
    )


def stage_backup(request: StageBackup, channel: Channel) -> StagedBackup:
    """Stage a backup for a cutover (the switch to the restored data), and return its settings."""
    add_user()
    area = StagingArea(request.service, RESTORE_PURPOSE)
    for directory in area.directories:
        directory.check_replaceable()
    with lock_backups(request.service):
        staged = area.stage(
            replace(open_repository(request.service, request.place), password=request.key),
            request.snapshot,
            request.packages,
            isolate=request.isolate,
            say=channel.say,
        )
    # A new host continues the backup's history, so that it can tell databases from uploads.
    if not access_private_file(request.service, sqlite.KNOWN_FILE):
        access_private_file(request.service, sqlite.KNOWN_FILE, json.dumps(list(staged.sqlite)))
    os.sync()
    return staged


def discard_staged_backup(request: DiscardStaged) -> None:
    # A cutover is unfinished, and rolling it back requires the staging area.
    if (ensure_project_dir(request.service) / JOURNAL_FILE).exists():
        return
    StagingArea(request.service, RESTORE_PURPOSE).discard()
    shutil.rmtree(ensure_project_dir(request.service) / "uploaded", ignore_errors=True)


OPERATIONS = (find_backup, stage_backup, discard_staged_backup)
