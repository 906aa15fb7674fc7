"""Turn the symptoms that affect a project into checks, each with the project's own remedy."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from msgspec import Struct, field, structs
from msgspec.structs import replace

from supervisor.features.projects import checks
from supervisor.features.projects.checks import Check, CheckKind, adapt_command
from supervisor.features.projects.copies import DataLoss
from supervisor.features.projects.core.network_problems import BROKEN_TUNNEL_TOPIC
from supervisor.features.projects.services import list_possible_services
from supervisor.fleet.core.project_record import Record
from supervisor.health.core.project_remedies import format_ssh_command
from supervisor.health.symptoms.core.crash_and_error_rules import (
    CRASHES_TOPIC,
    PORT_TOPIC,
    RELEASE_TOPIC,
    RESPONSES_TOPIC,
)
from supervisor.model.backups.backup_state import BackupState
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.symptom import IncidentKind, Symptom
from supervisor.model.verdict import Level

RETURNED_TOPIC: Final = "returned host"
ACCESS_TOPIC: Final = "access restriction"
SHORTAGES: Final = {
    IncidentKind.DISK_FULL: CheckKind.DISK,
    IncidentKind.OUT_OF_MEMORY: CheckKind.MEMORY,
}
PROCESS_KINDS: Final = (IncidentKind.GROUP_DOWN, IncidentKind.CRASH_LOOP, IncidentKind.UNHEALTHY)
# A service fails at once, whereas a lost host, a broken tunnel or a full disk takes up to this long
# to be noticed. The alerts of the following kinds wait for such a cause.
CAUSE_WAIT_S: Final = 45.0
WAITING_KINDS: Final = checks.DATA_EFFECTS | {CheckKind.PROXY}
# These share the incident kind `degraded`, but each has its own remedy and resolution.
SEPARATE_KINDS: Final = (
    *checks.HOST_KINDS,
    CheckKind.TUNNEL,
    CheckKind.PORT,
    CheckKind.RELEASE,
    CheckKind.ACCESS,
)
TRANSIENT_KINDS: Final = (CheckKind.PORT, CheckKind.ARCHIVE, CheckKind.OTHER)
COMMAND: Final = re.compile(r"stead [^;,]*")  # A next step that consists of one command.


class ProjectView(Struct, frozen=True, kw_only=True):
    """A project as one host sees it. The last three fields identify hosts by their member IDs."""

    service: str
    record: Record
    backup: BackupState = field(default_factory=BackupState)
    losses: Sequence[DataLoss] = ()
    domains: Collection[str] = ()
    uses_tunnel: bool = False
    serving_groups: Collection[str] = ()
    hostnames: Mapping[str, str]
    running_ids: Collection[str] = ()
    firewalls: Mapping[str, str] = field(default_factory=dict)

    def find_member_id(self, symptom: Symptom) -> str | None:
        """Return the project's host that a symptom concerns, if there is one."""
        for member_id, hostname in self.hostnames.items():
            if hostname == symptom.host and member_id.startswith(symptom.member_id_prefix):
                return member_id
        return None

    def check_copies(self) -> list[Check]:
        """Report data without a copy, unless a lost host is the reason and has its own check."""
        members = filter(None, (self.record.source_member, self.record.copy_member))
        if any(member.member_id not in self.running_ids for member in members):
            return []
        return checks.check_copies(self.service, self.record, self.backup, self.losses)

    def build_lost_host_check(self, login: str) -> Check:
        survivors = [
            host.login
            for host in self.record.hosts.values()
            if host.member_id in self.running_ids and not host.departed
        ]
        return checks.build_lost_host_check(
            self.service, self.record, login, survivors, self.backup, self.losses
        )


def build_checks(symptoms: Iterable[Symptom], project: ProjectView) -> dict[Symptom, Check]:
    """Return the check for each symptom that affects the project, the most severe first."""
    severity = {kind: rank for rank, kind in enumerate(PROCESS_KINDS)}
    ordered = sorted(
        symptoms, key=lambda item: (severity.get(item.kind, len(severity)), item.host, item.key)
    )
    return {
        symptom: structs.replace(check, since=symptom.failure.since)
        for symptom in ordered
        if (check := _build_check(symptom, project))
    }


def list_checks(symptoms: Iterable[Symptom], project: ProjectView, now: float) -> list[Check]:
    """Return a project's checks. A problem that often ends by itself is unverified at first."""
    return [
        structs.replace(check, result=Level.UNVERIFIED)
        if check.kind in TRANSIENT_KINDS
        and check.result is Level.FAILED
        and abs(now - check.since) < symptom.report_after_s
        else check
        for symptom, check in build_checks(symptoms, project).items()
    ]


def link_causes(symptoms: Sequence[Symptom], projects: Iterable[ProjectView]) -> list[Symptom]:
    """Return the symptoms, each with the symptom that causes it and with its project's remedy."""
    linked = {symptom: symptom for symptom in symptoms}
    remedies: dict[Symptom, dict[str, None]] = {}  # A host can have several projects.
    for project in projects:
        causes: dict[Symptom, Check] = {}
        pairs = sorted(build_checks(symptoms, project).items(), key=lambda pair: pair[1].rank)
        for symptom, check in (pair for pair in pairs if pair[1].result is Level.FAILED):
            remedies.setdefault(symptom, {})[check.remedy] = None
            # The traffic check has ruled out other causes already.
            should_wait = check.kind in WAITING_KINDS and symptom.topic != RELEASE_TOPIC
            linked[symptom] = replace(
                linked[symptom],
                next_step="; and ".join(remedies[symptom]),
                command=check.command if len(remedies[symptom]) == 1 else "",
                alert_topic=symptom.topic if check.kind in SEPARATE_KINDS else "",
                cause_wait_s=CAUSE_WAIT_S if should_wait else 0.0,
            )
            cause = _find_cause(symptom, check, causes, project.record.data_login)
            if cause is None:
                causes[symptom] = check
                continue
            linked[symptom] = replace(linked[symptom], cause_key=cause.key)
            if causes[cause].kind in checks.HOST_KINDS:  # Its own remedy could revive old data.
                remedy, command = causes[cause].remedy, causes[cause].command
                linked[symptom] = replace(linked[symptom], next_step=remedy, command=command)
            # The grace period of a cause must not delay the news of an outage.
            delay_s = min(linked[cause].report_after_s, max(symptom.report_after_s, CAUSE_WAIT_S))
            linked[cause] = replace(linked[cause], report_after_s=delay_s)
    return list(linked.values())


def _find_cause(
    symptom: Symptom, check: Check, causes: Mapping[Symptom, Check], data_host: str
) -> Symptom | None:
    for other, cause in causes.items():
        if (other.kind, other.group, other.topic) == (symptom.kind, symptom.group, symptom.topic):
            continue  # One alert names both hosts.
        is_repeated = checks.is_same_problem(cause, check) and cause.host in ("", check.host)
        if is_repeated or checks.explains(cause, check, data_host):
            return other
    return None


def _build_check(symptom: Symptom, project: ProjectView) -> Check | None:
    record, member_id = project.record, project.find_member_id(symptom)
    if symptom.host and member_id is None:
        return None
    host = next((host for host in record.hosts.values() if host.member_id == member_id), None)
    login = host.login if host else symptom.host
    if symptom.kind is IncidentKind.HOST_LOST:
        return None if host and host.departed else _build_loss_check(symptom, project, login)
    if not symptom.group:
        return _build_shortage_check(symptom, login) if symptom.kind in SHORTAGES else None
    service = symptom.group.removesuffix(".default")
    if service not in (*list_possible_services(project.service), WEB_SERVER) and not (
        service == NETWORK_SERVICE and project.uses_tunnel
    ):
        return None
    if symptom.kind is IncidentKind.CERTIFICATE and symptom.topic not in project.domains:
        return None
    if symptom.topic == RETURNED_TOPIC:
        return checks.build_returned_host_check(project.service, record, login)
    if symptom.topic == PORT_TOPIC:
        firewall = project.firewalls.get(member_id or "", "")
        reason = symptom.failure.reason
        return checks.build_closed_port_check(login, record.web_port, firewall, reason)
    check = _build_service_check(symptom, project, login or record.only_login)
    # The topic of a host that was shut down or removed is its login.
    for named in record.hosts.values():
        if named.login == symptom.topic and not symptom.host:
            if not named.departed:
                lost = project.build_lost_host_check(named.login)
                advice = f"if only Stead is stopped, run {check.command}; otherwise {lost.advice}"
                return structs.replace(lost, saw=check.saw, advice=advice)
            return structs.replace(check, kind=CheckKind.FORMER_HOST, host=named.login)
    return check


def _build_loss_check(symptom: Symptom, project: ProjectView, login: str) -> Check:
    lost = project.build_lost_host_check(login)
    if not symptom.may_be_partitioned:
        return lost
    # The other hosts may still be serving, in which case a restore would discard data.
    command = project.record.format_command(project.service, "status")
    return structs.replace(lost, advice="check which hosts are cut off", command=command)


def _build_shortage_check(symptom: Symptom, login: str) -> Check:
    advice = "stop the largest processes or add memory; to list them"
    script = "ps -eo rss,user,args --sort=-rss | head"
    if symptom.kind is IncidentKind.DISK_FULL:
        advice = "delete large files or enlarge the disk; to list them"
        script = 'sudo sh -c "du -ahx -t 50M /hab/svc/*/data /hab /" | sort -h | tail -n 30'
    return Check(
        kind=SHORTAGES[symptom.kind],
        subject=login,
        host=login,
        saw=f"{symptom.kind} on {symptom.host} ({symptom.failure.reason})",
        advice=advice,
        command=format_ssh_command(login, script),
    )


def _build_service_check(symptom: Symptom, project: ProjectView, login: str) -> Check:
    service = symptom.group.removesuffix(".default")
    kind = _classify(symptom, service, project)
    subject = NETWORK_SERVICE if kind is CheckKind.TUNNEL else service
    if kind in (CheckKind.JOB, CheckKind.CERTIFICATE, CheckKind.OTHER):
        subject = symptom.process or symptom.topic or service
    next_step = adapt_command(symptom.next_step, project.service, project.record)
    is_command = COMMAND.fullmatch(next_step)
    advice = "" if is_command else next_step
    is_down = symptom.kind in (IncidentKind.GROUP_DOWN, IncidentKind.CRASH_LOOP)
    if kind is CheckKind.DATABASE and is_down and is_command and project.record.backup_at:
        restore = project.record.format_command(project.service, "restore --at latest")
        advice = f"if its files are damaged, run `{restore}`; but first find the cause"
    return Check(
        kind=kind,
        # A kill for lack of memory is reported for an hour, although the service has restarted.
        result=Level.AT_RISK if symptom.kind is IncidentKind.OUT_OF_MEMORY else symptom.level,
        subject=subject,
        host=login or (project.record.data_login if kind is CheckKind.DATABASE else ""),
        saw=_describe(symptom, service),
        advice=advice,
        command=next_step if is_command else "",
    )


def _classify(symptom: Symptom, service: str, project: ProjectView) -> CheckKind:
    role = checks.classify_service(service, project.service)
    if symptom.kind is IncidentKind.CERTIFICATE:
        return CheckKind.CERTIFICATE
    if role is CheckKind.ARCHIVE:
        return role
    if symptom.kind is IncidentKind.BACKUP or role is CheckKind.BACKUP:
        return CheckKind.BACKUP
    if symptom.kind is IncidentKind.JOB_FAILED:
        return CheckKind.JOB
    if symptom.blames_update and service == project.service:
        return CheckKind.RELEASE
    if symptom.topic == BROKEN_TUNNEL_TOPIC:
        return CheckKind.TUNNEL
    if symptom.topic == RESPONSES_TOPIC:
        return CheckKind.RESPONSES
    if symptom.kind in PROCESS_KINDS or symptom.topic == CRASHES_TOPIC:
        return role
    if symptom.topic == service:
        is_working = symptom.group in project.serving_groups and role is not CheckKind.TUNNEL
        return CheckKind.SERVICE if is_working else role
    return CheckKind.ACCESS if symptom.topic == ACCESS_TOPIC else CheckKind.OTHER


def _describe(symptom: Symptom, service: str) -> str:
    reason = symptom.failure.reason
    match symptom.kind:
        case IncidentKind.GROUP_DOWN:
            return f"{service} is down ({reason})"
        case IncidentKind.JOB_FAILED:
            return f"the job {symptom.process or service} failed on {symptom.host} ({reason})"
        case IncidentKind.CRASH_LOOP:
            return f"{service} keeps crashing on {symptom.host} ({reason})"
        case IncidentKind.UNHEALTHY:
            return f"{service} is unhealthy on {symptom.host} ({reason})"
        case _:
            return f"{reason} ({service} on {symptom.host})" if symptom.host else reason
