"""The page of a project, which is an application that `stead up` has deployed to this host."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from steadlib.errors import NotFoundError
from supervisor.base import clock
from supervisor.features.metrics import graphs
from supervisor.features.projects.checks import VERDICTS, group_by_cause, judge_project
from supervisor.features.projects.core import verdict
from supervisor.features.projects.project_views import view_projects
from supervisor.features.projects.services import list_possible_services
from supervisor.features.web_base.context import PageContext
from supervisor.fleet.core.project_record import State
from supervisor.health.symptoms.ring_symptoms import list_symptoms, read_published_symptoms
from supervisor.model.groups.jobs import all_jobs
from supervisor.model.messages.deploy import GetRollout, RolloutState, RolloutStatus
from supervisor.model.verdict import Level

REVERTIBLE_COMMANDS: Final = ("up", "set")


async def show(context: PageContext, service: str) -> tuple[str, dict[str, object]]:
    """Return the template name and the template's values for a project's page."""
    host, group = context.host, f"{service}.default"
    projects = await view_projects(host)
    if service not in projects:
        raise NotFoundError(f"project {service}", "is not on this host", next="see / for all hosts")
    project = projects[service]
    record, backup = project.record, project.backup
    members = host.census.reachable_members(group)
    status = None
    if members:
        status = await context.send(GetRollout(group=group))
    releases = sorted({str(member.pkg) for member in members})
    symptoms = [*list_symptoms(host), *read_published_symptoms(host)]
    checks = group_by_cause(verdict.list_checks(symptoms, project, clock.wall()), record.data_login)
    checks += project.check_copies()
    return "project.html", {
        "service": service,
        "group": group,
        "checks": checks,
        "verdict": VERDICTS[judge_project(checks) if checks else Level.PASSED],
        "serving": len(host.census.serving_members(group)),
        "domains": project.domains,
        "scheme": "http" if record.certificates == "none" else "https",
        "running": [(release, record.find_deployment(release)) for release in releases],
        "status": status,
        "can_roll_back": status is not None and can_roll_back(record.states, status),
        "states": record.states[::-1],
        "history": record.list_history(),
        "command": lambda arguments: record.format_command(service, arguments),
        "jobs": [
            (member, job)
            for member, job in all_jobs(host.records, host.ring.members)
            if job.group.service in list_possible_services(service)
        ],
        "losses": project.losses,
        "backup": backup.summarize(clock.wall()) if backup.place else "",
        "members": members,
        "figures": await graphs.build_group_graphs(context, group),
    }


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
