"""Decide the reverse proxy's rules for a project's domains, and judge the proxy's response.

The rules are stored in the proxy's configuration, in the table `[sites.SERVICE]`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from stead.project.agent_protocol.replies import SiteResponse
from stead.project.configuration.project_file import Project
from stead.project.visitor import Visit
from supervisor.features.projects.checks import Check, CheckKind
from supervisor.model.verdict import Level

PASSWORD_KEY: Final = "password-sha256"  # noqa: S105  This is the name of a key.
MAINTENANCE_KEY: Final = "maintenance"
# No password has this hash. It keeps a site closed until the user has generated a password.
NO_PASSWORD_YET: Final = "0" * 64
GATEWAY_ERRORS: Final = (502, 503, 504)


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
    names = {PASSWORD_KEY: "password", "allow-from": "address list"}
    return [
        f"remove the site's {name}" for key, name in names.items() if not changes.get(key, True)
    ]


def describe_routing_error(project: Project, response: SiteResponse) -> str:
    """Describe why the project's application did not get the request, or return "" if it did."""
    if response.error:
        return f"is not responding: {response.error}"
    if response.group == "none":
        return "is not routed to any service"
    if response.group not in ("", project.group):
        return f"is routed to {response.group.removesuffix('.default')}"
    if response.status in GATEWAY_ERRORS:
        return f"is not responding: HTTP {response.status}"
    if not response.group and (project.requires_password or project.allowed_networks):
        return "is open to everyone, because the reverse proxy is too old for the access rules"
    return ""


def describe_page_error(project: Project, response: SiteResponse) -> str:
    """Describe the application's response if it is a failure, or else return ""."""
    if not project.checks_home_page or not is_page_error(response.status):
        return ""
    hint = ", so the application may not accept this domain" if response.status == 400 else ""
    return f"returns HTTP {response.status} for its home page{hint}"


def is_page_error(status: int) -> bool:
    """Return whether a status code is a failure of a home page.

    401, 403 and 404 are normal. Frameworks such as Django return 400 for an unknown domain.
    """
    return status == 400 or status >= 500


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
