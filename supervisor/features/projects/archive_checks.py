"""Read what the archivers on this host have recorded, and report the ones that do not work."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from supervisor.base import clock
from supervisor.features.projects.copies import (
    HEARTBEAT_FILE,
    PORT_TAKEN_FILE,
    Copy,
    build_copy,
    count_restored_backup,
)
from supervisor.features.projects.project_checks import StoredProject
from supervisor.features.projects.services import get_archiver_name
from supervisor.fleet.core.project_record import Record
from supervisor.model.backups.backup_state import BackupState
from supervisor.model.backups.copy_state import COPY_STATE_FILE, CopyState
from supervisor.model.backups.log_state import LOG_STATE_FILE, LogState
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.symptom import IncidentKind, Symptom

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

GRACE_S: Final = 90.0  # This allows for a restart of the database and for several retries.
HEARTBEAT_AGE_MAX_S: Final = 60.0


class Archive(NamedTuple):
    """The stored state of a project's archiver on this host."""

    copy: CopyState = CopyState()
    log: LogState = LogState()
    heartbeat_at: float = 0.0
    is_port_taken: bool = False


Archives = Mapping[str, Archive]


async def load_archives(host: HostPort, projects: Sequence[StoredProject]) -> Archives:
    directory = host.root.path / "projects"
    return {
        service: await asyncio.to_thread(read_archive, directory / service)
        if record.archiver_members
        else Archive()
        for service, record, _ in projects
    }


def read_archive(directory: Path) -> Archive:
    """Read an archiver's state. A missing or corrupt file is treated as empty."""
    copy, log, heartbeat_at, is_port_taken = Archive()
    with suppress(OSError, UnicodeError, msgspec.DecodeError):
        copy = msgspec.json.decode((directory / COPY_STATE_FILE).read_bytes(), type=CopyState)
    with suppress(OSError, UnicodeError, msgspec.DecodeError):
        log = msgspec.json.decode((directory / LOG_STATE_FILE).read_bytes(), type=LogState)
    with suppress(OSError):
        heartbeat_at = (directory / HEARTBEAT_FILE).stat().st_mtime
        is_port_taken = (directory / PORT_TAKEN_FILE).exists()
    return Archive(copy, log, heartbeat_at, is_port_taken)


def describe_own_copy(
    member_id: str, record: Record, backup: BackupState, archive: Archive
) -> Copy | None:
    """Return the copy that this host maintains, if it would outlive the data host."""
    source, copy_host, now_s = record.source_member, record.copy_member, clock.wall()
    if copy_host and copy_host.member_id == member_id:
        copy = build_copy(copy_host.login, record.generation, archive.copy, archive.log, now_s)
        return count_restored_backup(copy, archive.copy, record.restore)
    if source and source.member_id == member_id and backup.place and not backup.is_on_data_host:
        log = archive.log if archive.log.place == backup.place else LogState()
        return build_copy(backup.place, record.generation, backup, log, now_s)
    return None


def is_log_left_to_fleet(host: HostPort, service: str) -> bool:
    """Return whether a project's archiver would lock a fleet out, by setting its own password."""
    return host.data_guard.uses_replication_login(f"{service}-postgresql")


def check_archivers(
    host: HostPort, projects: Sequence[StoredProject], archives: Archives
) -> Iterator[Symptom]:
    """Yield at most one symptom for each running project whose archiver belongs on this host."""
    for service, record, _ in projects:
        is_expected = any(item.member_id == host.sys.member_id for item in record.archiver_members)
        if not is_expected or service not in host.services:
            continue
        if problem := _find_problem(host, service, record, archives[service]):
            reason, next_step = problem
            yield Symptom(
                kind=IncidentKind.BACKUP,
                group=f"{get_archiver_name(service)}.default",
                host=host.sys.hostname,
                failure=ServiceFailure(reason=reason, since=round(clock.wall())),
                next_step=next_step,
                report_after_s=GRACE_S,
            )


def _find_problem(
    host: HostPort, service: str, record: Record, archive: Archive
) -> tuple[str, str] | None:
    """Return the first cause that keeps the archiver from working, and its remedy."""
    name, now_s = get_archiver_name(service), clock.wall()
    archiver = host.services.get(name)
    if archiver is None or not archiver.spec.should_run:
        state = "not loaded" if archiver is None else "stopped"
        return f"{name} is {state}", record.format_command(service, "up")
    restart = record.format_command(service, f"--on {host.sys.hostname} svc restart {name}")
    logs = record.format_command(service, f"--on {host.sys.hostname} svc logs {name}")
    if now_s - archive.heartbeat_at > HEARTBEAT_AGE_MAX_S:
        return f"{name} is not working", restart
    if archive.is_port_taken:
        reason = f"the backups cannot be copied, because port {record.copy_port} is in use"
        return reason, record.format_command(service, "up")
    log = archive.log
    archives_log = record.archives_log and not is_log_left_to_fleet(host, service)
    if archives_log and log.problem:
        return f"PostgreSQL's log is not being archived: {log.problem}", logs
    is_starting = log.is_saving_base and now_s - log.updated < HEARTBEAT_AGE_MAX_S
    is_current = log.generation == record.generation and log.is_current(now_s)
    if archives_log and not (is_current or is_starting):
        return "PostgreSQL's log is not arriving in the archive", restart
    source = record.source_member
    has_failed = record.copy_port and archive.copy.problem
    if has_failed and source and source.member_id != host.sys.member_id:
        serving = host.census.serving_members(f"{name}.default")
        # Otherwise the cause is on the data host, and is reported as such.
        if any(member.sys.member_id == source.member_id for member in serving):
            reason = f"the backups are not being copied: {archive.copy.problem}"
            return reason, archive.copy.advice or logs
    return None
