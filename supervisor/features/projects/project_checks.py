"""Check the projects on this host for problems that operators should be notified about.

A project is an application deployed with `stead up`. Its `Record` stores its hosts and settings.
Each problem is returned as a `Symptom`, which becomes an incident if it lasts.

These are the problems for which `stead status` exits with 12. Crashes, failed jobs, failed
certificate requests and lost hosts are separate incidents and are not repeated here. A project that
was stopped with `stead down` is ignored.
"""

from __future__ import annotations

import asyncio
import json
import socket
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from hart.runtime.backing_services import BACKING_SERVICES
from steadlib.errors import FormatError
from steadlib.http.loopback import is_loopback
from supervisor.base import clock
from supervisor.certificates.core import documents
from supervisor.features.firewall.table import NO_NFT
from supervisor.features.private_network.tunnel import get_tunnel
from supervisor.features.projects.checks import build_returned_host_check
from supervisor.features.projects.core.network_problems import NetworkCheck
from supervisor.features.projects.core.verdict import ACCESS_TOPIC, RETURNED_TOPIC
from supervisor.features.projects.data_marks import iter_marks, suggest_remedies
from supervisor.fleet.core.project_record import Record
from supervisor.gossip.messages import MemberHealth
from supervisor.health.symptoms.core.incidents import is_broken
from supervisor.health.symptoms.overdue_waits import describe_service_wait
from supervisor.holder import sock_diag
from supervisor.model.backups.backup_state import STATE_FILE, BackupState
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.groups.jobs import all_jobs, read_host_jobs
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.site_access import RESTRICTIONS
from supervisor.model.spec.publication import PUBLIC_SOURCES
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.symptom import IncidentKind, Symptom
from supervisor.model.verdict import Level, is_service_healthy, is_serving
from supervisor.service.isolation.notices import list_isolation_gaps
from supervisor.service.status import build_service_row, list_problems, redact_reason

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort
    from supervisor.service.instance import Service


# The grace period for problems that a deployment or restore may cause temporarily.
CHANGE_GRACE_S: Final = 600.0
# A backup job records a problem shortly before it exits, and its failure is an incident of its own.
# The recorded problem is reported only after this time, so that it is not reported twice.
BACKUP_GRACE_S: Final = 30.0
# All other states are transient.
STABLE_STATES: Final = (ServiceState.DOWN, ServiceState.WAITING, ServiceState.READY)
StoredProject = tuple[str, Record, BackupState]  # The first item is the application's service.

FIREWALL_TOPIC: Final = "firewall"
ISOLATION_TOPIC: Final = "isolation"
# A deployment sets the proxy's rules shortly before it closes the application's port.
REPORT_AFTER_S: Final = 60.0


def check_projects(host: HostPort, projects: Iterable[StoredProject]) -> list[Symptom]:
    """Return the problems of all projects that this host belongs to."""
    symptoms: dict[str, Symptom] = {}
    for service, record, backup in projects:
        if service in host.services or host.census.reachable_members(f"{service}.default"):
            for symptom in ProjectCheck(host, service, record).run(backup):
                symptoms[symptom.key] = symptom
    return list(symptoms.values())


async def load_projects(host: HostPort) -> list[StoredProject]:
    return await asyncio.to_thread(read_projects, host.root.path / "projects")


def read_projects(directory: Path) -> list[StoredProject]:
    """Read each project's record and backup state. A corrupt backup state is treated as empty."""
    projects = []
    for path in sorted(directory.glob("*/record.json")):
        backup = BackupState()
        with suppress(OSError, ValueError, FormatError):
            backup = BackupState.from_wire(json.loads(path.with_name(STATE_FILE).read_bytes()))
        with suppress(OSError, ValueError, FormatError):
            record = Record.from_wire(json.loads(path.read_bytes()))
            projects.append((path.parent.name, record, backup))
    return projects


class ProjectCheck:
    """A single run of the checks for one project on this host."""

    def __init__(self, host: HostPort, service: str, record: Record) -> None:
        self._host, self._service_name, self._record = host, service, record
        self._group = f"{service}.default"
        self._backup_job_name = f"{service}-backup"
        self._command_prefix = f"on {host.sys.hostname}: sudo stead"

    def run(self, backup: BackupState) -> Iterator[Symptom]:
        yield from self._check_backups(backup)
        yield from self._check_services()
        yield from self._check_data()
        yield from check_protection(self._host, self._service_name, self._record)
        yield from self._check_hosts()
        yield from self._check_database_url()
        yield from self._check_domains()
        yield from check_network(self._host, self._service_name, self._record)

    def _check_backups(self, backup: BackupState) -> Iterator[Symptom]:
        """Report a backup job that is missing, or whose recorded state has a warning."""
        job = self._host.services.get(self._backup_job_name)
        # `backup_at` is the backup schedule, and `place` is where backups have been stored.
        if (
            job is None
            and self._record.backup_at
            and (backup.place or self._record.is_data_host(self._host.sys.member_id))
            and not self._has_job_elsewhere()
        ):
            yield self._build_symptom(
                f"{self._backup_job_name} is not loaded",
                self._format_command("up"),
                kind=IncidentKind.BACKUP,
            )
        if job is None or job.spec.schedule is None or not job.spec.should_run:
            return
        reports = read_host_jobs(self._host.records, bytes.fromhex(self._host.sys.member_id))
        if any(
            report.group == job.spec.service_group and report.failure is not None
            for report in reports
        ):
            return  # The failed job is already an incident.
        if warning := backup.get_warning(job.spec.schedule, clock.wall()):
            yield self._build_symptom(
                warning,
                self._format_command("backup --test"),
                kind=IncidentKind.BACKUP,
                is_local=True,
                report_after_s=BACKUP_GRACE_S,
            )

    def _has_job_elsewhere(self) -> bool:
        return any(
            report.group.service == self._backup_job_name
            for _, report in all_jobs(self._host.records, self._host.ring.members)
        )

    def _check_services(self) -> Iterator[Symptom]:
        if self._service_name not in self._host.services:
            yield self._build_symptom(
                f"{self._service_name} is not loaded",
                self._format_command("up"),
                topic=self._service_name,
                is_local=True,
            )
        for name in (
            self._service_name,
            self._backup_job_name,
            *(f"{self._service_name}-{kind}" for kind in BACKING_SERVICES),
            WEB_SERVER,
            *([NETWORK_SERVICE] if self._group in self._host.census.network.users else []),
        ):
            service = self._host.services.get(name)
            if service is None or self._should_skip(service):
                continue
            # The lambda converts monotonic times to Unix times.
            row = build_service_row(service, lambda at: at + clock.wall() - clock.now())
            if not is_service_healthy(row):
                if service.spec.should_run:
                    is_degraded = is_serving(row)
                    state = "degraded" if is_degraded else row.state
                    detail = list_problems(service)[0] if is_degraded else row.because
                    # A wait quotes no output, so it can be shown although secrets are unread.
                    wait = (
                        describe_service_wait(service) if row.state == ServiceState.WAITING else ""
                    )
                    cause = redact_reason(service, wait) if wait else service.secrets.redact(detail)
                    next_step = self._format_command(f"--on {self._host.sys.hostname} why {name}")
                else:
                    state, cause = row.state, "it was stopped"
                    next_step = self._format_command("up")
                reason = f"{name} is {state}: {cause}"
                yield self._build_symptom(
                    reason,
                    next_step,
                    group=str(service.spec.service_group),
                    topic=name,
                    is_local=True,
                )

    def _check_data(self) -> Iterator[Symptom]:
        """Report the services that still run, although all of their files are gone."""
        for mark in iter_marks(self._host.root.path, self._service_name):
            name, service = mark.service, self._host.services.get(mark.service)
            if service is None or not service.serving or not mark.is_emptied or mark.is_disposable:
                continue
            yield self._build_symptom(
                f"the files of {name} are gone, so it will not start again",
                suggest_remedies(self._format_command, self._host.sys.hostname, name),
                topic=f"data of {name}",
                is_local=True,
                report_after_s=0.0,
            )

    def _should_skip(self, service: Service) -> bool:
        """Return whether a service is in a brief transition, or already has another incident."""
        if (
            service.machine.state not in STABLE_STATES
            and clock.now() - service.machine.state_since < CHANGE_GRACE_S
        ):
            return True
        members = self._host.census.members(str(service.spec.service_group))
        return any(
            member.sys.member_id == self._host.sys.member_id and is_broken(member)
            for member in members
        )

    def _check_hosts(self) -> Iterator[Symptom]:
        members = {member.id.hex(): member for member in self._host.ring.members}
        for project_host in self._record.hosts.values():
            member = members.get(project_host.member_id)
            if project_host.departed and member and member.health <= MemberHealth.SUSPECT:
                check = build_returned_host_check(
                    self._service_name, self._record, project_host.login
                )
                symptom = self._build_symptom(
                    check.saw, check.command, topic=RETURNED_TOPIC, report_after_s=0.0
                )
                yield replace(symptom, host=member.announcement.name)
                continue
            if project_host.departed:
                reason = "was removed, but could not be stopped"
                next_step = self._format_command(f"host remove --forget {project_host.login}")
            elif member is None or member.health is MemberHealth.DEPARTED:
                reason = "belongs to the project, but its supervisor is stopped"
                next_step = self._format_command("up")
            else:
                continue
            yield self._build_symptom(
                f"{project_host.login} {reason}", next_step, topic=project_host.login
            )

    def _check_database_url(self) -> Iterator[Symptom]:
        """Report an application that has neither a bind nor a URL for its PostgreSQL database."""
        application = self._host.services.get(self._service_name)
        database = f"{self._service_name}-postgresql"
        if not self._record.database or application is None or database not in self._host.services:
            return
        group = ServiceGroup.parse(self._group)
        document = self._host.group_configs.current(group)
        if document is None or document.read_error:  # The configuration is missing or unreadable.
            return
        if any(bind.group == f"{database}.default" for bind in application.spec.binds):
            return
        if "DATABASE_URL" not in document.parse_table(group).get("env", {}):
            next_step = (
                f"{self._format_command('up')}; or, if the database is no longer needed, "
                f"{self._command_prefix} svc unload {database}"
            )
            yield self._build_symptom(
                f"{self._service_name} has no DATABASE_URL, so it is not using its PostgreSQL "
                "database",
                next_step,
                topic="DATABASE_URL",
            )

    def _check_domains(self) -> Iterator[Symptom]:
        """Report the domains for which no host has requested a certificate."""
        if self._record.certificates in ("", "none"):
            return
        proxy = f"{WEB_SERVER}.default"
        requested = documents.list_requests(self._host.records, proxy)
        domains = {
            domain
            for member in self._host.census.reachable_members(self._group)
            if member.web
            for domain in member.web.domains
        }
        for domain in sorted(
            filter(documents.DOMAIN_PATTERN.fullmatch, domains - requested.keys())
        ):
            reason = f"no certificate was requested for {domain}"
            next_step = f"{self._command_prefix} certificate add {proxy} '{domain}'"
            yield self._build_symptom(
                reason, next_step, kind=IncidentKind.CERTIFICATE, group=proxy, topic=domain
            )

    def _format_command(self, arguments: str) -> str:
        return self._record.format_command(self._service_name, arguments)

    def _build_symptom(
        self,
        reason: str,
        next_step: str,
        *,
        kind: IncidentKind = IncidentKind.DEGRADED,
        group: str = "",
        topic: str = "",
        is_local: bool = False,
        report_after_s: float = CHANGE_GRACE_S,
    ) -> Symptom:
        host = self._host.sys.hostname if is_local else ""
        failure = ServiceFailure(reason=reason, since=round(clock.wall()))
        return Symptom(
            kind=kind,
            group=group or self._group,
            host=host,
            topic=topic,
            failure=failure,
            next_step=next_step,
            report_after_s=report_after_s,
        )


def check_network(host: HostPort, service: str, record: Record) -> Iterator[Symptom]:
    check = NetworkCheck(
        service=service,
        record=record,
        member_id=host.sys.member_id,
        hostname=host.sys.hostname,
        now=clock.wall(),
    )
    yield from check.check_address(host.sys.ip)
    network = host.census.network
    users = network.users.get(f"{service}.default", frozenset())
    faults = [fault for fault in get_tunnel(host).link_faults if fault.member_id in users]
    yield from check.check_links(faults, network.port)
    for name in (service, *(f"{service}-{kind}" for kind in BACKING_SERVICES)):
        if (loaded := host.services.get(name)) is not None:
            yield from check.check_rejections(loaded.spec, host.firewall.list_rejections(name))


# --- Report a project that serves without its firewall or its isolation
#
# That is a risk. It is a failure if visitors can thereby bypass the site's password or address
# list, which only the reverse proxy checks.


def check_protection(host: HostPort, name: str, record: Record) -> Iterator[Symptom]:
    service = host.services.get(name)
    if service is None or not service.spec.should_run:
        return
    spec, hostname = service.spec, host.sys.hostname
    group, up_command = str(spec.service_group), record.format_command(name, "up")

    def build_symptom(topic: str, reason: str, next_step: str, *, on: str = hostname) -> Symptom:
        return Symptom(
            kind=IncidentKind.DEGRADED,
            group=group,
            host=on,
            topic=topic,
            failure=ServiceFailure(reason=reason, since=round(clock.wall())),
            next_step=next_step,
            report_after_s=REPORT_AFTER_S if topic == ACCESS_TOPIC else 0.0,
            level=Level.FAILED if topic == ACCESS_TOPIC else Level.AT_RISK,
        )

    def find_bypass(cause: str, next_step: str) -> Symptom | None:
        restrictions = " and ".join(read_restrictions(host, name))
        if not restrictions or not (port := find_public_port(host, group)):
            return None
        reason = f"visitors can bypass the {restrictions} of {name} on port {port}, because {cause}"
        return build_symptom(ACCESS_TOPIC, reason, next_step)

    if not spec.isolate:
        fix = f"set isolate = true in stead.toml, and run {up_command}"
        reason = (
            f"{name} is not isolated, so its ports are open and other services can read its data"
        )
        risk = build_symptom(ISOLATION_TOPIC, reason, fix, on="")
        yield find_bypass("it is not isolated", fix) or risk
        return
    if notice := host.firewall.problem:
        fix = up_command if notice == NO_NFT else f"on {hostname}: {notice.fix}"
        reason = f"the ports of {name} may be open, because {notice.problem}"
        yield find_bypass(notice.problem, fix) or build_symptom(FIREWALL_TOPIC, reason, fix)
    elif PUBLIC_SOURCES.intersection(map(str, spec.publish)):
        fix = f"remove publish from stead.toml, and run {up_command}"
        if bypass := find_bypass("that port is published", fix):
            yield bypass
    if (prepared := service.run.prepared) is not None:
        for gap in list_isolation_gaps(prepared.account, prepared.package.metadata.svc_user):
            reason = f"{name} is not fully isolated, because {gap.problem}"
            yield build_symptom(ISOLATION_TOPIC, reason, gap.fix)


def read_restrictions(host: HostPort, name: str) -> list[str]:
    """Return the names of the access restrictions that the reverse proxy has for a service."""
    group = ServiceGroup.parse(f"{WEB_SERVER}.default")
    document = host.group_configs.current(group)
    if document is None or document.read_error:
        return []
    rules = document.parse_table(group).get("sites", {}).get(name, {})
    return [title for key, title in RESTRICTIONS.items() if rules.get(key)]


def find_public_port(host: HostPort, group: str) -> int | None:
    """Return the port that receives the site's requests here, unless it is only on loopback."""
    for member in host.census.members(group):
        if member.sys.member_id == host.sys.member_id and member.web and member.web.domains:
            try:
                listeners = list(sock_diag.iter_sockets(socket.IPPROTO_TCP, sock_diag.LISTENING))
            except OSError:
                return member.web.port
            for listener in listeners:
                if listener.port == member.web.port and not is_loopback(listener.address):
                    return listener.port
    return None
