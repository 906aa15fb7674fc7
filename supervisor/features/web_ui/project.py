"""The page of a project, which is an application that `stead up` has declared in this ring."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from steadlib.advice import add_environment
from supervisor.features.metrics import graphs
from supervisor.features.web_base.context import PageContext
from supervisor.fleet.core.declaration import Declaration, DeclaredSite
from supervisor.fleet.core.owner_lookup import list_other_declarations
from supervisor.fleet.core.owners import FLEET_FILE, format_command, name_application
from supervisor.fleet.messages import GetFleetStatus
from supervisor.fleet.project_messages import GetProjectHistory
from supervisor.health.core.problem_summaries import is_failure, is_unmet
from supervisor.model.groups.jobs import all_jobs

if TYPE_CHECKING:
    from supervisor.api.host import Host


def list_projects(host: Host) -> dict[str, Declaration]:
    """Return the declaration of each project by the service of its application."""
    return {
        name: declaration
        for declaration in list_other_declarations(host.records, FLEET_FILE)
        if (name := name_application(declaration.owner)) in declaration.services
    }


async def show(context: PageContext, declaration: Declaration) -> tuple[str, dict[str, object]]:
    """Return the template name and the template's values."""
    host, owner = context.host, declaration.owner
    service = name_application(owner)
    group = str(declaration.services[service].parse().service_group)
    status = await context.send(GetFleetStatus(owner=owner))
    members = host.census.reachable_members(group)
    return "declared_project.html", {
        "owner": owner,
        "service": service,
        "group": group,
        "problems": status.problems,
        "has_failure": any(map(is_failure, status.problems)),
        "is_unverified": any(map(is_unmet, status.problems)) or group in status.unverified_updates,
        "is_serving": bool(host.census.serving_members(group)),
        "domains": declaration.sites.get(service, DeclaredSite()).domains,
        "scheme": "http" if declaration.certificates == "none" else "https",
        "releases": sorted({str(member.pkg) for member in members}),
        "history": await context.send(GetProjectHistory(owner=owner)),
        "data": status.data,
        "command": partial(format_command, owner),
        "advise": partial(add_environment, selector=declaration.selector),
        "jobs": [
            (member, job)
            for member, job in all_jobs(host.records, host.ring.members)
            if job.group.service in declaration.services
        ],
        "members": members,
        "figures": await graphs.build_group_graphs(context, group),
    }
