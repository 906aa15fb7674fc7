"""Ask a project's hosts for everything that `stead status` shows."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from hart.ident import Ident
from stead.apply.external_status_checks import check_status
from stead.cli.project.connecting import OpenProject
from stead.cli.project.running import connect_reachable, find_data_entry, open_running_project
from stead.cli.project.status_checks import ProjectHosts, list_checks
from stead.cli.project.status_overview import Findings, build_overview, list_losses
from stead.cli.project.status_report import StatusReport, StatusRow
from stead.cli.project.status_risks import list_outdated_packages, list_risks
from stead.cli.project.unstopped_hosts import check_returned_hosts
from stead.files.project_directory import ProjectDirectory
from stead.hosts.certificates import list_certificates
from stead.hosts.host import HostConnection
from stead.hosts.login import Login
from supervisor.fleet.project_messages import GetProjectHistory
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.project_checks import judge_project
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.verdict import Level, is_service_healthy


def fetch_report(checkout: ProjectDirectory) -> StatusReport:
    project = checkout.project
    with open_running_project(checkout, is_quiet=True) as opened:
        reachable = connect_reachable(opened.connections, is_quiet=True)
        findings = Findings(
            project=project,
            fleet=opened.fleet,
            state=opened.state,
            status=check_status(opened.ring),
            history=opened.ring.send(GetProjectHistory()).entries,
            certificates=list_certificates(opened.ring) if project.domains else {},
        )
        risks = list_risks(opened, reachable)
        risks += check_returned_hosts(project, opened.connections, opened.state)
        checks = list_checks(findings.status, project, _describe_hosts(opened), risks)
        # The check for updates can be slow, and must not delay the diagnosis of an outage.
        has_failed = judge_project(checks) is Level.FAILED
        return StatusReport(
            checks=checks,
            updates=[] if has_failed else list_outdated_packages(opened, reachable),
            overview=build_overview(findings),
            rows=list(_iter_rows(opened, reachable)),
            losses=list_losses(findings),
        )


def _describe_hosts(opened: OpenProject) -> ProjectHosts:
    members, data_entry = opened.state.members, find_data_entry(opened)
    service = opened.checkout.project.service
    claims = [claim for claim in opened.state.fleet.claims if claim.service == service]
    return ProjectHosts(
        ports=tuple(sorted({port for claim in claims for port in claim.ports})),
        logins={
            members[host.member_id].label: str(Login.parse(entry))
            for entry, host in opened.state.fleet.declaration.hosts.items()
            if host.member_id in members
        },
        data_login=str(Login.parse(data_entry)) if data_entry else "",
        unreachable={
            str(Login.parse(entry)): "; ".join(filter(None, (error.cause, error.next)))
            for entry, error in opened.connections.failures.items()
        },
    )


def _iter_rows(opened: OpenProject, reachable: Mapping[str, HostConnection]) -> Iterator[StatusRow]:
    declaration, application = opened.state.fleet.declaration, opened.checkout.project.service
    servers = sorted(declaration.services.keys() - {application})
    shared = [WEB_SERVER, *([NETWORK_SERVICE] if declaration.protection.private_network else [])]
    for entry, host in reachable.items():
        others = [name for name in (*servers, *shared) if name in host.services]
        for name in (application, *others):
            yield _build_row(Login.parse(entry).label, name, host.services.get(name))
    for entry, error in opened.connections.failures.items():
        yield StatusRow(Login.parse(entry).label, application, "unreachable", because=error.cause)


def _build_row(host: str, name: str, row: ServiceRow | None) -> StatusRow:
    if row is None:
        return StatusRow(host, name, "not loaded")
    ident = Ident.parse(row.release) if row.release else None
    release = f"{ident.version}/{ident.release}" if ident else None
    is_healthy = is_service_healthy(row)
    reason = "" if is_healthy else row.because
    return StatusRow(host, name, row.state, release, because=reason, well=is_healthy)
