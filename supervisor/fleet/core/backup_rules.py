"""Decide which host backs up a fleet's service, when it does, and what is wrong with the backups.

- A service is backed up to the file's location. Without one, its data is backed up on its hosts,
  unless the file declines that. Those backups have no secrets, no packages and no log archive.
- The *responsible* host is the group's leader, or else the serving member with the lowest ID. A
  group is therefore backed up once. If each member has separate data, each is responsible.
- A backup is due on the schedule, and as soon as the last one lacks the current generation of the
  data, a secret or the running release. If the location is a directory, a backup is also due when
  another host has made the last one. With separate data, only the host's own restore counts.
- A host that the service has left still reports its last backup, if only that host may have it.
  That never stands in for the first backup on the present hosts.

A *generation* is one line of a service's data: a restore or a move begins the next. Each host
publishes a `BackupReport`, whose state has the backups' `place`, and the times of the last backup
(`saved`), restore test (`tested`) and full dump (`dumped`). Its `settings_digest` identifies the
secrets and the release in that backup.
"""

from __future__ import annotations

import zlib
from collections.abc import Collection, Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from steadlib.schedules.schedule import CRON_SHORTCUTS, Schedule, due_after
from supervisor.base.text import shorten_line
from supervisor.fleet.core.data_reports import BackupReport
from supervisor.fleet.core.declaration import Declaration, DeclaredData
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.release_choice import is_bundled
from supervisor.model.backups.backup_state import (
    BACKUP_GRACE_MIN_S,
    DAY_S,
    HOST_PLACE,
    BackupState,
    is_in_future,
)

PROBLEM_MAX: Final = 600  # A host publishes the problems of all its services in one fact.
NOTES_SHOWN: Final = 3
PROJECT_MINUTES: Final = 30  # The day's last dump must end before midnight, to count for that day.
# A service's key and the access to the location are secrets of a group that has no members.
KEYS_SERVICE: Final = "stead-backup"


def get_key_group(service: str) -> str:
    """Return the group with a service's backup secrets, such as `stead-backup.db`."""
    return f"{KEYS_SERVICE}.{service}"


def is_key_group(group: str) -> bool:
    return group.partition(".")[0] == KEYS_SERVICE


def get_reading_service(group: str) -> str:
    """Return the service for which a host needs a group's secrets."""
    service, _, name = group.partition(".")
    return name if service == KEYS_SERVICE else service


def choose_place(declaration: Declaration, service: str, *, has_data: bool) -> str:
    """Return where a service is backed up, or "" if it is not."""
    backups, declared = declaration.backups, declaration.services.get(service)
    if service in backups.services:
        return backups.place
    # An older command has not stored whether its file declines backups.
    is_wanted = declaration.defaults_version > 0 and not backups.is_declined
    if not is_wanted or declared is None or not has_data:
        return ""
    is_disposable = declaration.data.get(service, DeclaredData()).is_disposable
    return "" if is_disposable or is_bundled(declared.parse().ident) else HOST_PLACE


def choose_schedule(declaration: Declaration, service: str) -> Schedule:
    """Return the declared schedule, or an hourly one whose minute spreads the load.

    A project's services are restored together, so they share their minute.
    """
    if declaration.owner == FLEET_FILE:
        minute = zlib.crc32(service.encode()) % 60
    else:
        minute = zlib.crc32(declaration.owner.encode()) % PROJECT_MINUTES
    cron = declaration.backups.schedule.strip() or f"{minute} * * * *"
    return Schedule(cron=CRON_SHORTCUTS.get(cron, cron))


def is_kept_with_project(declaration: Declaration, service: str, now_s: float) -> bool:
    """Return whether a project's scheduled backup is the last of its day.

    The other services keep theirs for longer than the log lasts, so PostgreSQL's needs a dump.
    """
    next_s = due_after(choose_schedule(declaration, service), now_s)
    return declaration.owner != FLEET_FILE and next_s // DAY_S > now_s // DAY_S


def choose_responsible(serving_ids: Collection[str], leader_id: str | None) -> str:
    """Return the responsible member, or "". `leader_id` is None if the group has no elections."""
    if leader_id is None:
        return min(serving_ids, default="")
    return leader_id if leader_id in serving_ids else ""


def inherit(own: BackupReport, others: Iterable[BackupReport]) -> BackupReport:
    """Continue the history of the host that has made the group's last backup."""
    same_place = [other for other in others if other.state.place == own.state.place]
    if not own.state.saved:
        same_place = [other for other in same_place if not other.has_left]
    last = max(same_place, key=lambda other: other.state.saved, default=own)
    if last.state.saved <= own.state.saved:
        return own
    state = replace(
        own.state,
        saved=last.state.saved,
        generation=last.state.generation,
        tested=last.state.tested,
        dumped=last.state.dumped,
    )
    # This host's directory may lack that backup. Without a digest, the next one is due at once.
    digest = "" if state.is_on_data_host else last.settings_digest
    return replace(own, state=state, settings_digest=digest)


def build_former_report(state: BackupState, place: str) -> BackupReport | None:
    """Return the report of a host that does not have the service, or None if none is needed."""
    if not (state.saved and state.place == place and state.is_on_data_host):
        return None
    last = BackupState(
        place=place,
        saved=state.saved,
        generation=state.generation,
        tested=state.tested,
        dumped=state.dumped,
    )
    return BackupReport(state=last, has_left=True)


def find_last_writer(reports: Mapping[str, BackupReport]) -> str:
    """Return the member that has made the newest backup, and not one that has inherited it."""
    ranks = {
        member_id: (report.state.generation, report.state.saved, not report.is_responsible)
        for member_id, report in reports.items()
        if report.state.saved
    }
    return max(ranks, key=ranks.__getitem__, default="")


def is_behind(report: BackupReport, generation: int, settings_digest: str) -> bool:
    """Return whether the last backup has other data or settings, or may be on another host."""
    return (report.state.generation, report.settings_digest) != (generation, settings_digest)


def find_due_time(
    report: BackupReport, schedule: Schedule, generation: int, settings_digest: str, now_s: float
) -> float:
    """Return the Unix time of the next backup."""
    state = report.state
    # A restart of the service may have made the last run fail, or have interrupted its test.
    is_unfinished = bool(state.problem) or not (state.saved and state.tested)
    is_outdated = is_behind(report, generation, settings_digest)
    if is_outdated or is_unfinished or is_in_future(state.saved, now_s):
        return now_s
    return due_after(schedule, state.saved)


def summarize_state(state: BackupState) -> BackupState:
    """Return the part of a state that other hosts need, which fits into a fact."""
    last_test = dict([*state.tests.items()][-1:])
    problem = shorten_line(state.problem, PROBLEM_MAX)
    notes = tuple(shorten_line(note, PROBLEM_MAX) for note in state.notes[:NOTES_SHOWN])
    return replace(state, tests=last_test, expired=(), notes=notes, problem=problem)


def describe_problem(report: BackupReport, schedule: Schedule, now_s: float) -> str:
    state = report.state
    is_catching_up = now_s - report.responsible_since < BACKUP_GRACE_MIN_S
    # The data of a stopped service does not change, and one that has just started catches up.
    may_be_old = not report.is_responsible or (is_catching_up and not state.problem)
    if state.place == HOST_PLACE and may_be_old:
        return ""
    if is_catching_up and not state.tested:  # A handover or a restart has cut the first test short.
        state = replace(state, tested=state.saved)
    if warning := state.get_warning(schedule, now_s):
        return warning
    return f"PostgreSQL's log is not archived: {report.log_problem}" if report.log_problem else ""
