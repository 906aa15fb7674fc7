"""Run all checks of a project, and group the failures under their causes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct

from stead.hosts.backup_schedule import BACKUPS_DISABLED
from stead.hosts.certificates import list_certificates
from stead.hosts.login import Login
from stead.project.endpoints import Endpoint
from stead.project.health import database_usage, inside
from stead.project.hosts import Host, Hosts
from stead.project.restoring import reverted_hosts
from stead.project.steps import (
    abandoned_hosts,
    backups,
    capabilities,
    operators,
    private_network,
    removal,
    settings,
    web,
)
from stead.project_location import PROJECT_FILE
from supervisor.base import clock
from supervisor.certificates.core.documents import covers
from supervisor.certificates.messages import CertificateRow
from supervisor.certificates.validity import describe_certificate_problem, find_certificate
from supervisor.features.projects.checks import (
    Check,
    CheckKind,
    build_returned_host_check,
    check_copies,
    classify_service,
    group_by_cause,
)
from supervisor.features.projects.copies import DataLoss
from supervisor.features.projects.services import is_service_healthy, select_project_services
from supervisor.model.backups.backup_state import BackupState
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.reverse_proxy import MAINTENANCE_KEY, WEB_SERVER
from supervisor.model.verdict import Level, is_serving, judge_main_process, label_state

# This machine examines these itself, because it knows stead.toml.
OWN_KINDS = (
    CheckKind.BACKUP,
    CheckKind.CERTIFICATE,
    CheckKind.FORMER_HOST,
    CheckKind.RETURNED_HOST,
)


class Examination(Struct, kw_only=True):
    checks: list[Check]
    endpoints: Sequence[Endpoint]
    certificates: Mapping[str, CertificateRow]
    backup: BackupState | None  # None if backups are disabled.
    backup_read_at: float  # The time on the host that has reported the backup.
    losses: Sequence[DataLoss] = ()


def examine(hosts: Hosts, host: Host, visits: Sequence[Check] | None = None) -> Examination:
    """Examine a project. `host` is one on which the application is loaded.

    A deployment passes its own `visits`. It has also just tried to reach the former hosts.
    """
    project = hosts.project
    report = inside.read_reports(hosts)
    checks = inside.check_unreachable_hosts(hosts, report.backup, report.losses)
    if visits is not None:
        checks = [check for check in checks if check.host not in hosts.project_record.abandoned]
    checks += filter(None, [reverted_hosts.check_data_host(hosts)])
    checks += check_database_url(hosts, host) or database_usage.check_usage(hosts)
    checks += [
        check
        for check in report.checks
        if check.kind not in OWN_KINDS or check.result is not Level.FAILED
    ]
    checks += list(check_services(hosts, checks))
    if visits is None:
        checks += check_former_hosts(hosts)
    certificates = list_certificates(host) if project.domains else {}
    checks += check_certificates(hosts, certificates)
    endpoints = list_endpoints(hosts, certificates)
    checks += check_site(hosts, endpoints) if visits is None else visits
    backup = report.backup if project.backup_schedule != BACKUPS_DISABLED else None
    now_s = clock.wall()
    if backup is not None and is_backup_host_connected(hosts):
        backup, now_s = backups.read_backup_state(hosts)
        if warning := backups.get_backup_warning(hosts, backup, now_s):
            command = project.format_command("backup" if backup.place else "up")
            checks.append(Check(kind=CheckKind.BACKUP, saw=warning, command=command))
        if not hosts.unreachable:
            checks += check_copies(project.service, hosts.project_record, backup, report.losses)
    problems = filter(None, [*private_network.list_problems(hosts), hosts.describe_fork()])
    checks += [Check(kind=CheckKind.OTHER, saw=text) for text in problems]
    checks += capabilities.check_hosts(hosts, reported=checks)
    checks += [
        Check(kind=CheckKind.OTHER, result=Level.AT_RISK, saw=text)
        for text in operators.list_warnings(hosts)
    ]
    return Examination(
        checks=group_by_cause(checks, hosts.project_record.data_login),
        endpoints=endpoints,
        certificates=certificates,
        backup=backup,
        backup_read_at=now_s,
        losses=report.losses,
    )


def list_service_names(hosts: Hosts, host: Host) -> list[str]:
    """Return the application, followed by the other services that it uses on a host."""
    service = hosts.project.service
    shared = (WEB_SERVER, NETWORK_SERVICE) if hosts.uses_private_network else (WEB_SERVER,)
    others = (*select_project_services(service, host.services), *shared)
    return [service, *(name for name in others if name in host.services and name != service)]


def check_services(hosts: Hosts, reported: Sequence[Check]) -> Iterator[Check]:
    """Check the state of each service whose failure the hosts have not reported already."""
    project = hosts.project
    failed = {(check.subject, check.host) for check in reported if check.result is Level.FAILED}
    for host in hosts.configured:
        login = hosts.get_recorded_login(host)
        for name in list_service_names(hosts, host):
            if failed & {(name, login), (name, "")}:
                continue
            row, kind = host.services.get(name), classify_service(name, project.service)
            result, command = Level.FAILED, f"--on {host.label} why {name}"
            if row is None or row.desired != "up":
                state, command = row.state if row else "not loaded", "up"
            elif is_service_healthy(row):
                state, result = row.state, Level.PASSED
            elif is_serving(row):
                state, kind = "degraded", kind if kind is CheckKind.TUNNEL else CheckKind.SERVICE
            else:
                state = label_state(row.state, judge_main_process(row))
            yield Check(
                kind=kind,
                result=result,
                subject=name,
                host=login,
                saw=f"{name} on {host.label} is {state}",
                command=project.format_command(command) if result is Level.FAILED else "",
            )


def list_endpoints(hosts: Hosts, certificates: Mapping[str, CertificateRow]) -> list[Endpoint]:
    secured = [name for name in hosts.project.domains if find_certificate(certificates, name)]
    return web.list_endpoints(hosts, secured)


def check_site(hosts: Hosts, endpoints: Sequence[Endpoint]) -> list[Check]:
    project = hosts.project
    if not endpoints or not any(host.services[project.service].ready for host in hosts.running):
        return []  # The requests would only wait, and the cause is reported already.
    domains = {endpoint.name: endpoint.has_tls for endpoint in endpoints if not endpoint.port}
    failures = []
    if web.serves_home_page(hosts) and not web.read_rules(hosts).get(MAINTENANCE_KEY):
        failures = inside.check_proxies(hosts, domains)
    return failures or web.visit_site(hosts, endpoints, inside.PROBE_TIMEOUT_S)


def check_certificates(hosts: Hosts, certificates: Mapping[str, CertificateRow]) -> Iterator[Check]:
    project = hosts.project
    lost = [
        name
        for name, row in certificates.items()
        if row.missing and any(covers([name], domain) for domain in project.domains)
    ]
    for domain in project.domains if project.certificate_authority != "none" else lost:
        row = certificates.get(domain)
        if reason := describe_certificate_problem(domain, row):
            advice = (row and row.next_step) or ""
            yield Check(
                kind=CheckKind.CERTIFICATE,
                subject=domain,
                saw=f"certificate for {domain}: {reason}",
                advice=advice,
                command="" if advice else project.format_command("up"),
            )


def check_former_hosts(hosts: Hosts) -> Iterator[Check]:
    """Report the hosts that the project knows, although they are not listed in stead.toml."""
    project, record = hosts.project, hosts.project_record
    for login in abandoned_hosts.list_running(hosts):
        yield build_returned_host_check(project.service, record, str(login))
    labels = {login.label for login in project.hosts}
    connected_ids = {host.id for host in hosts.connected}
    for host_id, member in record.hosts.items():
        if host_id in connected_ids or Login.parse(member.login).label in labels:
            continue
        saw = f"{member.login} belongs to the project but is not listed in {PROJECT_FILE}"
        advice = "git pull; or, to remove the host"
        command = f"{project.format_command('host remove')} {member.login}"
        if member.departed:
            if removal.read_health_by_member(hosts).get(member.member_id) == "alive":
                yield build_returned_host_check(project.service, record, member.login)
                continue
            saw = f"{member.login} was removed, but could not be stopped"
            advice = (
                f"if the host is back online, run {project.format_command('up')} to stop it; "
                "if it is permanently lost"
            )
            command = f"{project.format_command('host remove')} --forget {member.login}"
        elif record.unfinished_restore:
            advice, command = "finish the restore", record.unfinished_restore
        yield Check(
            kind=CheckKind.FORMER_HOST, host=member.login, saw=saw, advice=advice, command=command
        )


def check_database_url(hosts: Hosts, host: Host) -> list[Check]:
    """Report a project that has a database but no DATABASE_URL, and may write to SQLite instead."""
    project = hosts.project
    if not hosts.project_record.database or not project.database:
        return []
    if "DATABASE_URL" in settings.read_applied_config(host, project.group).get("env", {}):
        return []
    saw = f"DATABASE_URL is not set, so {project.service} is not using its PostgreSQL database"
    command = project.format_command("up")
    return [Check(kind=CheckKind.OTHER, subject="DATABASE_URL", saw=saw, command=command)]


def is_backup_host_connected(hosts: Hosts) -> bool:
    """Return whether the one host that knows about the backups is reachable."""
    if data_host := hosts.project_record.data_host:
        return data_host == hosts.data_host.id
    return hosts.project.hosts[0] not in hosts.unreachable
