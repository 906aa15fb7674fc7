"""Carry out `stead backup` for all services of a project, each of which has its own repository."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from stead.apply.project_backup_key import keep_key
from stead.apply.ring import Ring
from stead.cli.fleet import backup
from stead.cli.project import connecting
from stead.cli.project.backup_sets import list_sets
from stead.cli.project.conversion import is_converting
from stead.files.backup_and_data_settings import format_location, name_backups, name_directory
from stead.files.project_directory import ProjectDirectory
from stead.files.project_file import Project
from stead.files.project_translation import name_owner
from stead.hosts.backup_schedule import BACKUPS_DISABLED
from stead.plan.fleet_plan import FleetPlan
from stead.plan.postgresql_versions import UPGRADE_ACTION
from stead.plan.ring_state import RingState
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import say, show_outcome, show_rows
from steadlib.errors import (
    ConflictError,
    NotFoundError,
    ServiceError,
    SteadError,
    UsageError,
    joined,
)
from supervisor.base import clock
from supervisor.model.backups.tasks import Catalog

COLUMNS: Final = ("id", "at", "host", "generation", "complete", "test_passed")
KEYS: Final = (*COLUMNS, "needs_log")


def name_project_backups(project: Project) -> str:
    return name_backups("", name_owner(project))


def list_backed_up(project: Project, state: RingState) -> tuple[str, ...]:
    """Return the services that have backups, or raise NotFoundError if there are none."""
    if services := state.fleet.declaration.backups.services:
        return services
    raise build_no_backups_error(project)


def build_no_backups_error(project: Project) -> NotFoundError:
    advice = project.format_command("up")
    if project.backup_schedule == BACKUPS_DISABLED:
        advice = f"remove backup-at from {PROJECT_FILE}; {advice}"
    return NotFoundError(project.service, "is not backed up", next=advice)


def list_copy(project: Project, directory: Path, *, as_json: bool) -> None:
    catalogs = backup.read_copied_catalogs(directory, name_project_backups(project), ())
    show_backups(project, catalogs, as_json=as_json)


def list_backups(checkout: ProjectDirectory, *, as_json: bool) -> None:
    with connecting.open_project(checkout) as opened:
        services = list_backed_up(checkout.project, opened.state)
        keep_key(opened.ring, opened.state)
        catalogs, errors = fetch_catalogs(opened.ring, opened.state, services)
    if catalogs:
        show_backups(checkout.project, catalogs, as_json=as_json)
    if errors:
        raise joined(errors)


def fetch_catalogs(
    ring: Ring, state: RingState, services: Sequence[str]
) -> tuple[dict[str, Catalog], list[SteadError]]:
    """Return the backups that can be read, and why others may be missing."""
    catalogs, errors = {}, []
    for name in services:
        try:
            history = backup.fetch_history(ring, state, name)
        except SteadError as error:  # The other services' backups are still worth listing.
            errors.append(error)
        else:
            catalogs[name] = history.catalog
            errors += history.errors
    return catalogs, errors


def show_backups(project: Project, catalogs: Mapping[str, Catalog], *, as_json: bool) -> None:
    rows = [
        {key: getattr(row, key) for key in KEYS}
        # The first releases have recorded no host, and a copy without a catalog has no dates.
        | {"at": clock.format_timestamp(row.at) if row.at else None, "host": row.host or None}
        for row in list_sets(project.service, catalogs)
    ]
    empty_message = f"no backups yet; next: {project.format_command('backup')}"
    show_rows(rows, COLUMNS, as_json=as_json, empty_message=empty_message)
    backup.show_log_ranges(catalogs)


def back_up(checkout: ProjectDirectory, copy_to: Path | None, *, test: bool, as_json: bool) -> None:
    project = checkout.project
    with connecting.open_project(checkout) as opened:
        ring, state = opened.ring, opened.state
        services = list_backed_up(project, state)
        keep_key(ring, state)
        try:
            statuses = backup.make_backups(ring, state, services, copy_to, test=test)
        except SteadError as error:
            has_hosts = all(backup.list_reachable_hosts(state, name) for name in services)
            if isinstance(error, UsageError) or not has_hosts:
                raise
            advice = error.next or f"fix the problem, then run: {project.format_command('backup')}"
            raise ServiceError("the backup", f"has failed: {error}", next=advice) from None
    has_only_files = len(state.fleet.declaration.services) == 1 and not project.has_disposable_data
    if has_only_files and not any(status.has_data for status in statuses):
        say(
            f"the backup has no application data, because /hab/svc/{project.service}/data was "
            "empty; if the application stores files elsewhere, configure it to use that directory"
        )
    location = format_location(state.fleet.declaration.backups.place)
    text = f"saved to {location}"
    if all(status.tested >= status.saved for status in statuses):
        text += "; restore test passed"
    if copy_to is not None:
        text += f"; copied to {copy_to / name_directory(state.backup_name)}"
    result = {
        "place": location,
        "saved": min(status.saved for status in statuses),
        "tested": min(status.tested for status in statuses),
    }
    show_outcome(result, text, as_json=as_json)


def back_up_before_upgrade(ring: Ring, plan: FleetPlan) -> None:
    """Save the state to which a project can return if PostgreSQL gets another major version."""
    services = plan.state.fleet.declaration.backups.services
    if not any(line.action == UPGRADE_ACTION for line in plan.list_lines()):
        return
    if is_converting(plan.state) and not plan.publication.declaration.backups.is_declined:
        advice = f"deploy once with its present version, and then change {PROJECT_FILE}"
        raise ConflictError("PostgreSQL", "cannot be upgraded during the conversion", next=advice)
    if services:
        say("creating a backup")
        backup.make_backups(ring, plan.state, services, None, test=False)
