"""The job that backs up a project. It runs on the host that stores the project's data.

steps/backups.py loads it as a scheduled job, which the supervisor's job_scheduler.py starts.

A backup contains the application's data directory, unmodified, and the project's `copies`
directory, which has this layout:

    settings.json   configuration, secrets and uploaded files of the application and its servers
    servers/KIND/   the dump of a whole database server
    sqlite/PATH     a consistent copy of each SQLite database in the data directory

The stored settings and the stored backup state call warnings `notes` and errors `problems`.
"""

from __future__ import annotations

import json
import os
import shutil
import socket
from collections.abc import Sequence
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Final

from msgspec import Struct, field
from msgspec.structs import asdict

from hart.image.namespaces import become_image_root
from hart.image.settings import read_image_settings
from hart.image.unsaved import find_unsaved_data
from hart.image.volume_setup import REPLACED_PREFIX, VolumeSetup
from hart.image.volumes import LIST_FILE, read_stored_volumes
from hart.runtime.backing_services import BACKING_SERVICES
from stead.hosts.agent.control import send
from stead.project.agent import databases, group_state
from stead.project.agent.backup_and_restore import kept_packages, staging
from stead.project.agent.backup_and_restore.backups import (
    access_private_file,
    lock_backups,
    open_repository,
    read_state,
    update_state,
    write_state,
)
from stead.project.agent.backup_and_restore.log_archive.host import ArchiveHost
from stead.project.agent.backup_and_restore.log_archive.verification import replay_own_archive
from stead.project.agent.backup_and_restore.restic import (
    NEEDS_LOG_TAG,
    SCHEDULED_TAG,
    STARTED_TAG,
    Repository,
)
from stead.project.agent.data_directory import NON_DATA_ENTRIES, DataDirectory
from stead.project.agent.database_backups import redis, sqlite
from stead.project.agent.programs import DiskGuard, ProgramRunner
from stead.project.agent.projects import ROOT, ensure_project_dir, load_record
from stead.project.agent_protocol.replies import APPLICATION, BackupSettings
from stead.project.backups.backup_catalog import (
    Snapshot,
    choose_expired,
    find_last_passed,
    is_maintenance_due,
)
from stead.project.stored_options import ISOLATE_OPTION
from steadlib.cli.console import say, warn
from steadlib.errors import (
    ConflictError,
    ServiceError,
    SteadError,
    StorageError,
    UnavailableError,
    with_next,
)
from steadlib.files import write_atomic
from steadlib.linux.account import Account
from steadlib.listing import summarize_names
from steadlib.messages import to_plain
from supervisor.base import clock
from supervisor.features.projects.backup_state import DUMP_EVERY_S, REPAIR_ADVICE
from supervisor.model.lifecycle.job_outcome import JobOutcome
from supervisor.model.messages.service_status import GetStatus

# Notes are limited because an application's users can upload any number of corrupt files.
NOTES_MAX: Final = 10
# Versions of Stead that predate the backup format number would skip the dumps in `servers/`.
# Listing an unknown kind of server under "servers" makes them reject the backup before they change
# anything.
OLD_VERSION_GUARD: Final = ["a newer format (upgrade Stead)"]
# Older versions can restore the first format, and must refuse a backup that needs the log archive.
FORMAT_WITH_DUMPS: Final = 2
FORMAT_WITHOUT_DUMP: Final = 3


class Report(Struct, frozen=True):
    """The warnings and errors collected during a backup.

    Any entry in `errors` makes the job fail, but only after all other data has been saved.
    """

    warnings: list[str] = field(default_factory=list)
    errors: list[str] = field(default_factory=list)


def run_job(service: str, *, test: bool, only_first: bool = False) -> None:
    """Create a backup, check it, and remove expired backups, recording each result in the state.

    With `only_first`, do nothing if the current generation already has a backup.
    """
    with lock_backups(service):
        generation = load_record(service).generation
        if only_first and not read_state(service).needs_first_backup(generation):
            return
        try:
            update_state(service, running_since=clock.wall())
            run_steps(service, test=test, is_scheduled=not only_first and is_scheduled_run(service))
        except (SteadError, OSError) as error:
            update_state(service, problem=with_next(error), running_since=0.0)
            raise
        is_pending = only_first or read_state(service).is_test_pending
        update_state(service, problem="", running_since=0.0, is_test_pending=is_pending)


def is_scheduled_run(service: str) -> bool:
    """Return whether the schedule has started this run of the job, as opposed to a user."""
    rows = (row for row in send(GetStatus()) if row.service == f"{service}-backup")
    return any(
        run.due and run.outcome == JobOutcome.BEGUN for row in rows for run in row.runs or ()
    )


def run_steps(service: str, *, test: bool, is_scheduled: bool) -> None:
    record, state = load_record(service), read_state(service)
    if record.restoring:
        raise ConflictError(service, "has an unfinished restore", next="stead restore")
    backup_repository, report = open_repository(service), Report()
    backup_repository.unlock()
    may_test = not is_scheduled or state.may_schedule_test(clock.wall())
    test = test or (may_test and state.needs_test(clock.wall()))
    tags = [SCHEDULED_TAG] if is_scheduled else []
    if is_scheduled and not test and record.archives_log:
        log = ArchiveHost(service).read_state()
        if state.can_omit_dump(log, record.generation, clock.wall()):
            tags.append(NEEDS_LOG_TAG)
    try:
        save_backup(service, backup_repository, report, tags)
    except StorageError:
        with suppress(SteadError):  # Expired backups may be waiting for their batch.
            if backup_repository.is_local and not state.has_failed_test:
                remove_expired(
                    service, backup_repository, backup_repository.list_snapshots(), is_full=True
                )
        raise
    if NEEDS_LOG_TAG in tags:
        ArchiveHost(service).save_spool()  # An idle server's log must reach this backup's time too.
    snapshots, now_s = backup_repository.list_snapshots(), clock.wall()
    update_state(
        service,
        saved=now_s,
        dumped=state.dumped if NEEDS_LOG_TAG in tags else now_s,
        sequence=snapshots[-1].sequence,
        generation=record.generation,
        notes=tuple(report.warnings[:NOTES_MAX]),
    )
    refuse_outdated_host(service, snapshots, record.generation)
    is_due = is_maintenance_due(choose_expired(snapshots, now_s), state.checked, now_s)
    if test or is_due or not is_scheduled:
        may_test = may_test and NEEDS_LOG_TAG not in tags
        check_and_expire(service, backup_repository, snapshots, test=test, may_test=may_test)
    if read_state(service).has_failed_test:
        cause = "the backup was saved, but the last restore test failed"
        raise ServiceError(service, cause, next=record.format_command(service, "backup --test"))
    if report.errors:
        raise ServiceError(
            service, f"{summarize_names(report.errors)}; all other data was backed up"
        )


def check_and_expire(
    service: str,
    backup_repository: Repository,
    snapshots: list[Snapshot],
    *,
    test: bool,
    may_test: bool,
) -> None:
    """Check the repository, test the new backup if necessary, and remove expired backups.

    Raise the first error only after all steps. Otherwise backups would pile up while tests fail,
    and a damaged old backup would never expire.
    """
    errors: list[SteadError] = []
    try:
        backup_repository.check()
        update_state(service, checked=read_state(service).saved)
    except SteadError as error:
        update_state(service, checked=0.0)  # Each run repeats the check until it passes.
        errors.append(error)
    try:
        if test or (errors and may_test):
            test_restore(service, backup_repository, snapshots[-1].id)
    except SteadError as error:
        errors.append(error)
    # If both have failed, the old backups may be the only ones that still restore.
    # Without a test, a later run decides.
    if len(errors) < (2 if may_test else 1):
        try:
            remove_expired(service, backup_repository, snapshots)
        except SteadError as error:
            errors.append(error)
    if errors:
        raise errors[0]


def remove_expired(
    service: str, backup_repository: Repository, snapshots: list[Snapshot], *, is_full: bool = False
) -> None:
    state = read_state(service)
    expired = choose_expired(snapshots, clock.wall(), find_last_passed(snapshots, state))
    if backup_ids := [snapshot.id for snapshot in expired]:
        stored_ids = [snapshot.restic_id for snapshot in expired]  # Local copies go by these.
        write_state(service, state.with_expired([*backup_ids, *stored_ids]))
        backup_repository.remove(backup_ids, is_full=is_full)


def refuse_outdated_host(service: str, snapshots: list[Snapshot], generation: int) -> None:
    """Raise ConflictError if the repository has backups of a newer generation."""
    newest = max(snapshots, key=lambda snapshot: snapshot.generation)
    if newest.generation > generation:
        update_state(service, newer_generation=newest.generation, newer_host=newest.host)
        raise ConflictError(
            service,
            f"was restored on {newest.host}, so the data that this host has saved is outdated",
            next="correct the hosts in stead.toml (git pull), and run `stead up` to stop this host",
        )


def save_backup(
    service: str, backup_repository: Repository, report: Report, tags: Sequence[str] = ()
) -> None:
    """Dump the project's settings and databases, and save them with its files as one backup."""
    copies_dir = ensure_project_dir(service) / "copies"
    data = DataDirectory.locate(service, service)
    shutil.rmtree(copies_dir, ignore_errors=True)
    copies_dir.mkdir(mode=0o700)
    started_at = clock.wall()
    try:
        local_paths = [Path(backup_repository.address)] if backup_repository.is_local else []
        # Frequent backups must not fill the disk, but one each day may use a part of the reserve.
        is_frequent = clock.wall() - read_state(service).saved < DUMP_EVERY_S
        is_strict = SCHEDULED_TAG in tags and is_frequent and backup_repository.is_local
        guard = DiskGuard(copies_dir, *local_paths, is_strict=is_strict)
        settings = collect_backup_settings(service)
        omitted = ["postgresql"] if NEEDS_LOG_TAG in tags else []
        kinds = _dump_servers(service, copies_dir / "servers", guard, report, omitted)
        if omitted:
            settings.format = FORMAT_WITHOUT_DUMP
        if data.path.is_dir():
            _collect_image_data(service, report)
            settings.folders = {service: str(data.path)}
            settings.sqlite = copy_sqlite(data, copies_dir / "sqlite", report)
        report_missing_data(data.path, [*kinds, *omitted], report)
        if kinds or omitted:
            settings.servers = OLD_VERSION_GUARD
        _write_settings(copies_dir / "settings.json", settings, report)
        # The writer tag lets a restore detect two hosts that write to the same repository.
        configured_at = read_state(service).since
        writer = f"{socket.gethostname()}@{configured_at:.0f}"
        excluded = [data.path / name for name in NON_DATA_ENTRIES]
        unreadable_paths = backup_repository.save(
            service,
            [copies_dir, kept_packages.keep(service), *map(Path, settings.folders.values())],
            writer=writer,
            generation=load_record(service).generation,
            exclude=excluded,
            guard=guard,
            tags=[*tags, f"{STARTED_TAG}{int(started_at)}"],
            last_sequence=read_state(service).sequence,
        )
    finally:
        shutil.rmtree(copies_dir, ignore_errors=True)
    report.errors.extend(f"{path!r} cannot be read" for path in unreadable_paths)
    if report.errors:
        backup_repository.mark_newest_incomplete()
    say(f"saved {', '.join(['settings', 'files', *kinds])}")
    for note in report.warnings:
        warn(note)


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


def _collect_image_data(service: str, report: Report) -> None:
    """Bring the data files of an image up to date, and report the data outside its volumes."""
    package, service_dir = (
        kept_packages.find_packages(service).get(APPLICATION),
        ROOT.service(service),
    )
    if package is None or (image := read_image_settings(package.metadata)) is None:
        return
    status, volumes = (service_dir / "data").stat(), read_stored_volumes(service_dir)
    VolumeSetup(service_dir, volumes, (status.st_uid, status.st_gid)).copy_replaced_files()
    if unsaved := find_unsaved_data(service_dir, image):
        report.errors.append(f"the image {unsaved.problem} ({unsaved.fix})")


def _dump_servers(
    service: str, target: Path, guard: DiskGuard, report: Report, omitted: Sequence[str]
) -> list[str]:
    """Dump the project's database servers, and return their kinds, such as "postgresql"."""
    with databases.start_servers(service):
        kinds = [kind for kind in databases.SERVERS if databases.is_loaded(f"{service}-{kind}")]
        kinds = [kind for kind in kinds if kind not in omitted]
        for kind in kinds:
            dump_server(service, kind, target / kind, guard, report)
    return kinds


def _write_settings(path: Path, settings: BackupSettings, report: Report) -> None:
    """Write the settings, including the warnings and errors so far, for a restore to show."""
    settings.notes = report.warnings[:NOTES_MAX]
    settings.problems = report.errors[:NOTES_MAX]
    write_atomic(path, json.dumps(to_plain(settings)).encode(), mode=0o600)


def collect_backup_settings(service: str) -> BackupSettings:
    """Collect the settings of the application and its database servers, and the deployed commit."""
    kinds = [kind for kind in BACKING_SERVICES if databases.is_loaded(f"{service}-{kind}")]
    row = next((row for row in send(GetStatus()) if row.service == service), None)
    record = load_record(service)
    packages = kept_packages.find_packages(service)
    releases = {name: str(package.ident) for name, package in packages.items()}
    deployment = record.find_deployment(releases.get(APPLICATION))
    return BackupSettings(
        format=FORMAT_WITH_DUMPS,
        **asdict(group_state.export_group(f"{service}.default")),
        groups={kind: group_state.export_group(f"{service}-{kind}.default") for kind in kinds},
        commit=deployment.commit if deployment else "",
        is_dirty=deployment is None or deployment.dirty,
        releases=releases,
        is_isolated=row.is_isolated if row else ISOLATE_OPTION in record.options,
    )


def dump_server(service: str, kind: str, target: Path, guard: DiskGuard, report: Report) -> None:
    """Dump a database server into the `target` directory.

    If Redis does not respond, copy its last snapshot instead. The other servers have no such file
    to fall back on.
    """
    name = f"{service}-{kind}"
    runner = databases.create_program_runner(
        name, databases.find_package(name), DataDirectory.locate(service, name).path, guard
    )
    target.mkdir(parents=True)
    if kind == "redis" and not send(GetStatus(name=name))[0].ready:
        redis.copy_last_snapshot(runner, target)
        return
    try:
        report.warnings.extend(databases.SERVERS[kind].dump(runner, target))
    except ServiceError as error:
        if kind != "redis":
            raise
        redis.copy_last_snapshot(runner, target)
        report.errors.append(f"{error}, so the backup contains the previous Redis snapshot")


def copy_sqlite(data: DataDirectory, target: Path, report: Report) -> dict[str, str]:
    """Copy the application's SQLite databases and return their digests.

    The copy runs as the user who owns the data directory. For an image, that user also gets access
    to the files of the image's other users.
    """
    status = data.path.stat()
    owner = Account(user="", group="", home="/", uid=status.st_uid, gid=status.st_gid)
    scratch = data.make_scratch("sqlite", owner)
    try:
        replaced = data.path.glob(f"{REPLACED_PREFIX}*")  # Only root can read these unused files.
        excluded = [*NON_DATA_ENTRIES, *(path.name for path in replaced)]
        is_image = (data.path / LIST_FILE).exists()
        with (
            become_image_root((status.st_uid, status.st_gid))
            if is_image
            else nullcontext() as enter
        ):
            runner = ProgramRunner(
                service=data.name,
                account=owner,
                enter_namespace=enter,
                directory=scratch,
                guard=DiskGuard(scratch, target.parent),
            )
            known_databases = json.loads(
                access_private_file(data.name, sqlite.KNOWN_FILE) or "null"
            )
            copies = sqlite.copy_databases(
                runner, data.path, target, known_databases=known_databases, exclude=excluded
            )
    finally:
        data.remove_scratch("sqlite")
    still_known = copies.list_known(known_databases or ())
    access_private_file(data.name, sqlite.KNOWN_FILE, json.dumps(still_known))
    report.warnings.extend(copies.warnings)
    report.errors.extend(copies.errors.values())
    return copies.digests


def test_restore(service: str, source: Repository, backup_id: str) -> None:
    """Stage a backup as a restore on a new host would, discard it, and record the result."""
    area = staging.StagingArea(service, purpose="test")
    failure = f"the backup was saved, but its restore test failed (backup {backup_id})"
    has_passed = False
    try:
        differences = area.stage(source, backup_id, say=say).differences
        differences = differences or _test_log(area)
        has_passed = not differences
    except SteadError as error:
        # restic's errors have this type, and those of the database servers do not.
        advice = REPAIR_ADVICE if isinstance(error, UnavailableError) else ""
        raise type(error)(service, f"{failure}: {error}", next=error.next or advice) from error
    finally:
        area.discard()
        state = read_state(service).with_test(backup_id, clock.wall(), has_passed=has_passed)
        write_state(service, state)
    if differences:
        raise ServiceError(service, f"{failure}: {summarize_names(differences)}")
    say("restore test passed")


def _test_log(area: staging.StagingArea) -> list[str]:
    """Replay the log archive if it is current. Otherwise it is new, or already has an incident."""
    host, name = ArchiveHost(area.service), f"{area.service}-postgresql"
    state = host.read_state()
    is_current = state.is_current(clock.wall()) and state.generation == host.read_generation()
    if not is_current or not databases.is_loaded(name):
        return []
    say("replaying PostgreSQL's log in a new server")
    area.discard()
    runner = area.create_runner(
        DataDirectory.locate(area.service, name), databases.find_package(name)
    )
    return replay_own_archive(host, runner)
