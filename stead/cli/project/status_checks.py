"""Translate the fleet's verdict on a project into the checks that `stead status` shows.

Each *problem* of the verdict becomes a check with its symptoms, and each requirement that is met
becomes a check that has passed. The results follow `stead fleet status --check`, except that:

- A requirement that is unknown, or that the hosts are still working on, is only unverified.
- A change that was rolled back is no check, because the previous release serves.
- A maintenance page or a password that keeps visitors out on purpose has passed.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from stead.cli.project.hints import build_adapter
from stead.files.project_file import Project
from steadlib.advice import split_remedy
from steadlib.listing import summarize_names
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.core.status_types import Problem, RequirementRow, RequirementState
from supervisor.fleet.messages import FleetStatus
from supervisor.health.core.observations import ProblemKind
from supervisor.health.core.problem_summaries import CHANGING
from supervisor.health.core.requirements import Need
from supervisor.health.symptoms.core.crash_and_error_rules import (
    CRASHES_TOPIC,
    PORT_TOPIC,
    RELEASE_TOPIC,
    RESPONSES_TOPIC,
)
from supervisor.model.backups.source_paths import is_on_hosts
from supervisor.model.database_usage import USES_SQLITE
from supervisor.model.private_network import NETWORK_GROUP
from supervisor.model.project_checks import Check, CheckKind
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.verdict import Level

KINDS_BY_PROBLEM: Final[Mapping[str, CheckKind]] = {
    ProblemKind.HOST_RETIRED: CheckKind.FORMER_HOST,
    ProblemKind.DISK_FULL: CheckKind.DISK,
    ProblemKind.LOW_MEMORY: CheckKind.MEMORY,
    ProblemKind.JOB_FAILED: CheckKind.JOB,
    ProblemKind.NO_CERTIFICATE: CheckKind.CERTIFICATE,
    ProblemKind.DEGRADED: CheckKind.SERVICE,
}
KINDS_BY_INCIDENT: Final[Mapping[str, CheckKind]] = {
    RELEASE_TOPIC: CheckKind.RELEASE,
    RESPONSES_TOPIC: CheckKind.RESPONSES,
    PORT_TOPIC: CheckKind.PORT,
}
# Any other requirement has the kind of its service.
KINDS_BY_NEED: Final[Mapping[str, CheckKind]] = {
    Need.HOST: CheckKind.HOST,
    Need.SETTINGS: CheckKind.RELEASE,
    Need.PROCESSES: CheckKind.JOB,
    Need.SITE: CheckKind.SITE,
    Need.VISIT: CheckKind.SITE,
    Need.BACKUP: CheckKind.BACKUP,
    Need.CONFINEMENT: CheckKind.SERVICE,
    Need.FIREWALL: CheckKind.ACCESS,
    Need.TUNNEL: CheckKind.TUNNEL,
    Need.DEPOT: CheckKind.OTHER,
    Need.SECRET: CheckKind.OTHER,
}
# These are only risks if they contradict no requirement. Any other problem is an open incident.
RISKS: Final = (
    ProblemKind.NOTICE,
    ProblemKind.HOST_RETIRED,
    ProblemKind.DRIFT,
    ProblemKind.UNVERIFIED,
    ProblemKind.CHANGING,
)
USAGE_SUBJECT: Final = "database usage"
BACKUP_TO_EXAMPLE: Final = 'backup-to = "s3://BUCKET/PREFIX"'


class ProjectHosts(Struct, frozen=True, kw_only=True):
    """The hosts of a project, each under its login, as in `root@web1`."""

    logins: Mapping[str, str]  # By the name in the ring.
    data_login: str = ""  # The host with the servers' data, if there are any.
    unreachable: Mapping[str, str] = {}  # Why this machine cannot reach some of them.
    ports: tuple[int, ...] = ()  # Those on which the application listens there.


def list_checks(
    status: FleetStatus, project: Project, hosts: ProjectHosts, risks: Sequence[Check] = ()
) -> list[Check]:
    """Return the checks from worst to best. `risks` are those that the verdict does not have."""
    checks = [
        _translate_problem(problem, project, hosts)
        for problem in status.problems
        if not is_rollback(problem)
    ]
    checks = [_classify_copy(check, status.data) for check in _merge_closed_ports(checks)]
    checks = _omit_idle_servers(_merge_tunnel_ends(checks))
    checks += risks
    lost = {check.host for check in checks if check.kind in (CheckKind.HOST, CheckKind.DATA_HOST)}
    checks += [
        Check(
            kind=CheckKind.HOST,
            subject=login,
            host=login,
            saw=f"{login} is unreachable from this machine",
            advice=reason,
        )
        for login, reason in hosts.unreachable.items()
        if login not in lost
    ]
    checks += _check_update(status, project)
    checks += _check_copies(status.data, project)
    checks += [
        _translate_requirement(row, project, hosts)
        for row in status.requirements
        if row.state is RequirementState.MET
    ]
    levels = list(Level)
    return sorted(checks, key=lambda check: (levels.index(check.result), check.rank))


def _merge_closed_ports(checks: Sequence[Check]) -> list[Check]:
    """Report a closed port once, if both this machine and the other hosts have noticed it."""
    failed = [item for item in checks if (item.kind, item.result) == (CheckKind.PORT, Level.FAILED)]
    reported = {check.host for check in failed if check.since}  # Only an incident has a time.
    repeated = [check for check in failed if not check.since and check.host in reported]
    return [check for check in checks if check not in repeated]


def _merge_tunnel_ends(checks: Sequence[Check]) -> list[Check]:
    """Report a broken tunnel once, although the hosts at both of its ends notice it."""
    ends = [item for item in checks if (item.kind, item.result) == (CheckKind.TUNNEL, Level.FAILED)]
    if not ends:
        return list(checks)
    first, *others = ends
    effects = (symptom for end in others for symptom in (replace(end, symptoms=()), *end.symptoms))
    merged = replace(first, symptoms=(*first.symptoms, *effects))
    return [merged, *(check for check in checks if check not in ends)]


def _omit_idle_servers(checks: Sequence[Check]) -> list[Check]:
    """Omit the doubts about idle servers if the application is known to use SQLite instead."""
    usage = [check for check in checks if check.subject == USAGE_SUBJECT]
    doubts = [check for check in usage if check.result is Level.UNVERIFIED]
    return [check for check in checks if check not in doubts or doubts == usage]


def is_rollback(problem: Problem) -> bool:
    return problem.kind == ProblemKind.ROLLED_BACK and not problem.symptoms


def _translate_problem(problem: Problem, project: Project, hosts: ProjectHosts) -> Check:
    adapt, result = build_adapter(project), _choose_result(problem, project)
    advice, command = split_remedy(adapt(problem.next_step))
    check = Check(
        kind=_classify_problem(problem, project),
        result=result,
        subject=problem.topic or problem.group.partition(".")[0],
        host=_find_login(problem.hosts, hosts),
        saw=_name_services(adapt(problem.text), project),
        advice=advice,
        command=command,
        since=problem.since,
        symptoms=tuple(
            Check(kind=CheckKind.UNCLASSIFIED, result=result, saw=_name_services(text, project))
            for text in map(adapt, problem.symptoms)
        ),
    )
    if _is_about_usage(problem, project):
        check = replace(check, kind=CheckKind.OTHER, subject=USAGE_SUBJECT)
    if problem.need == Need.FIREWALL and hosts.ports:
        ports = ", ".join(map(str, hosts.ports))
        check = replace(check, saw=f"{check.saw}; {project.service} listens on port {ports}")
    if problem.kind == ProblemKind.HOST_LOST and check.host:
        return _describe_loss(check.host, check, hosts)
    return check


def _describe_loss(login: str, check: Check, hosts: ProjectHosts) -> Check:
    check = replace(check, subject=login, host=login)
    if login == hosts.data_login:
        saw = f"the host with the data, {login}, is missing"
        return replace(check, kind=CheckKind.DATA_HOST, saw=saw)
    return replace(check, kind=CheckKind.HOST, saw=f"{login} is unreachable")


def _choose_result(problem: Problem, project: Project) -> Level:
    if problem.level in (CHANGING, Level.UNVERIFIED):
        return Level.UNVERIFIED
    if problem.level != Level.AT_RISK or problem.kind not in RISKS:
        return Level.FAILED
    if _is_about_usage(problem, project):
        # An idle server may get its clients later, unless a SQLite file takes its place.
        return Level.AT_RISK if USES_SQLITE in problem.text else Level.UNVERIFIED
    return Level.PASSED if _is_site_notice(problem, project) else Level.AT_RISK


def _is_about_usage(problem: Problem, project: Project) -> bool:
    """Return whether a problem says that the application does not use a server that works."""
    is_about_server = problem.topic.startswith(f"{project.service}-")
    is_idle = problem.kind == ProblemKind.NOTICE and problem.topic not in project.domains
    return is_about_server and (is_idle or USES_SQLITE in problem.text)


def _is_site_notice(problem: Problem, project: Project) -> bool:
    return problem.kind == ProblemKind.NOTICE and problem.topic in project.domains


def _classify_problem(problem: Problem, project: Project) -> CheckKind:
    if _is_site_notice(problem, project):
        return CheckKind.SITE
    is_about_ports = problem.need == Need.VISIT and bool(problem.hosts)
    if is_about_ports:  # The host itself has judged the page.
        return CheckKind.PORT
    if problem.incident_topic == CRASHES_TOPIC:
        return _classify(Need.SERVICE, problem.group, project)
    kind = KINDS_BY_INCIDENT.get(problem.incident_topic) or KINDS_BY_PROBLEM.get(problem.kind)
    return kind or _classify(problem.need, problem.group, project)


def _classify(need: str, group: str, project: Project) -> CheckKind:
    kinds_by_group = {
        "": CheckKind.OTHER,
        project.group: CheckKind.APPLICATION,
        PROXY_GROUP: CheckKind.PROXY,
        NETWORK_GROUP: CheckKind.TUNNEL,
    }
    return KINDS_BY_NEED.get(need) or kinds_by_group.get(group, CheckKind.DATABASE)


def _translate_requirement(row: RequirementRow, project: Project, hosts: ProjectHosts) -> Check:
    service = row.group.partition(".")[0]
    place = " on ".join(filter(None, (service, summarize_names(row.hosts))))
    return Check(
        kind=_classify(row.need, row.group, project),
        result=Level.PASSED,
        subject=row.topic or service,
        host=_find_login(row.hosts, hosts),
        saw=_name_services(": ".join(filter(None, (place, row.evidence))), project),
    )


def _check_update(status: FleetStatus, project: Project) -> list[Check]:
    """Report an update that has had too few requests, unless a problem says so already."""
    text = status.unverified_updates.get(project.group)
    if not text or any(text in problem.text for problem in status.problems):
        return []
    check = Check(
        kind=CheckKind.RELEASE,
        result=Level.UNVERIFIED,
        subject=project.service,
        saw=f"{project.service}: {text}",
        advice="use the site, and check",
        command=project.format_command("logs"),
    )
    return [check]


def _classify_copy(check: Check, data: Sequence[DataStatus]) -> Check:
    """Give a problem with the backups the archiver's kind if only their copy is failing."""
    for item in data:
        is_copy_failing = not item.copies.keys().isdisjoint(item.failing_hosts)
        if (check.kind, check.subject) == (CheckKind.BACKUP, item.service) and is_copy_failing:
            return replace(check, kind=CheckKind.ARCHIVE)
    return check


def _check_copies(data: list[DataStatus], project: Project) -> list[Check]:
    """Report the data whose only backups are on its own host."""
    local = [item for item in data if item.has_data and item.place and is_on_hosts(item.place)]
    names = [item.service for item in local if not item.is_copied]
    if not names:
        return []
    if all(item.copies and not item.separate_hosts for item in local):
        saw = f"the data of {', '.join(names)} has yet to be copied to another host"
        return [Check(kind=CheckKind.COPY, result=Level.UNVERIFIED, saw=saw)]
    check = Check(
        kind=CheckKind.COPY,
        result=Level.AT_RISK,
        saw=f"the data of {', '.join(names)} has no copy elsewhere, and depends on its host",
        advice=f"add a line such as {BACKUP_TO_EXAMPLE} to stead.toml, and run",
        command=project.format_command("up"),
    )
    return [check]


def _find_login(names: tuple[str, ...], hosts: ProjectHosts) -> str:
    """Return the login of the only affected host, or else ""."""
    return hosts.logins.get(names[0], names[0]) if len(names) == 1 else ""


def _name_services(text: str, project: Project) -> str:
    """Replace the project's groups with their services, because a project has no other groups."""
    return re.sub(rf"\b({re.escape(project.service)}(?:-\w+)?)\.default\b", r"\1", text)
