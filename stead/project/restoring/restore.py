"""Find a backup and stage it for a restore, without changing any service or setting.

Staging prepares the restored data next to the live data on the data host, which is the host that
stores the project's data. `steps/cutover.py` then switches the project to the staged data.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from stead.hosts import local_backup_keys, restore_time
from stead.hosts.backup_access import BUCKET_ADVICE
from stead.hosts.host import map_concurrently
from stead.project import desired_state
from stead.project.agent_protocol.operations import (
    BackupKey,
    DiscardStaged,
    ReadBackupReleases,
    RepositoryAccess,
    StageBackup,
)
from stead.project.agent_protocol.replies import BackupReleases, Package
from stead.project.backups import lineage
from stead.project.hosts import Hosts
from stead.project.restoring.sources import Sources, find_data_holder
from stead.project.steps import backups, removal
from steadlib.cli.console import say, warn
from steadlib.cli.duration import format_duration
from steadlib.errors import ConflictError, NotFoundError, ServiceError, SteadError, UnavailableError
from supervisor.backups import restore_choice
from supervisor.backups.backup_manifest import StagedBackup
from supervisor.base import clock
from supervisor.model.backups.backup_location import BackupPlace
from supervisor.model.backups.backup_state import is_in_future
from supervisor.model.backups.moments import LATEST, describe_moment

DIFFERENCES_SHOWN: Final = 20


class RestoreOptions(Struct, frozen=True, kw_only=True):
    """The user's options for a restore.

    `retry_command` is the command line that retries the restore. An empty `backup_id` selects the
    newest backup of the current generation. `local_copy` is an optional directory with a copy of
    the backups. `keys` are tried before the keys stored on the hosts and on this machine.
    `allows_differences` lets the restore continue even if some of the data cannot be restored.
    `at` is a moment (see moments.py), to which `before_release` is resolved. `origin` has the hosts
    of another environment whose data is restored.
    """

    retry_command: str
    backup_id: str = ""
    local_copy: Path | None = None
    keys: tuple[str, ...] = ()
    allows_differences: bool = False
    at: float | None = None
    before_release: str = ""
    origin: Hosts | None = None

    @property
    def from_environment(self) -> str:
        return self.origin.project.environment if self.origin else ""


class Backup(Struct, frozen=True, kw_only=True):
    """The chosen data, and how the data host reads it."""

    choice: restore_choice.Choice
    access: RepositoryAccess
    made_with: BackupReleases
    newest_generation: int  # The highest generation in any source.

    @property
    def id(self) -> str:
        return self.choice.backup.id

    def __str__(self) -> str:
        snapshot = self.choice.backup
        origin = f" (made on {snapshot.host})" if snapshot.host else ""
        return f"backup {self.id} from {clock.format_timestamp(snapshot.at)}{origin}"

    def adjust_to(self, staged: StagedBackup) -> Backup:
        """Return this backup without a later one whose files could not be staged."""
        choice = self.choice if staged.has_later_files else replace(self.choice, later=None)
        return replace(self, choice=choice)

    def list_moments(self, replayed_until: float = 0) -> dict[str, float]:
        """Return the moment to which the files and each kind of database return."""
        kinds = [kind for kind in self.made_with.groups if kind != "memcached"]
        snapshot = self.choice.backup
        by_kind = {"files": snapshot.at} | dict.fromkeys(kinds, snapshot.dumped_at)
        if (later := self.choice.later) and later.is_complete:
            by_kind["files"] = later.moment
        if self.choice.log or self.choice.earlier_dump:
            by_kind["postgresql"] = replayed_until or self.choice.database_moment
        return by_kind


class Search:
    """The sources of a restore, from which it chooses again if one turns out to be damaged."""

    def __init__(self, hosts: Hosts, options: RestoreOptions) -> None:
        self._hosts, self._options = hosts, options
        origin = options.origin or hosts
        self.sources = Sources(hosts, origin, list_keys(origin, options))
        skips_remote = options.local_copy is not None and options.at is None
        # The host has one set of credentials for each project, and must keep that of its own.
        if origin.project.backup_location == hosts.project.backup_location and not skips_remote:
            try:
                backups.grant_access(hosts, BackupPlace.parse(hosts.project.backup_location))
            except SteadError as error:
                self.sources.errors[hosts.project.backup_location] = error
        self.sources.read(options.local_copy, skips_remote=skips_remote)
        self._goal = read_goal(origin, options)
        self._newest_generation = restore_choice.find_newest_generation(self.sources.available)
        self._require_backups()
        self.chosen = self._best = restore_choice.choose(self.sources.available, self._goal)
        is_doubtful = restore_choice.may_be_outdated(
            self.sources.available, self._goal, self.chosen, self.sources.errors
        )
        if is_doubtful and not options.allows_differences:
            failure = next(iter(self.sources.errors.values()))
            failure.next = (
                f"{failure.next or 'fix that and try again'}; or, to restore the data as of "
                f"{describe_moment(self.chosen.database_moment)}, which may be older: "
                f"{options.retry_command} --partial"
            )
            raise failure

    def _require_backups(self) -> None:
        """Raise the error of the main location, if no source has a backup."""
        retry_command, project = self._options.retry_command, self._hosts.project
        available = self.sources.available
        snapshots = restore_choice.list_snapshots(
            restore_choice.list_binding(available, self._goal) or available
        )
        for snapshot in snapshots:
            if is_in_future(snapshot.at, clock.wall()):
                warn(
                    f"backup {snapshot.id} has a timestamp in the future, so a host's clock is or "
                    "was wrong; backups are sorted in creation order"
                )
        if snapshots:
            self.sources.warn_about_errors()
            return
        missing = NotFoundError(f"backups of {self._goal.service}", "do not exist")
        error = next(iter(self.sources.errors.values()), missing)
        is_bucket = BackupPlace.parse(project.backup_location).kind == "bucket"
        if isinstance(error, NotFoundError):
            error.next = (
                "restore from a copy made with `stead backup --copy-to`: "
                f"{retry_command} --from DIR"
            )
        elif isinstance(error, UnavailableError) and is_bucket:
            error.next = f"{BUCKET_ADVICE}; then run {retry_command}"
        raise error

    def open_backup(self) -> Backup:
        """Bring the chosen backup to the data host, and check that it meets the request."""
        hosts, chosen = self._hosts, self.chosen
        try:
            access = self.sources.fetch(chosen.source)
            request = ReadBackupReleases(hosts.project.service, access, chosen.backup.id)
            made_with = hosts.data_host.call(request)
        except SteadError as error:
            self.avoid_damage(error)
            return self.open_backup()
        at = self._goal.at
        needs_log = at != LATEST and "postgresql" in made_with.groups
        if at is not None and needs_log and chosen.log is None:
            raise restore_choice.build_refusal(self.sources.available, at)
        if at == LATEST and "postgresql" in made_with.groups and chosen.log is None:
            warn("no archived log is newer than the backup, so PostgreSQL comes from a dump")
        is_later = at is not None and chosen.backup.at > at
        if is_later or chosen.backup.generation != chosen.generation:
            origin = "after that moment" if is_later else "another generation than the log"
            warn(f"the files and settings in backup {chosen.backup.id} are from {origin}")
        self._report_log_limits()
        return Backup(
            choice=chosen,
            access=access,
            made_with=made_with,
            newest_generation=self._newest_generation,
        )

    def _report_log_limits(self) -> None:
        """Mention a log that ends too early for the backup, or that has newer data."""
        chosen, options = self.chosen, self._options
        if chosen.is_short:
            error = ServiceError(
                f"backup {chosen.backup.id}",
                "needs a part of PostgreSQL's log that is not archived, so the database can only "
                f"return to {describe_moment(chosen.database_moment)}",
                next=f"to accept that: {options.retry_command} --partial",
            )
            wants_newest = not options.backup_id and self._goal.is_lost
            if not options.allows_differences and not wants_newest:
                raise error
            warn(str(error))
        end = restore_choice.find_log_end(
            self.sources.available, self._newest_generation, is_lost=self._goal.is_lost
        )
        if options.at is None and end and end.recovery.until > chosen.database_moment:
            say(
                "PostgreSQL's log continues until "
                f"{describe_moment(end.recovery.until)}; "
                "to restore a later moment, pass --at TIME or --at latest"
            )

    def avoid_damage(self, error: SteadError) -> None:
        """Choose again without the repository that has caused an error, or else raise the error."""
        log = self.chosen.log if error.data.get("is_log") else None
        is_unreadable = isinstance(error, UnavailableError | NotFoundError)
        if not is_unreadable and not (log and isinstance(error, ServiceError)):
            raise error
        damaged = log.source if log else self.chosen.source
        self.sources.available = restore_choice.exclude(
            self.sources.available, self.chosen, is_log=log is not None
        )
        try:
            other = restore_choice.choose(self.sources.available, self._goal)
        except NotFoundError, ConflictError:
            raise error from None
        lacks_moment = other.log is None and self._goal.at not in (None, LATEST)
        loss_s = restore_choice.measure_loss(self._best, other)
        if math.isinf(loss_s) or (log and lacks_moment):
            raise error
        gives_up_log = log is not None and other.log is None
        is_older = gives_up_log or loss_s > restore_choice.FALLBACK_LOSS_MAX_S
        if is_older and not self._options.allows_differences:
            error.next = (
                f"to restore data that is about {format_duration(round(loss_s))} older: "
                f"{self._options.retry_command} --partial"
            )
            raise error
        warn(f"damaged data in {damaged.name} is skipped: {error}")
        self.chosen = other


def search_with_newest_files(hosts: Hosts, options: RestoreOptions) -> Search:
    """Choose the data, after a new backup if only the live data has the files until the moment."""
    search = Search(hosts, options)
    chosen, holder = search.chosen, find_data_holder(hosts)
    is_own = options.origin is None and options.local_copy is None
    is_live = is_own and chosen.generation == hosts.project_record.generation
    if holder is None or not is_live or chosen.later or not lacks_files(chosen, options):
        return search
    holder.say("making a backup, to keep the files that were written since the last one")
    try:
        backups.run_backup(hosts, holder)
    except SteadError as error:  # The plan names the files that are missing then.
        holder.say(f"the backup has failed: {error}")
    return Search(hosts, options)


def lacks_files(chosen: restore_choice.Choice, options: RestoreOptions) -> bool:
    """Return whether the chosen files end before the moment that they should reach."""
    if options.at is None or options.at == LATEST or options.backup_id:
        return False
    return chosen.backup.at < options.at and not (chosen.later and chosen.later.is_complete)


def list_keys(origin: Hosts, options: RestoreOptions) -> list[str]:
    service = origin.project.service
    host_keys = map_concurrently(origin.connected, lambda host: host.call(BackupKey(service)))
    own_keys = [
        *local_backup_keys.read_supplied_keys(),
        *local_backup_keys.read_local_keys(service),
    ]
    candidates = [*options.keys, *host_keys, *own_keys]
    if not any(candidates):
        raise NotFoundError(
            f"backup key {local_backup_keys.get_backup_keys_path(service)}",
            "not found on this machine",
            next="pass the key with --key FILE",
        )
    return list(dict.fromkeys(filter(None, candidates)))


def read_goal(origin: Hosts, options: RestoreOptions) -> restore_choice.Goal:
    record, holder = origin.project_record, find_data_holder(origin)
    last = removal.read_last_deployment(origin)
    has_copy_host = any(host.id == record.copy_host for host in origin.connected)
    known = lineage.describe_lineage(
        record,
        backups.read_backup_state(origin, holder)[0] if holder else None,
        last,
        removal.list_unreachable_logins(origin),
        is_from_copy=options.local_copy is not None or has_copy_host,
    )
    first = record.restore if record.generation >= last.generation else None
    return restore_choice.Goal(
        service=origin.project.service,
        known=known,
        backup_id=options.backup_id,
        at=options.at,
        is_move=options.origin is not None or holder is not origin.data_host,
        is_lost=holder is None,
        first_backup=first.backup if first else last.base_backup,
        first_restore=first,
    )


def should_resume(hosts: Hosts, options: RestoreOptions, *, is_older_checkout: bool) -> bool:
    """Return whether the command continues an unfinished restore instead of starting one.

    Raise ConflictError if it could mean either.
    """
    project, record = hosts.project, hosts.project_record
    if not record.unfinished_restore:
        return False
    backup_id = options.backup_id
    if options.local_copy is not None and not backup_id and options.at is None:
        with discard_staged_on_exit(hosts):
            backup_id = Search(hosts, options).chosen.backup.id
    action = lineage.choose_restore_action(
        record,
        removal.read_last_deployment(hosts),
        backup_id,
        target_id=hosts.data_host.id,
        has_backup=lineage.has_own_backup(record, backups.read_backup_state(hosts)[0]),
        is_older_checkout=is_older_checkout,
        at=restore_time.format_at(options.at),
        from_environment=options.from_environment,
    )
    if action is lineage.RestoreAction.REFUSE:
        raise ConflictError(
            project.service,
            f"has an unfinished restore of backup {record.restored_backup}, "
            "and may have newer backups",
            next=(
                f"to finish that restore and keep the current data: {project.format_command('up')}"
                "; to restore a newer backup, pass its ID from "
                f"{project.format_command('backup --list')}"
            ),
        )
    return action is lineage.RestoreAction.RESUME


@contextmanager
def discard_staged_on_exit(hosts: Hosts) -> Iterator[None]:
    """Remove the staged data after the block, unless an unfinished cutover still needs it."""
    host = hosts.data_host
    try:
        yield
    except SteadError:
        with suppress(SteadError):
            host.call(DiscardStaged(hosts.project.service))
        raise
    host.call(DiscardStaged(hosts.project.service))


def stage_backup(
    hosts: Hosts, options: RestoreOptions, sources: Sources, backup: Backup, package: Package
) -> StagedBackup:
    """Stage the restored data next to the live data, and return the backup's settings."""
    project, host = hosts.project, hosts.data_host
    kinds = desired_state.list_needed_services(project, package)
    packages = {project.service: package.ident} | {
        f"{project.service}-{kind}": hosts.server_releases.get(kind, f"{project.name}/{kind}")
        for kind in kinds
    }
    log, dump = backup.choice.log, backup.choice.earlier_dump
    try:
        log_access = (sources.fetch(log.source, is_log=True), log.recovery) if log else None
    except SteadError as error:
        error.data["is_log"] = True
        raise
    host.say(f"downloading and verifying {backup}")
    staged = host.call(
        StageBackup(
            service=project.service,
            place=backup.access.place,
            key=backup.access.key,
            snapshot=backup.id,
            packages=packages,
            isolate=hosts.chosen_isolation,
            origin=backup.access.origin if options.origin else "",
            log=log_access,
            dump_snapshot=dump.id if dump else "",
            later=backup.choice.later,
        ),
        told=host.say,
    )
    hosts.is_isolated_by_default = staged.is_isolated
    check_staged_backup(hosts, options, backup, staged, kinds)
    return staged


def check_staged_backup(
    hosts: Hosts, options: RestoreOptions, backup: Backup, staged: StagedBackup, kinds: list[str]
) -> None:
    """Warn about missing data, and raise ServiceError if the restore would be partial.

    `kinds` lists the kinds of backing service that the application needs, such as `postgresql`.
    """
    project, host = hosts.project, hosts.data_host
    # Memcached is only a cache, so no backup contains its data.
    for kind in sorted(set(kinds) - {*staged.kinds, "memcached"}):
        warn(
            f"the backup contains no data for {project.service}-{kind}, so its current data on "
            f"{host.label} is kept"
        )
    problems = staged.list_problems(is_complete=backup.choice.backup.is_complete)
    for line in (*staged.notes, *problems):
        warn(f"when this backup was made: {line}")
    for difference in (*staged.log_notes, *staged.differences[:DIFFERENCES_SHOWN]):
        warn(difference)
    if (problems or staged.differences) and not options.allows_differences:
        next_step = (
            "choose another backup; or, to restore only the data that could be loaded: "
            f"{options.retry_command} --partial"
        )
        raise ServiceError(
            str(backup),
            "cannot be restored completely; nothing was changed",
            next=next_step,
            is_log=0 < staged.replayed_until < backup.choice.database_moment,
        )
