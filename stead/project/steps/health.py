"""Collect the problems that keep a project from serving its users, with the likely cause first."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final, TypeVar

from stead.project import site_rules
from stead.project.agent_protocol.operations import ProbeSite
from stead.project.hosts import Host, Hosts, map_concurrently
from stead.project.steps import web
from supervisor.model.messages.monitoring import GetProjectProblems
from supervisor.monitoring.incidents.core.verdict import merge_problems

T = TypeVar("T")
PROBE_TIMEOUT_S: Final = 10.0
PROBE_ATTEMPTS: Final = 2


def list_host_problems(hosts: Hosts) -> list[str]:
    """Return the problems that the supervisors have found."""
    request = GetProjectProblems(
        service=hosts.project.service,
        members=[host.member_id for host in hosts.project_record.hosts.values()],
    )
    problems = _ask_upgraded_hosts(hosts, lambda host: host.send(request))
    return [problem.text for problem in merge_problems(problems)]


def list_site_problems(hosts: Hosts, secure_domains: Collection[str]) -> list[str]:
    """Request each domain's home page on each host, and describe the failures."""
    project = hosts.project
    if not any(host.services[project.service].ready for host in hosts.running):
        return []  # The requests would only wait, and the cause is reported already.

    if not web.serves_home_page(hosts):
        return []

    def probe(host: Host, domain: str) -> str:
        error = ""
        for _ in range(PROBE_ATTEMPTS):
            response = host.call(ProbeSite(domain, domain in secure_domains, PROBE_TIMEOUT_S))
            error = site_rules.describe_routing_error(project, response)
            if not (error := error or site_rules.describe_page_error(project, response)):
                return ""
        return f"{domain} on {host.label} {error}"

    def find_first_error(host: Host) -> list[str]:
        errors = (probe(host, domain) for domain in project.domains if "*" not in domain)
        return [error] if (error := next(filter(None, errors), "")) else []

    return _ask_upgraded_hosts(hosts, find_first_error)


def list_outdated_proxies(hosts: Hosts) -> list[str]:
    """Return the hosts whose reverse proxy would ignore the site's rules."""

    def check(host: Host) -> list[Host]:
        # No service has this domain, so the proxy responds at once.
        return [host] if host.call(ProbeSite("probe.invalid", False, PROBE_TIMEOUT_S)).group else []

    current = _ask_upgraded_hosts(hosts, check)
    return [host.label for host in hosts.configured if host not in current]


def _ask_upgraded_hosts(hosts: Hosts, ask: Callable[[Host], list[T]]) -> list[T]:
    """Return the responses of all hosts, skipping those that are too old for the request."""
    upgraded = [host for host in hosts.configured if host.supports_project_health]
    return [item for items in map_concurrently(upgraded, ask) for item in items]
