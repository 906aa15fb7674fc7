"""Stage a backup next to the live data, without changing or stopping any service.

Files are downloaded and verified. Each dump is loaded into a new, empty database server, which is
then compared with the dump and shut down. The result is a complete data directory for each service.
Both real restores and the weekly restore test use this module.

A *data set* is the services that share one backup, such as `shop` and `shop-postgresql`. A `kind`
is a type of database server, such as "postgresql". PostgreSQL's *log* is its archived write-ahead
log (WAL). A backup contains these paths:

    SAVED_DIR/copies/settings.json   the backup's manifest: its format, releases and secrets
    SAVED_DIR/copies/servers/KIND/   the dump of a whole database server
    SAVED_DIR/copies/sqlite/         consistent copies of the application's SQLite databases
    SAVED_DIR/packages/              the *kept packages*, which were running at the time
    (paths in the manifest)          the application's data directory, unmodified

Format 1 has only each server's `app` database, in the file `copies/KIND`. Format 2 is shown above.
Format 3 has no dump of PostgreSQL, whose data must come from the log.
"""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_data import get_major_version, opens_data
from hart.runtime.local_files import is_data_dir_empty
from steadlib.errors import (
    ConflictError,
    FormatError,
    NotFoundError,
    ServiceError,
    SteadError,
    UnavailableError,
)
from steadlib.messages import from_plain
from supervisor.backups import databases, kept_packages, later_files
from supervisor.backups.backup_manifest import StagedBackup
from supervisor.backups.data_directory import DataDirectory, chown_tree
from supervisor.backups.data_set import DataSet
from supervisor.backups.database_backups import (
    major_versions,
    postgresql,
    postgresql_detach,
    sqlite,
)
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_archive.replay import replay
from supervisor.backups.log_archive.repository import LogRepository
from supervisor.backups.log_catalog import Recovery
from supervisor.backups.programs import ProgramRunner
from supervisor.backups.restic import COPIES_DIR, Repository
from supervisor.backups.snapshots import LaterBackup
from supervisor.client.local_root import ROOT

BACKUP_FORMAT: Final = 3  # The newest format that can be read. A format 1 backup records none.
RESTORE_PURPOSE: Final = "restore"


@dataclass(frozen=True, slots=True)
class StagingArea:
    """The directories in which a data set is staged for a restore or a restore test.

    A backup stores numeric owners, which differ between hosts. The staged data is therefore given
    to the user of its service.

    `purpose`, such as "restore" or "test", names the directories, so that both can exist at once.
    `saved_dir` is the data set's private directory as it was on the host that made the backup.
    `origin` is the data set that made the backup, if that had another name. With `is_copy`, the
    original may still run, as in another environment. PostgreSQL's data comes
    from `log` or from the backup `dump_snapshot`, if one of them is set. The backup `later`
    completes the application's files.
    """

    data: DataSet
    purpose: str
    saved_dir: Path
    origin: str = ""
    is_copy: bool = False
    log: tuple[LogRepository, Recovery] | None = None
    dump_snapshot: str = ""
    later: LaterBackup | None = None

    @property
    def directories(self) -> list[DataDirectory]:
        return list(map(self.data.locate, self.data.services))

    def get_staged_path(self, directory: DataDirectory) -> Path:
        return directory.scratch / self.purpose / "data"

    def discard(self) -> None:
        shutil.rmtree(self.data.directory / self.purpose, ignore_errors=True)
        for directory in self.directories:
            directory.remove_scratch(self.purpose)

    @contextmanager
    def discard_after_failure(self) -> Iterator[None]:
        try:
            yield
        except BaseException:
            self.discard()
            raise

    def _begin(self) -> Path:
        """Discard any earlier attempt, and return an empty directory for downloads."""
        self.discard()
        downloads = self.data.directory / self.purpose
        downloads.mkdir(mode=0o700)
        return downloads

    def stage(
        self,
        source: Repository,
        backup_id: str,
        packages: Mapping[str, str] | None = None,
        *,
        isolate: bool | None = None,
        say: Callable[[str], None],
    ) -> StagedBackup:
        """Download a backup and build the staged data directories from it.

        `packages` maps each service that will use the data to its package. If it is None, the
        backup is only tested, using the packages of the loaded services. `isolate` overrides the
        backup's isolation, which selects the users of services that are not loaded yet.

        The result begins as the backup's manifest. The methods below read the manifest's fields,
        and add their outcome: `version_changes`, `replayed_until`, `log_notes` and
        `has_later_files`.
        """
        downloads = self._begin()
        copies_dir = self._download_copies(source, backup_id, downloads)
        staged = read_manifest(copies_dir, backup_id)
        if packages is None and staged.releases:  # A test also verifies the kept packages.
            kept = self.saved_dir / kept_packages.DIRECTORY
            shutil.rmtree(source.download(backup_id, kept, downloads, DiskGuard(downloads)))
        if isolate is not None:
            staged.is_isolated = isolate
        # A format 1 backup has its dumps directly in the `copies` directory.
        kinds = [
            kind
            for kind in self.data.servers
            if (copies_dir / "servers" / kind).exists()
            or (copies_dir / kind).exists()
            or (kind == "postgresql" and self.log is not None)
        ]
        if packages is not None:
            self._check_servers_are_used(backup_id, kinds, packages)
            if "postgresql" in (staged.groups.keys() & self.data.servers.keys()) - set(kinds):
                cause = "needs PostgreSQL's log, which your version of Stead cannot replay"
                raise FormatError(f"backup {backup_id}", cause, next="upgrade Stead")
        differences = self._stage_files(source, backup_id, staged, copies_dir, packages)
        for kind in kinds:
            name = self.data.servers[kind]
            title = BACKING_SERVICES[kind].title
            say(f"loading the backup into a new {title} server")
            package = databases.find_release(name, (packages or {}).get(name, ""))
            differences += [
                f"{title}: {difference}"
                for difference in self._load_server(kind, package, copies_dir, staged)
            ]
        shutil.rmtree(downloads)
        # Older backups contain Redis's data directory instead of a dump.
        if f"{self.origin or self.data.name}-redis" in staged.folders:
            kinds.append("redis")
        staged.kinds = kinds
        staged.differences = differences
        return staged

    def stage_log(self, package: InstalledPackage) -> StagedBackup:
        """Build PostgreSQL's data from `log` alone, for a data set that has nothing else."""
        downloads = self._begin()
        staged = StagedBackup(config={}, secrets={}, kinds=["postgresql"])
        staged.differences = self._load_server("postgresql", package, downloads, staged)
        shutil.rmtree(downloads)
        return staged

    def stage_stopped_server(
        self, writer: InstalledPackage, package: InstalledPackage
    ) -> list[str]:
        """Load the live data of PostgreSQL `writer` into `package`, and return the differences."""
        downloads, directory = self._begin(), self.data.locate(self.data.servers["postgresql"])
        dump = downloads / "servers/postgresql"
        dump.mkdir(parents=True)
        live = databases.create_program_runner(
            directory.name, writer, directory.path, DiskGuard(downloads)
        )
        with postgresql.serve_in_place(live):
            differences = postgresql.dump(live, dump)  # What it omits would be lost.
        staged = StagedBackup(config={}, secrets={})
        differences += self._load_server("postgresql", package, downloads, staged)
        shutil.rmtree(downloads)
        return differences

    def _download_copies(self, source: Repository, backup_id: str, downloads: Path) -> Path:
        saved_path = self.saved_dir / COPIES_DIR
        copies_dir = source.download(backup_id, saved_path, downloads, DiskGuard(downloads))
        if self.log or self.dump_snapshot:
            shutil.rmtree(copies_dir / "servers/postgresql", ignore_errors=True)
        if self.dump_snapshot:
            dump = saved_path / "servers/postgresql"
            source.download(self.dump_snapshot, dump, downloads, DiskGuard(downloads))
        return copies_dir

    def _check_servers_are_used(
        self, backup_id: str, kinds: list[str], packages: Mapping[str, str]
    ) -> None:
        """Raise ConflictError if the backup has a database for which the project has no server."""
        for kind in kinds:
            if self.data.servers[kind] not in packages:
                cause = (
                    f"contains a {BACKING_SERVICES[kind].title} database, but the project does not "
                    "use one"
                )
                raise ConflictError(
                    f"backup {backup_id}",
                    cause,
                    next="check out the commit that was deployed when the backup was created",
                )

    def _stage_files(
        self,
        source: Repository,
        backup_id: str,
        staged: StagedBackup,
        copies_dir: Path,
        packages: Mapping[str, str] | None,
    ) -> list[str]:
        """Download the saved data directories, and describe what differs from the backups."""
        differences: list[str] = []
        for saved_name, saved_path in staged.folders.items():
            # A backup from another environment has that project's service names. For example, the
            # saved `shop-redis` is staged as `shop-staging-redis`.
            name = self.data.name + saved_name.removeprefix(self.origin or self.data.name)
            if packages is not None and name not in packages:
                continue
            data = self._download_directory(source, backup_id, name, Path(saved_path))
            if name == self.data.files_service:
                differences += self._add_later_files(source, saved_name, data, staged)
                differences += sqlite.restore_copies(copies_dir / "sqlite", data, staged.sqlite)
            if packages is not None:
                package = databases.find_package(name, packages[name])
                account = databases.find_account(name, package, isolate=staged.is_isolated)
                chown_tree(data, account)
                if name == self.data.servers.get("redis"):  # Older backups have no dump of Redis.
                    runner = databases.create_program_runner(
                        name, package, data, DiskGuard(data), isolate=staged.is_isolated
                    )
                    staged.version_changes += major_versions.adopt_data(runner, package, data)
        return differences

    def _add_later_files(
        self, source: Repository, saved_name: str, data: Path, staged: StagedBackup
    ) -> list[str]:
        """Complete a staged directory from the later backup, or describe why that is impossible."""
        if (later := self.later) is None:
            return []
        downloads = self.data.directory / self.purpose / "later"
        try:
            manifest_path = source.locate_copies(later.id) / "settings.json"
            path = source.download(later.id, manifest_path, downloads, DiskGuard(downloads.parent))
            manifest = read_manifest(path.parent, later.id)
            if saved_name not in manifest.folders:
                return []
            saved_path, sqlite_names = (
                Path(manifest.folders[saved_name]),
                [*staged.sqlite, *manifest.sqlite],
            )
            downloaded = later_files.download(source, later, saved_path, data, sqlite_names)
        except (NotFoundError, UnavailableError) as error:
            return [f"the newer files in backup {later.id} cannot be read ({error.cause})"]
        if downloaded is not None:
            later_files.merge(downloaded, data)
        staged.has_later_files = True
        return []

    def _download_directory(
        self, source: Repository, backup_id: str, name: str, saved_path: Path
    ) -> Path:
        directory = self.data.locate(name)
        scratch = directory.make_scratch(self.purpose)
        downloaded = source.download(
            backup_id, saved_path, scratch / "download", DiskGuard(scratch)
        )
        return downloaded.rename(self.get_staged_path(directory))

    def create_runner(
        self, directory: DataDirectory, package: InstalledPackage, *, isolate: bool = False
    ) -> ProgramRunner:
        """Create an empty staged directory, and return a runner for a server's programs in it."""
        account = databases.find_account(directory.name, package, isolate=isolate)
        scratch = directory.make_scratch(self.purpose)
        scratch.chmod(0o711)  # The server's user must be able to reach the staged directory.
        self.get_staged_path(directory).mkdir(mode=0o700)
        chown_tree(self.get_staged_path(directory), account)
        return databases.create_program_runner(
            directory.name,
            package,
            self.get_staged_path(directory),
            DiskGuard(scratch, self.data.directory),
            isolate=isolate,
        )

    def _load_server(
        self, kind: str, package: InstalledPackage, copies_dir: Path, staged: StagedBackup
    ) -> list[str]:
        """Build a new, staged database server, and return the differences."""
        directory = self.data.locate(self.data.servers[kind])
        runner = self.create_runner(directory, package, isolate=staged.is_isolated)
        if kind == "postgresql" and self.log is not None:
            differences = self._replay_log(runner, package, copies_dir, staged)
        else:
            differences = self._load_dump(kind, runner, package, copies_dir, staged)
        if kind == "postgresql" and self.is_copy:
            # A copy in another environment must not use the original's subscriptions or archive.
            differences += postgresql_detach.detach(runner, directory.path, copies_dir)
        return differences

    def _replay_log(
        self,
        runner: ProgramRunner,
        package: InstalledPackage,
        copies_dir: Path,
        staged: StagedBackup,
    ) -> list[str]:
        """Replay the log. If `package` cannot open the result, dump that and load the dump."""
        assert self.log is not None
        repository, recovery = self.log
        try:
            writer = _find_writer(recovery.release, staged.releases.get("postgresql"), package)
            replayer = databases.create_program_runner(
                runner.service, writer, runner.directory, runner.guard, isolate=staged.is_isolated
            )
            replayed = replay(replayer, repository, recovery)
        except SteadError as error:
            error.data["is_log"] = True  # The client can try another copy of the log.
            raise
        staged.replayed_until, staged.log_notes = replayed.at, replayed.notes
        # Only the major version that has written the log can replay it. `package` may be a later
        # one.
        if opens_data(ROOT, package.ident, runner.directory):
            return replayed.differences
        dump = copies_dir / "servers/postgresql"
        dump.mkdir(parents=True)
        with postgresql.serve_privately(replayer):
            staged.log_notes += postgresql.dump(replayer, dump)
        settings_file = f"{postgresql.DATA_SUBDIRECTORY}/{postgresql.SETTINGS_FILE}"
        runner.run("cat", settings_file, target=dump / postgresql.SETTINGS_FILE)
        runner.run("rm", "-r", postgresql.DATA_SUBDIRECTORY)
        differences = self._load_dump("postgresql", runner, package, copies_dir, staged)
        return replayed.differences + differences

    def _load_dump(
        self,
        kind: str,
        runner: ProgramRunner,
        package: InstalledPackage,
        copies_dir: Path,
        staged: StagedBackup,
    ) -> list[str]:
        directory = self.data.locate(runner.service)
        server, dump = databases.SERVERS[kind], copies_dir / "servers" / kind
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
        # The package refuses data from another version until that data is marked as its own.
        staged.version_changes += major_versions.adopt_data(runner, package, dump)
        shutil.rmtree(dump)
        return differences

    def _dump_other_databases(self, kind: str, live: ProgramRunner, dump: Path) -> list[str]:
        """Dump the live server's other databases, which a format 1 backup does not contain."""
        try:
            # On a new host, the service is loaded, and waits for this data.
            if databases.is_loaded(live.service) and not is_data_dir_empty(live.directory):
                with databases.start_servers(self.data.servers):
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


def _find_writer(logged: str, saved: str | None, package: InstalledPackage) -> InstalledPackage:
    """Return the release that has written the log, or another one of its major version."""
    major = get_major_version(Ident.parse(logged))
    for ident in map(Ident.parse, filter(None, (logged, saved, str(package.ident)))):
        if get_major_version(ident) == major and (writer := InstalledTree(ROOT).find(ident)):
            return writer
    raise NotFoundError(
        logged,
        "has written the log, but neither a host nor the backup has this release",
        next=f"add the ID of a backup that was made with PostgreSQL {major}",
    )


def read_manifest(copies_dir: Path, backup_id: str) -> StagedBackup:
    """Read a backup's settings, or raise FormatError if its format is too new."""
    stored = json.loads((copies_dir / "settings.json").read_bytes())
    if stored.get("format", 1) > BACKUP_FORMAT:
        raise FormatError(
            f"backup {backup_id}",
            "was made by a newer version of Stead",
            next="upgrade Stead to the version that created the backup",
        )
    return from_plain(stored, StagedBackup, thing=f"backup {backup_id}")
