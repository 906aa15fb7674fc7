"""Decide the reverse proxy's rules for a project's domains, and judge the proxy's response.

The rules are stored in the proxy's configuration, in the table `[sites.SERVICE]`.
"""

from __future__ import annotations

from collections.abc import Mapping

from stead.files.project_file import Project
from stead.hosts.visitor import Visit
from supervisor.features.projects.checks import Check, CheckKind
from supervisor.model import reverse_proxy
from supervisor.model.reverse_proxy import SiteResponse, is_page_error
from supervisor.model.site_access import NO_PASSWORD_YET, PASSWORD_KEY, RESTRICTIONS
from supervisor.model.verdict import Level


def build_rule_changes(project: Project, current: Mapping[str, object]) -> dict[str, object]:
    """Return the rules that must change for the site to match stead.toml."""
    password = (current.get(PASSWORD_KEY) or NO_PASSWORD_YET) if project.requires_password else ""
    desired = {
        "canonical-domain": project.canonical_domain,
        "allow-from": list(project.allowed_networks),
        PASSWORD_KEY: password,
    }
    return {
        key: value
        for key, value in desired.items()
        if (value or None) != (current.get(key) or None)
    }


def describe_lost_protection(changes: Mapping[str, object]) -> list[str]:
    """Return a line for the user to confirm for each access rule that the changes remove."""
    return [
        f"remove the site's {name}"
        for key, name in RESTRICTIONS.items()
        if not changes.get(key, True)
    ]


def describe_routing_error(project: Project, response: SiteResponse) -> str:
    """Describe why the project's application did not get the request, or return "" if it did."""
    if error := reverse_proxy.describe_routing_error(project.group, response):
        return error
    if not response.group and (project.requires_password or project.allowed_networks):
        return "is open to everyone, because the reverse proxy is too old for the access rules"
    return ""


def describe_page_error(project: Project, response: SiteResponse) -> str:
    """Describe the application's response if it is a failure, or else return ""."""
    return reverse_proxy.describe_page_error(response) if project.checks_home_page else ""


def judge_visit(project: Project, visit: Visit, place: str, *, judges_page: bool) -> Check:
    """Judge what a visitor without a password got. Without `judges_page`, any response passes."""
    outcome = f"fails ({visit.error})" if visit.error else f"returns HTTP {visit.status}"
    saw = f"{visit.url.partition('?')[0]} {place} {outcome}"
    if visit.error or (judges_page and is_page_error(visit.status)):
        return Check(kind=CheckKind.SITE, saw=saw, command=project.format_command("logs"))
    needs_password = project.requires_password and not project.allowed_networks
    if judges_page and needs_password and visit.status < 300:
        saw += " without the password"
        return Check(kind=CheckKind.ACCESS, saw=saw, command=project.format_command("up"))
    return Check(kind=CheckKind.SITE, result=Level.PASSED, saw=saw)
