"""Find a backup and stage it for a restore, without changing any service or setting.

Staging prepares the restored data next to the live data on the data host, which is the host that
stores the project's data. `cutover.py` then switches the project to the staged data.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final

from stead.project import desired_state, local_state
from stead.project.agent_protocol.operations import (
    BackupKey,
    DiscardStaged,
    FindBackup,
    PackBackups,
    StageBackup,
    Unpack,
)
from stead.project.agent_protocol.protocol import CHUNK_SIZE, PROJECTS_DIR
from stead.project.agent_protocol.replies import Package, StagedBackup
from stead.project.backups import lineage
from stead.project.backups.backup_location import DEFAULT_LOCATION, BackupPlace
from stead.project.hosts import Hosts, map_concurrently
from stead.project.steps import backups, removal
from stead.project.steps.build import stream_archive
from steadlib.cli.console import warn
from steadlib.errors import ConflictError, NotFoundError, ServiceError, SteadError, UnavailableError
from steadlib.files import walk
from supervisor.base import clock

DIFFERENCES_SHOWN: Final = 20


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreOptions:
    """The user's options for a restore.

    `retry_command` is the command line that retries the restore. An empty `backup_id` selects the
    newest backup of the current generation. `local_copy` is an optional directory with a copy of
    the backups. `keys` are tried before the keys stored on the hosts and on this machine.
    `allows_differences` lets the restore continue even if some of the data cannot be restored.
    """

    retry_command: str
    backup_id: str = ""
    local_copy: Path | None = None
    keys: tuple[str, ...] = ()
    allows_differences: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Backup:
    """A backup that the host with the data can read from `location` and decrypt with `key`."""

    id: str
    at: float
    host: str
    location: str
    key: str
    is_complete: bool
    newest_generation: int  # The highest generation of any backup at the location.

    def __str__(self) -> str:
        origin = f" (made on {self.host})" if self.host else ""
        return f"backup {self.id} from {clock.format_timestamp(self.at)}{origin}"


def find_backup(hosts: Hosts, options: RestoreOptions) -> Backup:
    """Find the requested backup.

    Any files copied to the host for this purpose are removed at the end of the command.
    """
    project, host = hosts.project, hosts.data_host
    host_keys = map_concurrently(
        hosts.connected, lambda other: other.call(BackupKey(project.service))
    )
    candidate_keys = [*options.keys, *host_keys, *backups.read_local_keys(project.service)]
    keys = list(dict.fromkeys(key for key in candidate_keys if key))
    if not keys:
        raise NotFoundError(
            f"backup key {local_state.get_backup_keys_path(project.service)}",
            "not found on this machine",
            next="pass the key with --key FILE",
        )
    try:
        location = make_backups_accessible(hosts, options)
        chosen = host.call(
            FindBackup(
                service=project.service,
                place=location,
                keys=keys,
                snapshot=options.backup_id,
                lineage=read_lineage(hosts, options),
            )
        )
    except NotFoundError as error:
        error.next = error.next or (
            "restore from a copy made with `stead backup --copy-to`: "
            f"{options.retry_command} --from DIR"
        )
        raise
    except UnavailableError as error:
        if (
            options.local_copy is None
            and BackupPlace.parse(project.backup_location).kind == "bucket"
        ):
            error.next = (
                "if the host has no access to the bucket, set STEAD_BACKUP_ACCESS_KEY_ID and "
                f"STEAD_BACKUP_SECRET_ACCESS_KEY; then run {options.retry_command}"
            )
        raise
    for future_backup_id in chosen.future:
        warn(
            f"backup {future_backup_id} has a timestamp in the future, so a host's clock is or "
            "was wrong; "
            "backups are sorted in creation order"
        )
    return Backup(
        id=chosen.id,
        at=chosen.at,
        host=chosen.host,
        location=location,
        key=chosen.key,
        is_complete=chosen.is_complete,
        newest_generation=chosen.newest_generation,
    )


def read_lineage(hosts: Hosts, options: RestoreOptions) -> lineage.Lineage:
    record = hosts.project_record
    holder = next((host for host in hosts.connected if host.id == record.data_host), None)
    state = backups.read_backup_state(hosts, holder)[0] if holder else None
    return lineage.describe_lineage(
        record,
        state,
        removal.read_last_deployment(hosts),
        removal.list_unreachable_logins(hosts),
        is_from_copy=options.local_copy is not None,
    )


def should_resume(hosts: Hosts, options: RestoreOptions, *, is_older_checkout: bool) -> bool:
    """Return whether the command continues an unfinished restore instead of starting one.

    Raise ConflictError if it could mean either.
    """
    project, record = hosts.project, hosts.project_record
    if not record.unfinished_restore:
        return False
    backup_id = options.backup_id
    if options.local_copy is not None and not backup_id:
        with discard_staged_on_exit(hosts):
            backup_id = find_backup(hosts, options).id
    action = lineage.choose_restore_action(
        record,
        removal.read_last_deployment(hosts),
        backup_id,
        target_id=hosts.data_host.id,
        has_backup=lineage.has_own_backup(record, backups.read_backup_state(hosts)[0]),
        is_older_checkout=is_older_checkout,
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


def make_backups_accessible(hosts: Hosts, options: RestoreOptions) -> str:
    """Make the backups accessible to the data host and return the location it should use."""
    project, host = hosts.project, hosts.data_host
    backup_to = project.backup_location or DEFAULT_LOCATION
    upload_dir = f"{PROJECTS_DIR}/{project.service}/uploaded"
    old_data_host = next(
        (
            other
            for other in hosts.leaving
            if other.id == hosts.project_record.data_host
            or backups.get_job_name(project.service) in other.services
        ),
        None,
    )
    if options.local_copy is not None:
        names = [name for name, entry in walk(options.local_copy) if entry.is_file()]
        host.say("uploading the local copy of the backups")
        host.call(
            Unpack(f"{upload_dir}/{project.service}"),
            source=stream_archive(options.local_copy, names),
        )
        return upload_dir
    if old_data_host is not None and (location := BackupPlace.parse(backup_to)).kind == "folder":
        host.say(f"copying the backups from {old_data_host.label}")
        with tempfile.TemporaryFile() as archive:
            old_data_host.call(
                PackBackups(service=project.service, folder=location.path), sink=archive.write
            )
            archive.seek(0)
            host.call(Unpack(upload_dir), source=iter(partial(archive.read, CHUNK_SIZE), b""))
        return upload_dir
    backups.grant_access(hosts, BackupPlace.parse(backup_to))
    return backup_to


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
    hosts: Hosts, options: RestoreOptions, backup: Backup, release: str, package: Package
) -> StagedBackup:
    """Stage the restored data next to the live data, and return the backup's settings."""
    project, host = hosts.project, hosts.data_host
    kinds = desired_state.list_needed_services(project, package)
    packages = {project.service: release} | {
        f"{project.service}-{kind}": f"{project.name}/{kind}" for kind in kinds
    }
    host.say(f"downloading and verifying {backup}")
    staged = host.call(
        StageBackup(
            service=project.service,
            place=backup.location,
            key=backup.key,
            snapshot=backup.id,
            packages=packages,
            isolate=hosts.chosen_isolation,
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
    problems = staged.problems
    if not problems and not backup.is_complete:
        problems = ["some files could not be read"]
    for line in (*staged.notes, *problems):
        warn(f"when this backup was made: {line}")
    for difference in staged.differences[:DIFFERENCES_SHOWN]:
        warn(difference)
    if (problems or staged.differences) and not options.allows_differences:
        next_step = (
            "choose another backup; or, to restore only the data that could be loaded: "
            f"{options.retry_command} --partial"
        )
        raise ServiceError(
            str(backup), "cannot be restored completely; nothing was changed", next=next_step
        )
