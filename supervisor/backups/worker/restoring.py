"""Read the backups of a fleet's service, stage one of them, and switch to the staged data.

A *generation* is one line of the data, which each restore or move begins anew. PostgreSQL's data
comes from its archived *log* if that reaches further than the chosen backup. After the loss of its
host, the *copied* log, which a copy host has received, may reach further than a remote location's.

To *stage* data is to build a complete data directory beside the live one, and the *switch*
exchanges the two. If each host has *separate* data, a backup's `owner` says whose it is.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from math import inf
from operator import attrgetter
from pathlib import Path
from typing import Any, Final

import msgspec

from hart.runtime.local_files import is_data_dir_empty
from steadlib.cli.console import say
from steadlib.errors import ConflictError, NotFoundError, SteadError, UnavailableError
from steadlib.files import make_dirs
from steadlib.listing import summarize_names
from supervisor.backups import databases, kept_packages, log_catalog, restore_choice, work_directory
from supervisor.backups.backup_manifest import APPLICATION, StagedBackup
from supervisor.backups.data_directory import Exchange
from supervisor.backups.data_set import DataSet
from supervisor.backups.database_backups.postgresql import DATA_SUBDIRECTORY
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_catalog import LogEntry, Recovery
from supervisor.backups.newest_backup import SHORT_ID_LENGTH, Lineage
from supervisor.backups.restic import COPIES_DIR, Repository
from supervisor.backups.snapshots import LaterBackup, Snapshot, omit_interim
from supervisor.backups.staging import RESTORE_PURPOSE, StagingArea
from supervisor.backups.worker import combined_backups, replaced_data
from supervisor.backups.worker.sources import (
    Repositories,
    open_copied_log,
    open_source,
    save_copied_log,
)
from supervisor.backups.worker.task_data_set import (
    ServiceArchiveHost,
    ServiceSettings,
    get_place,
    open_data_set,
)
from supervisor.base import clock
from supervisor.client.local_root import ROOT
from supervisor.model.backups.generations import format_generation
from supervisor.model.backups.moments import LATEST, describe_moment
from supervisor.model.backups.source_paths import RECOVERY_FILE
from supervisor.model.backups.tasks import (
    BackupContents,
    BackupRow,
    Catalog,
    ListBackups,
    NewestBackup,
    PreviewStage,
    ReadCheckpoint,
    ReadGeneration,
    ReadNewestBackup,
    ReadSettings,
    RestorePoint,
    Stage,
    Switch,
    Task,
    get_private_dir,
)
from supervisor.model.backups.undo_ids import is_undo_id

EMPTY_PURPOSE: Final = "empty"
# More damaged backups in a row mean that the repository is broken.
READ_ATTEMPTS_MAX: Final = 5


@contextmanager
def _open_repositories(task: ListBackups | ReadSettings | Stage) -> Iterator[Repositories]:
    if task.source is None:
        repositories = Repositories(open_data_set(task).open_repository(get_place(task)))
        save_copied_log(task.service, repositories)
        yield repositories
    else:
        with open_source(task.source) as repositories:
            yield repositories


def _name_saved_service(task: ListBackups | ReadSettings | Stage) -> str:
    return task.service if task.source is None else task.source.service


def choose_repositories(own: Repositories, task: ReadSettings | Stage) -> Repositories:
    """Return a converted project's combined backups if only they can have what a task asks for."""
    if combined_backups.locate_beside(own.backups) is None:
        return own
    snapshots = own.list_snapshots()
    if task.backup_id:
        short_id = task.backup_id[:SHORT_ID_LENGTH]
        has_wish = any(item.id.startswith(short_id) for item in snapshots)
    else:
        assert isinstance(task, Stage)
        starts = [item.at for item in snapshots]
        starts += (item.since for item in log_catalog.list_ranges(own.list_entries()))
        has_wish = task.has_own_backups or min(starts, default=inf) < (task.at or LATEST)
    return own if has_wish else own.find_combined(_name_saved_service(task)) or own


def _save_last_commits(task: ListBackups | Stage) -> None:
    if task.login is not None:
        data, place = open_data_set(task), get_place(task)
        with suppress(SteadError):  # The location has what the archiver has saved so far.
            ServiceArchiveHost(data, place, 0, task.login).save_spool(place)


def list_backups(task: ListBackups) -> Catalog:
    _save_last_commits(task)
    with _open_repositories(task) as repositories:
        snapshots, entries = repositories.list_snapshots(), repositories.list_entries()
        ranges, earlier, problem = log_catalog.list_ranges(entries), [], ""
        try:
            if (combined := repositories.find_combined(_name_saved_service(task))) is not None:
                earlier = combined.list_snapshots()
                ranges[:0] = log_catalog.list_ranges(combined.list_entries())
        except SteadError as error:
            if not snapshots:
                raise
            problem = str(error)  # It must not keep anybody from restoring the later backups.
    data = DataSet(name=task.service, directory=get_private_dir(ROOT, task.service))
    tests = data.read_state().tests
    rows = [
        BackupRow(
            id=snapshot.id,
            at=snapshot.at,
            host=snapshot.host,
            # An earlier generation has a higher number, but must not seem to be the newest.
            generation=0 if snapshot in earlier else snapshot.generation,
            complete=snapshot.is_complete,
            test_passed=tests.get(snapshot.id),
            needs_log=snapshot.needs_log,
            is_scheduled=snapshot.is_scheduled,
            is_interim=snapshot.is_interim,
            is_own=bool(task.owner) and snapshot.owner == task.owner,
            is_combined=snapshot in earlier,
        )
        for snapshot in (*earlier, *snapshots)
    ]
    periods = [(item.since, item.until) for item in ranges]
    return Catalog(backups=rows, log_ranges=periods, problem=problem)


def read_checkpoint(task: ReadCheckpoint) -> int:
    snapshots = Repositories(open_data_set(task).open_repository(get_place(task))).list_snapshots()
    return max((item.checkpoint for item in snapshots if item.owner == task.owner), default=0)


def read_generation(task: ReadGeneration | Stage) -> int:
    own = Repositories(open_data_set(task).open_repository(get_place(task)))
    return _find_newest_generation(own.list_snapshots(), own.list_entries())


def _find_newest_generation(snapshots: list[Snapshot], entries: list[LogEntry]) -> int:
    source = restore_choice.Source(name="", snapshots=snapshots, log=entries)
    return restore_choice.find_newest_generation([source])


@contextmanager
def _borrow_data_set(task: Task[Any]) -> Iterator[DataSet]:
    """Yield a data set whose key does not stay on this host, which may not run the service."""
    make_dirs(ROOT.artifacts, mode=0o755)
    with tempfile.TemporaryDirectory(prefix=".backup-", dir=ROOT.artifacts) as directory:
        yield open_data_set(task, Path(directory))


def read_newest_backup(task: ReadNewestBackup) -> NewestBackup | None:
    with _borrow_data_set(task) as data:
        repository = data.open_repository(get_place(task))
        if not (snapshots := Repositories(repository).list_snapshots()):
            if not task.dry_run and (task.may_create or not repository.is_local):
                repository.create()
            if (combined := Repositories(repository).find_combined(task.service)) is None:
                return None
            repository, snapshots = combined.backups, combined.list_snapshots()
        newest_first = sorted(snapshots, key=restore_choice.rank_backup, reverse=True)
        read = partial(_read_backup, task, repository, data.directory)
        return read_first_intact(newest_first, read)


def read_first_intact(
    snapshots: Sequence[Snapshot], read: Callable[[Snapshot], NewestBackup]
) -> NewestBackup:
    """Pass over damaged backups, which would otherwise prevent the replacement of a lost host."""
    errors: list[SteadError] = []
    for snapshot in snapshots[:READ_ATTEMPTS_MAX]:
        try:
            backup = read(snapshot)
        except (NotFoundError, UnavailableError) as error:
            errors.append(error)
        else:
            return msgspec.structs.replace(backup, problem=errors[0].cause if errors else "")
    errors[0].next = (
        "try again; if the repository is damaged, repair it with restic, or rename its directory "
        "to continue without its data and secrets"
    )
    raise errors[0]


def _read_backup(
    task: ReadNewestBackup, repository: Repository, target: Path, snapshot: Snapshot
) -> NewestBackup:
    saved_dir, guard = repository.find_saved_dir(snapshot), DiskGuard(target)
    settings = _read_settings(repository, snapshot, task.service, target)
    path = saved_dir / kept_packages.DIRECTORY
    if not task.dry_run and repository.has_path(snapshot, path):  # The first formats have none.
        packages = repository.download(snapshot.id, path, target, guard)
        for archive in packages.glob("*.hart"):  # A host verifies them when it installs them.
            kept_packages.link(archive.name, [packages], ROOT.artifacts)
    return NewestBackup(
        id=snapshot.id, at=snapshot.at, has_data=settings.has_data, group=settings.group
    )


def _read_settings(
    repository: Repository, snapshot: Snapshot, service: str, target: Path
) -> BackupContents:
    if combined_backups.is_combined(repository, snapshot):
        if (part := combined_backups.read_part(repository, snapshot, service)) is None:
            raise NotFoundError(f"backup {snapshot.id}", f"has no data of {service}")
        return part
    path = repository.find_saved_dir(snapshot) / COPIES_DIR / "settings.json"
    text = repository.download(snapshot.id, path, target, DiskGuard(target)).read_bytes()
    settings = msgspec.json.decode(text, type=ServiceSettings)
    return BackupContents(has_data=settings.has_data, group=settings.group)


def read_contents(task: ReadSettings) -> BackupContents:
    with _open_repositories(task) as own, _borrow_data_set(task) as data:
        repositories = choose_repositories(own, task)
        snapshots = sorted(repositories.list_snapshots(), key=attrgetter("at"))
        if task.source is None or not task.source.is_extract:  # An extract has other IDs.
            snapshots = [item for item in snapshots if item.id == task.backup_id]
        if not snapshots:
            raise NotFoundError(f"backup {task.backup_id}", "does not exist any more")
        service = _name_saved_service(task)
        return _read_settings(repositories.backups, snapshots[0], service, data.directory)


# --- Staging


class Selection(msgspec.Struct, frozen=True, kw_only=True):
    """Where the data comes from: the log, or else a backup, whose files `later` completes."""

    recovery: Recovery | None = None
    backup: Snapshot | None = None
    later: LaterBackup | None = None
    is_copied: bool = False  # Whether the recovery is in the copied log.

    def describe(self, newest_generation: int) -> RestorePoint:
        at = self.backup.dumped_at if self.backup else 0.0
        return RestorePoint(
            backup_id=self.backup.id if self.backup else "",
            at=self.recovery.until if self.recovery else at,
            host=self.backup.host if self.backup else "",
            is_from_log=self.recovery is not None,
            generation=chosen.generation if (chosen := self.recovery or self.backup) else 0,
            newest_generation=newest_generation,
        )


def describe_files(point: RestorePoint, task: Stage, selection: Selection) -> RestorePoint:
    """Add the moment that the files reach, and the period whose files are missing."""
    if task.kind or (backup := selection.backup) is None:
        return point
    later = selection.later
    point = msgspec.structs.replace(point, later_backup_id=later.id if later else "")
    if later is not None and later.is_complete:
        return msgspec.structs.replace(point, files_at=later.moment)
    moment = 0.0 if task.at is None or task.at == LATEST or task.backup_id else task.at
    missing_until = moment if moment > backup.at else 0.0
    return msgspec.structs.replace(point, files_at=point.at, missing_until=missing_until)


def select(
    task: Stage,
    snapshots: list[Snapshot],
    entries: list[LogEntry],
    copied_entries: Sequence[LogEntry] = (),
) -> Selection | None:
    """Return the data that a task asks for, or None if there is none."""
    if not task.backup_id and task.at is None:
        snapshots = omit_interim(snapshots)
    # The copy host may also have the log of an earlier project with this name.
    current = max(task.lost_generation or 0, _find_newest_generation(snapshots, entries))
    copied_entries = [entry for entry in copied_entries if entry.generation == current]
    # A generation counts only once it can be restored.
    usable = {snapshot.generation for snapshot in snapshots}
    for log in (entries, copied_entries):
        usable.update(recovery.generation for recovery in log_catalog.list_recoveries(log))
    if not usable:
        return None
    location = restore_choice.Source(
        name="the backup location",
        snapshots=snapshots,
        log=[entry for entry in entries if entry.generation in usable],
        is_remote=True,
    )
    copied = restore_choice.Source(
        name="the copied log", log=copied_entries if current in usable else ()
    )
    sources = [location, copied]

    def select_log(log: restore_choice.ChosenLog) -> Selection:
        return Selection(recovery=log.recovery, is_copied=log.source is copied)

    if not snapshots and not task.backup_id:
        return select_log(_choose_only_log(task, sources, max(usable)))
    last_id = max(snapshots, key=restore_choice.rank_backup).id if snapshots else ""
    goal = restore_choice.Goal(
        service=task.service,
        known=Lineage(generation=max(usable), base_backup=last_id, has_turns=True),
        backup_id=task.backup_id,
        at=task.at,
        is_lost=task.lost_generation is not None,
        first_backup=last_id,
    )
    chosen = restore_choice.choose(sources, goal)
    if chosen.is_short and task.at != LATEST and not task.allows_differences:
        reached = describe_moment(chosen.database_moment)
        cause = f"needs PostgreSQL's log, which is only archived until {reached}"
        raise ConflictError(f"backup {chosen.backup.id}", cause, next="to accept that: --partial")
    if chosen.log is not None:
        return select_log(chosen.log)
    return Selection(
        backup=chosen.earlier_dump or chosen.backup, later=None if task.kind else chosen.later
    )


def _choose_only_log(
    task: Stage, sources: Sequence[restore_choice.Source], generation: int
) -> restore_choice.ChosenLog:
    moment = None if task.at == LATEST else task.at
    if moment is None:
        is_lost = task.lost_generation is not None
        log = restore_choice.find_log_end(sources, generation, is_lost=is_lost)
    else:
        log = restore_choice.find_log_at(sources, moment)
    if log is None:
        raise restore_choice.build_refusal(sources, moment or 0.0)
    return log


def _find_copied_log(task: Stage, repositories: Repositories) -> Repositories | None:
    if task.lost_generation is None or task.kind != "postgresql" or repositories.backups.is_local:
        return None
    place = get_place(task) if task.source is None else task.source.place
    return open_copied_log(task.service, place, repositories)


def _list_copied_entries(task: Stage, repositories: Repositories) -> list[LogEntry]:
    try:
        copied = _find_copied_log(task, repositories)
        return [] if copied is None else copied.list_entries()
    except SteadError as error:  # The location has all but the last minute.
        say(f"this host's copy of the log is left out: {error}")
        return []


def _select_extracted(task: Stage, repositories: Repositories) -> Selection | None:
    """Return all that an extract has. The host that has made it has already chosen."""
    path = Path(repositories.backups.address).with_name(RECOVERY_FILE)
    if path.exists():
        return Selection(recovery=msgspec.json.decode(path.read_bytes(), type=Recovery))
    snapshots = sorted(repositories.list_snapshots(), key=attrgetter("at"))
    if len(snapshots) > 1 and task.at is not None:
        later = LaterBackup(snapshots[1].id, task.at, snapshots[1].is_complete)
        return Selection(backup=snapshots[0], later=later)
    return Selection(backup=snapshots[0]) if snapshots else None


def _choose(
    task: Stage, repositories: Repositories, *, is_own: bool
) -> tuple[Selection | None, int]:
    """Return the data to stage, and the highest generation at the service's own location."""
    source = task.source
    if source is not None and source.is_extract:
        selection = _select_extracted(task, repositories)
    else:
        repositories = msgspec.structs.replace(repositories, uses_log=task.kind == "postgresql")
        snapshots = repositories.list_snapshots()
        has_log = task.kind == "postgresql" and (source is not None or not task.is_separate)
        entries = repositories.list_entries() if has_log else []
        selection = select(task, snapshots, entries, _list_copied_entries(task, repositories))
        if is_own:
            return selection, _find_newest_generation(snapshots, entries)
    return selection, _read_own_generation(task)  # Those of a source mean nothing here.


def _read_own_generation(task: Stage) -> int:
    """Return the highest generation at the service's own location, or 0 if that is unreadable.

    The location may be the problem that this restore solves, and the ring also knows the number.
    """
    with suppress(SteadError):
        return 0 if task.dry_run else read_generation(task)
    return 0


def preview_stage(task: PreviewStage) -> RestorePoint | None:
    with _open_repositories(task.wish) as repositories:
        selection, _ = _choose(
            task.wish, choose_repositories(repositories, task.wish), is_own=False
        )
    if selection is None:
        return None
    return describe_files(selection.describe(0), task.wish, selection)


def stage(task: Stage) -> RestorePoint | None:
    data = open_data_set(task)
    if is_undo_id(task.backup_id):
        point = replaced_data.stage(task, data)
        return msgspec.structs.replace(point, newest_generation=_read_own_generation(task))
    _save_last_commits(task)
    with _open_repositories(task) as repositories:
        return _stage_from(task, data, repositories)


def _stage_from(task: Stage, data: DataSet, opened: Repositories) -> RestorePoint | None:
    repositories = choose_repositories(opened, task)
    is_own = task.source is None and repositories is opened
    selection, newest_generation = _choose(task, repositories, is_own=is_own)
    if selection is None:
        return None
    point = selection.describe(newest_generation)
    area = StagingArea(data, RESTORE_PURPOSE, data.directory)
    if (source := task.source) is not None:
        point = msgspec.structs.replace(point, is_foreign=True, source=source.label)
        area = replace(area, origin=source.service, is_copy=source.is_copy)
    if selection.recovery is not None:
        if task.kind != "postgresql":
            raise _build_other_kind_error(task.service)
        copied = _find_copied_log(task, repositories) if selection.is_copied else None
        area = replace(area, log=((copied or repositories).log, selection.recovery))
    if task.dry_run:
        return describe_files(point, task, selection)
    directory = data.locate(task.service)
    directory.check_replaceable()
    with data.lock(), area.discard_after_failure():
        staged = _stage_selection(task, area, repositories.backups, selection)
    os.sync()
    if not staged.has_later_files:
        selection = msgspec.structs.replace(selection, later=None)
    return msgspec.structs.replace(
        describe_files(point, task, selection),
        at=staged.replayed_until or point.at,
        has_data=not is_data_dir_empty(area.get_staged_path(directory)),
        notes=[*staged.problems, *staged.differences, *staged.log_notes, *staged.version_changes],
    )


def _stage_selection(
    task: Stage, area: StagingArea, repository: Repository, selection: Selection
) -> StagedBackup:
    if (backup := selection.backup) is None:
        say("replaying PostgreSQL's log in a new server")
        staged = area.stage_log(databases.find_release(task.service, task.release))
    else:
        area = replace(area, saved_dir=repository.find_saved_dir(backup), later=selection.later)
        staged = area.stage(repository, backup.id, {task.service: task.release}, say=say)
        is_foreign = task.source is not None and not combined_backups.is_combined(
            repository, backup
        )
        if is_foreign and (task.kind or APPLICATION) not in staged.releases:
            raise _build_other_kind_error(task.service)
    require_complete(task, staged, backup)
    directory = area.data.locate(task.service)
    if APPLICATION in staged.releases and not (task.kind or staged.folders):
        directory.make_scratch(RESTORE_PURPOSE)  # A job that has never run has no directory.
        area.get_staged_path(directory).mkdir()
    if not area.get_staged_path(directory).exists():
        raise _build_other_kind_error(task.service)
    return staged


def _build_other_kind_error(service: str) -> ConflictError:
    return ConflictError(
        f"the backup of {service}",
        "was made with another kind of package, whose data this one cannot use",
        next="give the service its former package, or another name",
    )


def require_complete(task: Stage, staged: StagedBackup, backup: Snapshot | None) -> None:
    problems = staged.list_problems(is_complete=backup is None or backup.is_complete)
    problems[:1] = [f"when this backup was made: {problem}" for problem in problems[:1]]
    if (gaps := [*problems, *staged.differences]) and not task.allows_differences:
        remedy = f"run stead restore --service {task.service}" if task.source is None else "add"
        raise ConflictError(
            f"the backup of {task.service}",
            f"cannot be restored completely: {summarize_names(gaps)}",
            next=f"choose another, or {remedy} --partial",
            is_incomplete=True,
        )


# --- Switching


def switch(task: Switch) -> str:
    """Exchange the data. Repeating this completes an interrupted exchange."""
    data = open_data_set(task)
    directory = data.locate(task.service)
    with data.lock():
        directory.check_replaceable()
        kept_dir = directory.make_replaced_data_dir()
        if task.undone_generation:
            staged = kept_dir / f"replaced-{task.undone_generation}"
            make_dirs(staged, mode=0o700)  # Nothing was kept if the directory was empty.
            name = f"undone-{task.undone_generation}"
        elif task.has_staged_data:
            staged = directory.scratch / RESTORE_PURPOSE / "data"
            name = f"replaced-{task.generation}"
        else:
            staged = directory.make_scratch(EMPTY_PURPOSE) / "data"
            staged.mkdir()
            name = f"outdated-{format_generation(clock.wall())}"
        former = kept_dir / name
        exchange = Exchange(data=directory.exchange_path, staged=staged, former=former)
        exchange.revert()
        if (staged / DATA_SUBDIRECTORY).exists():
            _mark_as_only_copy(task.service)
        exchange.apply()
        if task.undone_generation:
            staged.rmdir()
        if task.undo_id:
            replaced_data.write_record(former, task.undo_id)
    if any(former.iterdir()):
        return str(work_directory.unpin(former))
    former.rmdir()
    return ""


def _mark_as_only_copy(service: str) -> None:
    """Tell PostgreSQL's hooks that no other member has this data, so it starts as the primary."""
    var_dir = ROOT.service(service) / "var"
    make_dirs(var_dir, mode=0o750)
    for name in ("founder", "replace-data", "declined-term"):
        (var_dir / name).unlink(missing_ok=True)
    marker, status = var_dir / "standalone", var_dir.stat()
    marker.unlink(missing_ok=True)
    marker.touch(exist_ok=False)
    os.chown(marker, status.st_uid, status.st_gid, follow_symlinks=False)
