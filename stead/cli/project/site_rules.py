"""Change a project's password or maintenance page, which are rules in the reverse proxy."""

from __future__ import annotations

from collections.abc import Sequence

from stead.apply.site_rules import change_rules
from stead.cli.project.connecting import open_project
from stead.files.project_directory import ProjectDirectory
from stead.files.project_file import Project
from stead.plan.project_sites import require_settled_proxy
from stead.project_location import PROJECT_FILE
from steadlib.errors import ConflictError


def change_rule(checkout: ProjectDirectory, command: str, key: str, value: str) -> None:
    """Change a rule, and wait for the proxies. `command` is shown to those who wait for it."""
    project = checkout.project
    with open_project(checkout) as opened:
        opened.connections.acquire_fleet_mutex(opened.connections.usable, command)
        state = opened.ring.fetch_state()  # The mutex may have been held by a deployment.
        site = state.fleet.declaration.sites.get(project.service)
        require_domains(project, site.domains if site is not None else ())
        require_settled_proxy(state)
        change_rules(opened.ring, {project.service: {key: value}})


def require_domains(project: Project, domains: Sequence[str]) -> None:
    if not domains:
        raise ConflictError(
            project.service,
            "has no domains, so its requests do not pass through the reverse proxy",
            next=f"{project.format_command('up')} --domain DOMAIN",
        )


def require_password_setting(project: Project) -> None:
    if not project.requires_password:
        raise ConflictError(
            project.service,
            "is not protected by a password",
            next=f"set password = true in {PROJECT_FILE}, and run this command again",
        )
