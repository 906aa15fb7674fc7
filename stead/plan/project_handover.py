"""Plan the end of the backups of the projects that a fleet file takes over.

A *project* is a single application that `stead up` has deployed. Its backup job and its archiver
stay on the hosts where it ran, so they would save an abandoned copy once the fleet moves the data.

1. The file is refused during an unfinished restore, or if its backups would protect less.
2. The hosts adopt the services (see adoptable_services.py), and the file is applied.
3. The fleet backs up each of the project's services, and tests those backups.
4. Only then are the project's job and archiver unloaded. Their repositories are not touched.

The plan has steps 3 and 4 for as long as a reachable host has the job or the archiver. The next
apply therefore resumes an interrupted conversion, and repairs one that Stead 0.5.0 has made.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from stead.files.fleet_file import FleetFile
from stead.hosts.backup_schedule import HOURLY_CRON
from stead.missing_lines import MissingLine, refuse_missing_lines
from stead.plan.lines import PlanLine
from stead.plan.plan_steps import EndProjectBackups
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.declaration import Declaration, DeclaredData
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.planning_messages import ProjectFacts
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from supervisor.model.storage.project_paths import BACKUP_SUFFIXES

Projects = Sequence[ProjectFacts]  # Each project appears once for each of its hosts.


def list_project_hosts(fleet: FleetFile, state: RingState) -> list[str]:
    """Return the members that may have a project which has yet to be handed over."""
    members = {
        member_id
        for member_id, jobs in state.facts.jobs.items()
        if any(_is_backup_service(fleet, name) for name in jobs)
    }
    for group, facts in state.facts.groups.items():
        name = group.partition(".")[0]
        is_adopted = name in fleet.plans and not state.fleet.revision
        if is_adopted or _is_backup_service(fleet, name):
            members.update(facts.members)
    return sorted(filter(state.is_reachable, members))


def _is_backup_service(fleet: FleetFile, name: str) -> bool:
    return name.endswith(BACKUP_SUFFIXES) and name not in fleet.services


def _group_by_project(fleet: FleetFile, projects: Projects) -> dict[str, list[ProjectFacts]]:
    """Return what the hosts say about each project that the file has, or has had."""
    names = set(fleet.services)
    if fleet.owner == FLEET_FILE:
        names.update(item.service for item in projects if item.is_converted)
    grouped: dict[str, list[ProjectFacts]] = {}
    for item in projects:
        if item.service in names:
            grouped.setdefault(item.service, []).append(item)
    return grouped


def check_projects(fleet: FleetFile, projects: Projects) -> None:
    """Refuse a file that cannot take a project over without a loss."""
    lines: list[MissingLine] = []
    for name, reports in _group_by_project(fleet, projects).items():
        for report in reports:
            if report.unfinished_restore and not report.is_converted:
                cause = "has an unfinished restore; nothing was published"
                raise ConflictError(f"the project {name}", cause, next=report.unfinished_restore)
        lines += _find_backup_lines(fleet, reports)
    refuse_missing_lines(fleet.source, lines)


def _find_backup_lines(fleet: FleetFile, reports: Projects) -> Iterator[MissingLine]:
    """Yield what a file without `backup-to` needs to continue a project's backups."""
    active = [item for item in reports if item.backup_services]
    if not active or fleet.backups.place or fleet.backups.is_declined:
        return
    project = max(active, key=lambda item: f"{item.service}-backup" in item.backup_services)
    name, table = project.service, fleet.name_table("fleet")
    local_line = f'backup-to = "{DEFAULT_LOCATION}"'
    if project.location not in ("", DEFAULT_LOCATION):
        yield MissingLine(
            table=table,
            line=f'backup-to = "{project.location}"',
            reason=f"the backups of {name} would no longer reach {project.location}",
        )
    elif project.copy_host:
        yield MissingLine(
            table=table,
            line='backup-to = "s3://BUCKET/PREFIX"',
            reason=f"the backups of {name} would no longer be copied to {project.copy_host}",
            alternative=f'"USER@HOST:/DIRECTORY"; or {local_line} to keep them only on their host',
        )
    elif project.archives_log:
        reason = f"the database of {name} could no longer be restored to any moment"
        yield MissingLine(table=table, line=local_line, reason=reason)
    is_hourly = not project.schedule or HOURLY_CRON.fullmatch(project.schedule)
    if not is_hourly and not fleet.backups.schedule:
        yield MissingLine(
            table=table,
            line=f'backup-at = "{project.schedule}"',
            reason=f"the backups of {name} would lose their schedule",
        )


def plan_handovers(
    fleet: FleetFile, new: Declaration, state: RingState, projects: Projects
) -> Iterator[EndProjectBackups]:
    """Yield a step for each project whose backups the fleet can replace now."""
    for name, reports in _group_by_project(fleet, projects).items():
        loaded = {item.member_id: item.backup_services for item in reports if item.backup_services}
        successors = _find_successors(new, reports[0])
        # A stopped service cannot be backed up, and only a rollback gets here with missing lines.
        is_stopped = not all(fleet.services[service].spec.should_run for service in successors)
        if not loaded or is_stopped or any(_find_backup_lines(fleet, reports)):
            continue
        reason = "once the new backups have passed a restore test"
        if new.backups.is_declined:
            reason = "the file declines backups"
        line = PlanLine(
            "stop",
            f"the earlier backups of {name}",
            f"{reason}; the existing ones are kept",
            state.name_members(loaded),
            is_removal=fleet.owner == FLEET_FILE,
        )
        with_files = {service for item in reports for service in item.services_with_files}
        yield EndProjectBackups(
            lines=(line,),
            project=name,
            services=tuple(successors),
            services_with_files=tuple(key for key in successors if successors[key] in with_files),
            backup_services=loaded,
        )


def _find_successors(new: Declaration, project: ProjectFacts) -> dict[str, str]:
    """Return the services whose backups replace the project's, each with its name there."""
    successors = {}
    for name in () if new.backups.is_declined else new.services:
        data = new.data.get(name, DeclaredData())
        former_name = name if name in project.services else data.source
        if former_name in project.services and not data.is_disposable:
            successors[name] = former_name
    return successors
