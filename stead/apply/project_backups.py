"""Read the projects that a fleet file takes over, and end their backups.

plan/project_handover.py and plan/former_backups.py have the rules.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterable
from typing import Final

from stead.apply.ring import Ring
from stead.files.fleet_file import FleetFile
from stead.plan.plan_steps import BackupStep, EndProjectBackups, TryBackupLocation
from stead.plan.project_handover import list_project_hosts
from stead.plan.ring_state import RingState
from steadlib.errors import ErrorCode, SteadError, UnavailableError
from steadlib.listing import summarize_names
from steadlib.polling import poll_until
from steadlib.version_check import build_too_old_error
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.data.messages import BackUpElsewhere, BackUpService
from supervisor.fleet.messages import GetFleet
from supervisor.fleet.planning_messages import InspectProjects, ProjectFacts
from supervisor.model.messages.service import UnloadService

# A host takes a service's files for data, and begins its backups, once they have lasted a while.
DETECTION_WAIT_S: Final = 90.0
POLL_S: Final = 1.0


def fetch_projects(
    ring: Ring, fleet: FleetFile, state: RingState, *, is_dry_run: bool
) -> list[ProjectFacts]:
    projects: list[ProjectFacts] = []
    for member_id in list_project_hosts(fleet, state):
        try:
            projects += ring.send_to(member_id, InspectProjects())
        except SteadError as error:
            if error.error_code != ErrorCode.UNKNOWN_COMMAND:
                raise
            # A dry run upgrades no host. A fleet can wait for the apply after the host's upgrade.
            if not is_dry_run and not state.fleet.revision:
                raise build_too_old_error(state.members[member_id].name) from None
    return projects


def await_adopted_data(
    ring: Ring, earlier: RingState, member_ids: Iterable[str], project: str
) -> None:
    """Wait until the hosts report a project's data, on which the guards of a change depend."""
    replies = ring.send_to_each(member_ids, InspectProjects())
    reports = (item for reply in replies for item in reply if item.service == project)
    names = {name for report in reports for name in report.services_with_files}
    waiting = {name for name in names if earlier.get_group(f"{name}.default").serving}
    for _ in poll_until(time.monotonic() + DETECTION_WAIT_S, POLL_S):
        state = ring.send(GetFleet())
        waiting -= {name for name, data in state.declaration.data.items() if data.is_disposable}
        waiting -= {item.service for item in state.data if item.has_data}
        if not waiting:
            return
    subject = f"the data of {summarize_names(sorted(waiting))}"
    raise UnavailableError(subject, "is not reported by its host yet", next="repeat the command")


def run_backup_step(ring: Ring, step: BackupStep) -> None:
    if isinstance(step, TryBackupLocation):
        try_backup_location(ring, step)
    else:
        end_project_backups(ring, step)


def end_project_backups(ring: Ring, step: EndProjectBackups) -> None:
    """Make and test the fleet's backups, and only then unload the project's job and archiver."""
    try:
        for status in _await_backup_hosts(ring, step.services, step.services_with_files):
            for member_id in status.separate_hosts or [status.backup_host]:
                ring.send_to(member_id, BackUpService(service=status.service, test=True))
    except SteadError as error:
        error.cause += f"; the project's backups of {step.project} continue until the next apply"
        raise
    for member_id, names in step.backup_services.items():
        for name in names:
            ring.send_to(member_id, UnloadService(name=name))


def try_backup_location(ring: Ring, step: TryBackupLocation) -> None:
    """Make and test a backup of each service at the fleet's own location."""
    try:
        for status in _await_backup_hosts(ring, step.locations, step.services_with_files):
            name = status.service
            for member_id in status.separate_hosts or [status.backup_host]:
                ring.send_to(
                    member_id, BackUpElsewhere(service=name, location=step.locations[name])
                )
    except SteadError as error:
        error.cause += "; the project's backups continue, and the file is not applied yet"
        error.next = "; ".join(filter(None, [error.next, "then apply the file again"]))
        raise


def _await_backup_hosts(
    ring: Ring, services: Collection[str], services_with_files: Collection[str]
) -> list[DataStatus]:
    """Return the status of each service that needs a backup, once a host is responsible for it."""
    waiting: set[str] = set()
    for _ in poll_until(time.monotonic() + DETECTION_WAIT_S, POLL_S):
        statuses = [item for item in ring.send(GetFleet()).data if item.service in services]
        waiting = {item.service for item in statuses if not item.backup_host}
        waiting |= set(services_with_files) - {item.service for item in statuses if item.has_data}
        if not waiting:
            return statuses
    subject = summarize_names(sorted(waiting))
    raise UnavailableError(subject, "cannot be backed up by any host", next="stead status")
