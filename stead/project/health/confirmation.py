"""End a deployment with the health-check period and the checks of `stead status`."""

from __future__ import annotations

import time
from collections.abc import Sequence
from functools import partial
from typing import Final

from stead.hosts.certificates import list_certificates
from stead.hosts.host import map_concurrently
from stead.project import queries
from stead.project.health import database_usage
from stead.project.health.examination import check_services, examine, list_endpoints
from stead.project.hosts import Host, Hosts
from stead.project.steps import application, web
from steadlib.cli.console import warn
from steadlib.errors import ServiceError
from steadlib.polling import poll_until
from supervisor.features.projects.checks import Check, CheckKind
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.spec.spec import Bind
from supervisor.model.verdict import Level

SERVING_KINDS: Final = (CheckKind.APPLICATION, CheckKind.DATABASE, CheckKind.PROXY)
RESTART_WAIT_S: Final = 30.0  # The deployment's last steps may have restarted a service.


def confirm_deployment(hosts: Hosts, release: str) -> list[str]:
    """Return the addresses that serve, or raise ServiceError if users are not served.

    Other failed checks are warnings. They concern, for example, a full disk, or the recent crashes
    of the release that this deployment has replaced.
    """
    project = hosts.project
    application.await_outcome(hosts)
    hosts.snapshots.clear()
    hosts.read_snapshots(partial(queries.iter_final_checks, hosts, release=release))
    outages = find_outages(hosts)
    if project.domains and project.certificate_authority == "none":
        # A domain may have an uploaded certificate.
        endpoints = list_endpoints(hosts, list_certificates(hosts.choose_running_host()))
    else:
        endpoints = web.list_endpoints(hosts, project.domains)
    visits = [] if outages else web.visit_site(hosts, endpoints, web.PROBE_TIMEOUT_S)
    checks = examine(hosts, hosts.choose_running_host(), visits).checks
    usage = [check for check in checks if check.subject == database_usage.SUBJECT]
    decisive = (*outages, *visits, *usage)
    failure = next((check for check in decisive if check.result is Level.FAILED), None)
    for check in checks:
        is_doubtful = check in decisive and check.result is not Level.PASSED
        is_raised = failure is not None and check.saw == failure.saw
        if (check.result is Level.FAILED or is_doubtful) and not is_raised:
            warn(f"{check.result}: {check.summary}")
    if failure is not None:
        raise ServiceError(project.service, f"is deployed, but {failure.saw}", next=failure.remedy)
    # The hosts have verified the domains, whereas only a visit verifies a port.
    reached = {check.subject for check in visits if check.result is Level.PASSED}
    return [
        str(endpoint)
        for endpoint in endpoints
        if (str(endpoint) in reached if endpoint.port else "*" not in endpoint.name)
    ]


def find_outages(hosts: Hosts) -> Sequence[Check]:
    """Return the failed checks of the services that requests need."""
    outages: list[Check] = []
    for _ in poll_until(time.monotonic() + RESTART_WAIT_S, 0.5, refresh=hosts.snapshots.clear):
        map_concurrently(hosts.configured, Host.refresh_services)
        service = hosts.project.service
        binds = [bind for host in hosts.running for bind in host.services[service].binds]
        needed = {service, *(Bind.parse(bind).group.partition(".")[0] for bind in binds)}
        if hosts.project.domains:
            needed.add(WEB_SERVER)
        outages = [
            check
            for check in check_services(hosts, ())
            if check.result is Level.FAILED
            and check.kind in SERVING_KINDS
            and check.subject in needed
        ]
        if not outages:
            break
    return outages
