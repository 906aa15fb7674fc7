"""Create a backup of a data set, test it, and remove the expired ones.

A *data set* is the services that share one backup. A backup contains the application's data
directory, unmodified, and the set's `copies` directory, which has this layout:

    settings.json   configuration, secrets and uploaded files of the application and its servers
    servers/KIND/   the dump of a whole database server
    sqlite/PATH     a consistent copy of each SQLite database in the data directory

The stored settings and the stored backup state call warnings `notes` and errors `problems`.

While PostgreSQL's write-ahead *log* is being archived, most scheduled backups omit its dump and get
the NEEDS_LOG_TAG. Each restore or move begins a new *generation* of the data, and a later one has a
higher number.
"""

from __future__ import annotations

import json
import os
import shutil
import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
from pathlib import Path
from typing import Final

from msgspec import Struct, field

from hart.image.namespaces import become_image_root
from hart.image.settings import read_image_settings
from hart.image.unsaved import find_unsaved_data
from hart.image.volume_setup import REPLACED_PREFIX, VolumeSetup
from hart.image.volumes import LIST_FILE, read_stored_volumes
from hart.installed.tree import InstalledPackage
from hart.runtime.local_files import NON_DATA_ENTRIES
from steadlib.cli.console import say, warn
from steadlib.errors import (
    ConflictError,
    ServiceError,
    SteadError,
    StorageError,
    with_next,
)
from steadlib.files import write_atomic
from steadlib.linux.account import Account
from steadlib.listing import summarize_names
from steadlib.messages import to_plain
from supervisor.backups import databases, kept_packages
from supervisor.backups.backup_manifest import APPLICATION, BackupSettings
from supervisor.backups.backup_subject import Subject
from supervisor.backups.data_directory import DataDirectory
from supervisor.backups.data_set import DataSet
from supervisor.backups.database_backups import redis, sqlite
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.programs import ProgramRunner
from supervisor.backups.restic import (
    COPIES_DIR,
    NEEDS_LOG_TAG,
    SCHEDULED_TAG,
    STARTED_TAG,
    Repository,
)
from supervisor.backups.restore_tests import test_restore
from supervisor.backups.retention import choose_expired, find_last_passed, is_maintenance_due
from supervisor.backups.snapshots import Snapshot
from supervisor.base import clock
from supervisor.client.local_root import ROOT
from supervisor.client.local_supervisor import send
from supervisor.model.backups.backup_state import DUMP_EVERY_S
from supervisor.model.messages.service_status import GetStatus

# Notes are limited because an application's users can upload any number of corrupt files.
NOTES_MAX: Final = 10
# A backup that needs the log archive has its own format.
FORMAT_WITH_DUMPS: Final = 2
FORMAT_WITHOUT_DUMP: Final = 3


class Report(Struct, frozen=True):
    """The warnings and errors collected during a backup.

    Any entry in `errors` makes the job fail, but only after all other data has been saved.
    """

    warnings: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)


@contextmanager
def record_run(data: DataSet, *, is_first: bool) -> Iterator[None]:
    """Record the start and the result of a run. A first backup may have had no data to test."""
    try:
        data.update_state(running_since=clock.wall())
        yield
    except (SteadError, OSError) as error:
        data.update_state(problem=with_next(error), running_since=0.0)
        raise
    is_pending = is_first or data.read_state().is_test_pending
    data.update_state(problem="", running_since=0.0, is_test_pending=is_pending)


def run_steps(subject: Subject, *, test: bool, is_scheduled: bool, may_expire: bool = True) -> None:
    """Create a backup, check it, and remove expired backups, recording each result in the state.

    Without `may_expire`, leave the expired backups to the next run.
    """
    data, state = subject.data, subject.data.read_state()
    backup_repository, report = data.open_repository(), Report()
    backup_repository.unlock()
    may_test = not is_scheduled or state.may_schedule_test(clock.wall())
    test = test or (may_test and state.needs_test(clock.wall()))
    tags = [*subject.tags, SCHEDULED_TAG] if is_scheduled else [*subject.tags]
    if is_scheduled and not test and subject.archives_log and not subject.needs_dump:
        log = subject.archive.read_state()
        if state.can_omit_dump(log, subject.generation, clock.wall()):
            tags.append(NEEDS_LOG_TAG)
    try:
        save_backup(subject, backup_repository, report, tags)
    except StorageError:
        with suppress(SteadError):  # Expired backups may be waiting for their batch.
            if may_expire and backup_repository.is_local and not state.has_failed_test:
                remove_expired(
                    data, backup_repository, backup_repository.list_snapshots(), is_full=True
                )
        raise
    if NEEDS_LOG_TAG in tags:
        subject.archive.save_spool()  # An idle server's log must reach this backup's time too.
    snapshots, now_s = backup_repository.list_snapshots(), clock.wall()
    data.update_state(
        saved=now_s,
        dumped=state.dumped if NEEDS_LOG_TAG in tags else now_s,
        sequence=snapshots[-1].sequence,
        generation=subject.generation,
        notes=tuple(report.warnings[:NOTES_MAX]),
    )
    refuse_outdated_host(subject, snapshots)
    is_due = is_maintenance_due(choose_expired(snapshots, now_s), state.checked, now_s)
    if test or is_due or not is_scheduled:
        may_test = may_test and NEEDS_LOG_TAG not in tags
        check_and_expire(
            subject,
            backup_repository,
            snapshots,
            test=test,
            may_test=may_test,
            may_expire=may_expire,
        )
    if data.read_state().has_failed_test:
        cause = "the backup was saved, but the last restore test failed"
        raise ServiceError(data.name, cause, next=subject.test_command)
    if report.errors:
        raise ServiceError(
            data.name, f"{summarize_names(report.errors)}; all other data was backed up"
        )


def check_and_expire(
    subject: Subject,
    backup_repository: Repository,
    snapshots: list[Snapshot],
    *,
    test: bool,
    may_test: bool,
    may_expire: bool,
) -> None:
    """Check the repository, test the new backup if necessary, and remove expired backups.

    Raise the first error only after all steps. Otherwise backups would pile up while tests fail,
    and a damaged old backup would never expire.
    """
    data = subject.data
    errors: list[SteadError] = []
    try:
        backup_repository.check()
        data.update_state(checked=data.read_state().saved)
    except SteadError as error:
        data.update_state(checked=0.0)  # Each run repeats the check until it passes.
        errors.append(error)
    try:
        if test or (errors and may_test):
            test_restore(subject, backup_repository, snapshots[-1].id)
    except SteadError as error:
        errors.append(error)
    # Expiry needs a passed check or a passed test. Without either, the old backups may be the only
    # ones that still restore.
    failures_that_block_expiry = 2 if may_test else 1
    if may_expire and len(errors) < failures_that_block_expiry:
        try:
            remove_expired(data, backup_repository, snapshots)
        except SteadError as error:
            errors.append(error)
    if errors:
        raise errors[0]


def remove_expired(
    data: DataSet,
    backup_repository: Repository,
    snapshots: list[Snapshot],
    *,
    is_full: bool = False,
) -> None:
    state = data.read_state()
    expired = choose_expired(snapshots, clock.wall(), find_last_passed(snapshots, state))
    if backup_ids := [snapshot.id for snapshot in expired]:
        stored_ids = [snapshot.restic_id for snapshot in expired]  # Local copies go by these.
        data.write_state(state.with_expired([*backup_ids, *stored_ids]))
        backup_repository.remove(backup_ids, is_full=is_full)


def refuse_outdated_host(subject: Subject, snapshots: list[Snapshot]) -> None:
    """Raise ConflictError if the repository has backups of a newer generation."""
    newest = max(snapshots, key=lambda snapshot: snapshot.generation)
    if newest.generation > subject.generation:
        data = subject.data
        data.update_state(newer_generation=newest.generation, newer_host=newest.host)
        raise ConflictError(
            data.name,
            f"was restored on {newest.host}, so the data that this host has saved is outdated",
            next=subject.outdated_advice,
        )


def save_backup(
    subject: Subject, backup_repository: Repository, report: Report, tags: Sequence[str] = ()
) -> None:
    """Dump the settings and the databases, and save them with the files as one backup."""
    data = subject.data
    copies_dir = data.directory / COPIES_DIR
    shutil.rmtree(copies_dir, ignore_errors=True)
    copies_dir.mkdir(mode=0o700)
    started_at = clock.wall()
    try:
        local_paths = [Path(backup_repository.address)] if backup_repository.is_local else []
        # Frequent backups must not fill the disk, but one each day may use a part of the reserve.
        is_frequent = clock.wall() - data.read_state().saved < DUMP_EVERY_S
        is_strict = SCHEDULED_TAG in tags and is_frequent and backup_repository.is_local
        guard = DiskGuard(copies_dir, *local_paths, is_strict=is_strict)
        settings = subject.collect_settings()
        omitted = ["postgresql"] if NEEDS_LOG_TAG in tags else []
        kinds = _dump_servers(data, copies_dir / "servers", guard, report, omitted)
        settings.format = FORMAT_WITHOUT_DUMP if omitted else FORMAT_WITH_DUMPS
        if data.files_service:
            _add_files(subject, settings, report)
        if data.files_service and data.servers:  # Only such a set has a whole application.
            report_missing_data(data.locate(data.files_service).path, [*kinds, *omitted], report)
        _write_settings(copies_dir / "settings.json", settings, report)
        # The writer tag lets a restore detect two hosts that write to the same repository.
        configured_at = data.read_state().since
        writer = f"{socket.gethostname()}@{configured_at:.0f}"
        folders = list(map(Path, settings.folders.values()))
        excluded = [folder / name for folder in folders for name in NON_DATA_ENTRIES]
        packages = subject.packages.values() if subject.saves_packages else ()
        unreadable_paths = backup_repository.save(
            data.name,
            [copies_dir, kept_packages.keep(data, packages), *folders],
            writer=writer,
            generation=subject.generation,
            exclude=excluded,
            guard=guard,
            tags=[*tags, f"{STARTED_TAG}{int(started_at)}"],
            last_sequence=data.read_state().sequence,
        )
    finally:
        shutil.rmtree(copies_dir, ignore_errors=True)
    report.errors.extend(f"{path!r} cannot be read" for path in unreadable_paths)
    if report.errors:
        backup_repository.mark_newest_incomplete()
    parts = ["settings", *(["files"] if data.files_service else []), *kinds]
    say(f"saved {', '.join(parts)}")
    for note in report.warnings:
        warn(note)


def _add_files(subject: Subject, settings: BackupSettings, report: Report) -> None:
    """Prepare the application's data directory for a backup, and list it in the settings."""
    data = subject.data
    files = data.locate(data.files_service)
    if files.path.is_dir():
        _collect_image_data(files.name, subject.packages.get(APPLICATION), report)
        settings.folders = {files.name: str(files.path)}
        settings.sqlite = copy_sqlite(data, files, data.directory / COPIES_DIR / "sqlite", report)


def report_missing_data(directory: Path, servers: Sequence[str], report: Report) -> None:
    """Warn if a backup has neither a database nor a file, since the data may be elsewhere."""
    if servers:
        return
    for _, directories, files in os.walk(directory):
        if files:
            return
        directories[:] = set(directories).difference(NON_DATA_ENTRIES)
    report.warnings.append(
        f"the backup has no application data, because {directory} was empty; if the application "
        "stores files elsewhere, configure it to use that directory"
    )


def _collect_image_data(service: str, package: InstalledPackage | None, report: Report) -> None:
    """Bring the data files of an image up to date, and report the data outside its volumes."""
    service_dir = ROOT.service(service)
    if package is None or (image := read_image_settings(package.metadata)) is None:
        return
    status, volumes = (service_dir / "data").stat(), read_stored_volumes(service_dir)
    VolumeSetup(service_dir, volumes, (status.st_uid, status.st_gid)).copy_replaced_files()
    if unsaved := find_unsaved_data(service_dir, image):
        report.errors.append(f"the image {unsaved.problem} ({unsaved.fix})")


def _dump_servers(
    data: DataSet, target: Path, guard: DiskGuard, report: Report, omitted: Sequence[str]
) -> list[str]:
    """Dump the database servers, and return their kinds, such as "postgresql"."""
    with databases.start_servers(data.servers):
        kinds = [kind for kind, name in data.servers.items() if databases.is_loaded(name)]
        kinds = [kind for kind in kinds if kind not in omitted]
        for kind in kinds:
            dump_server(data, kind, target / kind, guard, report)
    return kinds


def _write_settings(path: Path, settings: BackupSettings, report: Report) -> None:
    """Write the settings, including the warnings and errors so far, for a restore to show."""
    settings.notes = report.warnings[:NOTES_MAX]
    settings.problems = report.errors[:NOTES_MAX]
    write_atomic(path, json.dumps(to_plain(settings)).encode(), mode=0o600)


def dump_server(data: DataSet, kind: str, target: Path, guard: DiskGuard, report: Report) -> None:
    """Dump a database server into the `target` directory.

    If Redis does not respond, read its files instead. The other servers have no such fallback.
    """
    name = data.servers[kind]
    runner = databases.create_program_runner(
        name, databases.find_package(name), data.locate(name).path, guard
    )
    target.mkdir(parents=True)
    try:
        if kind == "redis" and not send(GetStatus(name=name))[0].ready:
            redis.dump_offline(runner, target)
        else:
            report.warnings.extend(databases.SERVERS[kind].dump(runner, target))
    except ServiceError as error:
        if kind != "redis":
            raise
        redis.copy_last_snapshot(runner, target)
        report.errors.append(f"{error}, so the backup contains the previous Redis snapshot")


def copy_sqlite(
    data: DataSet, files: DataDirectory, target: Path, report: Report
) -> dict[str, str]:
    """Copy the application's SQLite databases and return their digests.

    The copy runs as the user who owns the data directory. For an image, that user also gets access
    to the files of the image's other users.
    """
    status = files.path.stat()
    owner = Account(user="", group="", home="/", uid=status.st_uid, gid=status.st_gid)
    files = files.with_local_scratch()
    scratch = files.make_scratch("sqlite", owner)
    try:
        replaced = files.path.glob(f"{REPLACED_PREFIX}*")  # Only root can read these unused files.
        excluded = [*NON_DATA_ENTRIES, *(path.name for path in replaced)]
        is_image = (files.path / LIST_FILE).exists()
        with (
            become_image_root((status.st_uid, status.st_gid))
            if is_image
            else nullcontext() as enter
        ):
            runner = ProgramRunner(
                service=files.name,
                account=owner,
                enter_namespace=enter,
                directory=scratch,
                guard=DiskGuard(scratch, target.parent),
            )
            known_databases = json.loads(data.access_file(sqlite.KNOWN_FILE) or "null")
            copies = sqlite.copy_databases(
                runner, files.path, target, known_databases=known_databases, exclude=excluded
            )
    finally:
        files.remove_scratch("sqlite")
    still_known = copies.list_known(known_databases or ())
    data.access_file(sqlite.KNOWN_FILE, json.dumps(still_known))
    report.warnings.extend(copies.warnings)
    report.errors.extend(copies.errors.values())
    return copies.digests
