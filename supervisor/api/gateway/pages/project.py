"""The page of a project, which is an application that `stead up` has deployed to this host."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from steadlib.errors import NotFoundError
from supervisor.api.commands.fleet.incident import list_symptoms
from supervisor.api.gateway.pages import metrics
from supervisor.api.gateway.pages.context import PageContext
from supervisor.base import clock
from supervisor.model.groups.jobs import all_jobs
from supervisor.model.messages.deploy import GetRollout, RolloutState, RolloutStatus
from supervisor.model.messages.monitoring import GetProjectProblems
from supervisor.model.projects.backup_state import BackupState
from supervisor.model.projects.record import Record, State
from supervisor.model.projects.services import list_possible_services
from supervisor.monitoring.incidents.core.incidents import IncidentKind
from supervisor.monitoring.incidents.project_checks import read_projects

REVERTIBLE_COMMANDS: Final = ("up", "set")


async def list_projects(context: PageContext) -> dict[str, tuple[Record, BackupState]]:
    projects = await asyncio.to_thread(read_projects, context.host.root.path / "projects")
    return {service: (record, backup) for service, record, backup in projects}


async def show(context: PageContext, service: str) -> tuple[str, dict[str, object]]:
    """Return the template name and the template's values for a project's page."""
    host, group = context.host, f"{service}.default"
    projects = await list_projects(context)
    if service not in projects:
        raise NotFoundError(f"project {service}", "is not on this host", next="see / for all hosts")
    record, backup = projects[service]
    members = host.census.reachable_members(group)
    status = None
    if members:
        status = await context.send(GetRollout(group=group))
    releases = sorted({str(member.pkg) for member in members})
    domains = sorted({name for member in members if member.web for name in member.web.domains})
    return "project.html", {
        "service": service,
        "group": group,
        "problems": await _list_problems(context, service, record, domains),
        "serving": len(host.census.serving_members(group)),
        "domains": domains,
        "scheme": "http" if record.certificates == "none" else "https",
        "running": [(release, record.find_deployment(release)) for release in releases],
        "status": status,
        "can_roll_back": status is not None and can_roll_back(record.states, status),
        "states": record.states[::-1],
        "command": lambda arguments: record.format_command(service, arguments),
        "jobs": [
            (member, job)
            for member, job in all_jobs(host.records, host.ring.members)
            if job.group.service in list_possible_services(service)
        ],
        "backup": backup.summarize(clock.wall()) if backup.place else "",
        "members": members,
        "figures": await metrics.build_group_graphs(context, group),
    }


async def _list_problems(
    context: PageContext, service: str, record: Record, domains: Sequence[str]
) -> list[str]:
    member_ids = [member.member_id for member in record.hosts.values()]
    problems = await context.send(GetProjectProblems(service=service, members=member_ids))
    texts = [problem.text for problem in problems]
    for symptom in list_symptoms(context.host):
        is_project_group = symptom.group.removesuffix(".default") in list_possible_services(service)
        if (symptom.kind is IncidentKind.BACKUP and is_project_group) or (
            symptom.kind is IncidentKind.CERTIFICATE and symptom.topic in domains
        ):
            texts.append(f"{symptom.kind}: {symptom.failure.reason}")
    return texts


def can_roll_back(states: Sequence[State], status: RolloutStatus) -> bool:
    """Return whether reverting the last rollout has the same effect as `stead rollback`.

    It does not if the last change also affected the hosts, the settings or the data.
    """
    if len(states) < 2 or status.result != RolloutState.DONE:
        return False
    previous, last = states[-2:]
    return (
        last.command in REVERTIBLE_COMMANDS
        and last.rollout_id == status.rollout_id != previous.rollout_id
        and (last.hosts, last.settings, last.generation)
        == (previous.hosts, previous.settings, previous.generation)
    )
