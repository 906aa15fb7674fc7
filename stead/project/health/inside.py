"""Collect what a project's hosts observe: their own checks, each other, and their proxies."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from stead.hosts.host import map_concurrently
from stead.hosts.login import Login
from stead.project import site_rules
from stead.project.agent_protocol.operations import ProbeSite
from stead.project.hosts import Host, Hosts
from stead.project.steps import removal
from steadlib.polling import poll_until
from supervisor.features.projects.checks import Check, CheckKind, build_lost_host_check
from supervisor.features.projects.copies import DataLoss
from supervisor.features.projects.messages import CheckProject, ProjectReport
from supervisor.model.backups.backup_state import BackupState

PROBE_TIMEOUT_S: Final = 10.0
PROBE_ATTEMPTS: Final = 2
SUSPICION_WAIT_S: Final = 8.0  # The ring suspects a lost host within this time.


def read_reports(hosts: Hosts) -> ProjectReport:
    """Return the checks of all supervisors, and the newest backup that any of them knows of."""
    request = CheckProject(service=hosts.project.service)
    reports = map_concurrently(hosts.configured, lambda host: host.send(request))
    backups = (report.backup for report in reports)
    # What the others have heard of the copy host may be outdated, so its own report is preferred.
    reports_by_id = dict(zip((host.id for host in hosts.configured), reports, strict=True))
    record = hosts.project_record
    witness = reports_by_id.get(record.copy_host) or reports_by_id[hosts.data_host.id]
    return ProjectReport(
        losses=witness.losses,
        checks=[check for report in reports for check in report.checks],
        backup=max(backups, key=lambda state: (state.saved, state.place)),
    )


def check_unreachable_hosts(
    hosts: Hosts, backup: BackupState, losses: Sequence[DataLoss] = ()
) -> list[Check]:
    """Report the hosts that this command could not reach. Only a silent host counts as lost."""
    record = hosts.project_record
    members = {Login.parse(member.login).label: member for member in record.hosts.values()}
    deadline = time.monotonic() + SUSPICION_WAIT_S
    lost = [
        member
        for login in hosts.unreachable
        if (member := members.get(login.label))
        and not _stays_alive(hosts, member.member_id, deadline)
    ]
    survivors = [item.login for item in members.values() if item not in lost and not item.departed]
    checks = []
    for login, error in hosts.unreachable.items():
        member = members.get(login.label)
        saw = f"{login.label} cannot be examined ({error.cause})"
        check = Check(kind=CheckKind.OTHER, host=str(login), saw=saw, advice=error.next)
        if member is not None and member in lost:
            service = hosts.project.service
            check = build_lost_host_check(service, record, member.login, survivors, backup, losses)
            if login in hosts.without_supervisor:
                saw, command = (
                    f"Stead is not running on {login}",
                    hosts.project.format_command("up"),
                )
                check = replace(check, saw=saw, advice="", command=command)
        checks.append(check)
    return checks


def _stays_alive(hosts: Hosts, member_id: str, deadline: float) -> bool:
    for _ in poll_until(deadline, 0.5):
        if removal.read_health_by_member(hosts).get(member_id) != "alive":
            return False
    return True


def check_proxies(hosts: Hosts, domains: Mapping[str, bool]) -> list[Check]:
    """Request the home pages on each host, past the access rules, and return the first failures.

    `domains` maps each domain to whether it has HTTPS.
    """
    project = hosts.project

    def probe(host: Host, domain: str) -> str:
        error = ""
        for _ in range(PROBE_ATTEMPTS):
            response = host.call(ProbeSite(domain, domains[domain], PROBE_TIMEOUT_S))
            error = site_rules.describe_routing_error(project, response)
            if not (error := error or site_rules.describe_page_error(project, response)):
                break
        return error

    def find_first_error(host: Host) -> list[Check]:
        for domain in domains:
            if "*" not in domain and (error := probe(host, domain)):
                check = Check(
                    kind=CheckKind.SITE,
                    subject=domain,
                    host=hosts.get_recorded_login(host),
                    saw=f"{domain} on {host.label} {error}",
                    command=project.format_command("logs"),
                )
                return [check]
        return []

    return _ask_all_hosts(hosts, find_first_error)


def list_outdated_proxies(hosts: Hosts) -> list[str]:
    """Return the hosts whose reverse proxy would ignore the site's rules."""

    def check(host: Host) -> list[Host]:
        # No service has this domain, so the proxy responds at once.
        return [host] if host.call(ProbeSite("probe.invalid", False, PROBE_TIMEOUT_S)).group else []

    current = _ask_all_hosts(hosts, check)
    return [host.label for host in hosts.configured if host not in current]


def _ask_all_hosts[T](hosts: Hosts, ask: Callable[[Host], list[T]]) -> list[T]:
    return [item for items in map_concurrently(hosts.configured, ask) for item in items]
