"""The page of a project, which is an application that `stead up` has deployed to this host."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from typing import Final

from steadlib.errors import NotFoundError
from supervisor.api.commands.fleet.incident import list_symptoms
from supervisor.api.gateway.pages import metrics
from supervisor.api.gateway.pages.context import PageContext
from supervisor.base import clock
from supervisor.model.groups.jobs import all_jobs
from supervisor.model.messages.deploy import GetRollout, RolloutState, RolloutStatus
from supervisor.model.projects.backup_state import BackupState
from supervisor.model.projects.record import Record, State
from supervisor.model.projects.services import list_possible_services
from supervisor.monitoring.incidents.core import verdict
from supervisor.monitoring.incidents.core.incidents import Symptom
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
    member_ids = {member.member_id for member in record.hosts.values()}
    hostnames = {host.sys.hostname} | {
        member.announcement.name for member in host.ring.members if member.id.hex() in member_ids
    }
    return "project.html", {
        "service": service,
        "group": group,
        "problems": list_problems(list_symptoms(host), service, hostnames, domains),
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


def list_problems(
    symptoms: Sequence[Symptom], service: str, hostnames: Collection[str], domains: Collection[str]
) -> list[str]:
    """Describe a project's outages, followed by its other incidents, such as a failed backup."""
    problems = [problem.text for problem in verdict.list_problems(symptoms, service, hostnames)]
    groups = {f"{name}.default" for name in list_possible_services(service)}
    for symptom in symptoms:
        is_outage = bool(verdict.list_problems([symptom], service, hostnames))
        if (symptom.group in groups and not is_outage) or symptom.topic in domains:
            location = f" on {symptom.host}" if symptom.host else ""
            problems.append(f"{symptom.kind}{location}: {symptom.failure.reason}")
    return problems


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
