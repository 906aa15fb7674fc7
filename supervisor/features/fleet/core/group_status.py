"""Compare each declared service group with the members that run it.

The result is the group's row in `stead fleet status`. A *finding* is one difference between the
fleet and its declaration, and the row shows the group's findings as *drift*. A host counts as
*declared* if the file gives it one of the service's roles, or if it claims one itself.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from steadlib.listing import summarize_names
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.core.outcome import Finding, Kind, describe, list_findings
from supervisor.features.fleet.core.state import Convergence, FleetHost, GroupStatus
from supervisor.model.groups.census import Census
from supervisor.model.lifecycle.events import UP_STATES
from supervisor.model.verdict import PROCESS_FAILURES, judge_member


def build_group_status(
    name: str,
    declaration: Declaration,
    hosts: Sequence[FleetHost],
    census: Census,
    group_findings: Sequence[Finding],
) -> GroupStatus:
    """Describe the service `name`. `group_findings` has the findings that are not about hosts."""
    service = declaration.services[name]
    spec, roles = service.parse(), set(service.roles)
    group = str(spec.service_group)
    # A listed host counts even if it has never joined, or if the ring has forgotten it.
    listed = {key: host for key, host in declaration.hosts.items() if roles & {*host.roles}}
    declared = {host.member_id or key for key, host in listed.items()}
    declared |= {host.member_id for host in hosts if roles & {*host.roles}}
    running = [member for member in census.reachable_members(group) if member.state in UP_STATES]
    healthy = {
        member.sys.member_id
        for member in running
        if member.serving and judge_member(member) not in PROCESS_FAILURES
    }
    involved = [
        replace(host, services={name: host.services[name]} if name in host.services else {})
        for host in hosts
        if host.member_id in declared or (name in host.services and host.is_reachable)
    ]
    findings = list_findings(replace(declaration, services={name: service}, hosts=listed), involved)
    drift = describe(findings)
    # In a finding about a group or a service, the field `host` has that name.
    drift += [finding.text for finding in group_findings if finding.host in (group, name)]
    leader = census.leader(group)
    job_releases = {status.job_release for host in involved for status in host.services.values()}
    must_serve = spec.should_run and not spec.is_job
    return GroupStatus(
        group=group,
        declared=len(declared),
        running=len(running),
        healthy=len(healthy),
        releases=sorted({str(member.pkg) for member in running} or job_releases - {""}),
        held_back=next(filter(None, (member.update_blocked_reason for member in running)), ""),
        leader=leader.sys.hostname if leader is not None else "",
        drift=drift,
        matches=not drift and (declared <= healthy or not must_serve),
    )


def describe_other_drift(
    declaration: Declaration, hosts: Sequence[FleetHost], group_findings: Sequence[Finding]
) -> list[str]:
    """Describe the differences that belong to no declared service, such as a removed one."""
    specs = [service.parse() for service in declaration.services.values()]
    subjects = {*(spec.name for spec in specs), *(str(spec.service_group) for spec in specs)}
    findings = [finding for finding in group_findings if finding.host not in subjects]
    findings += [
        Finding(Kind.NOTICE, f"{name}: {status.reason}", host.name)
        for host in hosts
        for name, status in host.services.items()
        if host.is_reachable and name not in subjects and status.state is not Convergence.CONVERGED
    ]
    return describe(findings)


def summarize_problems(problems: Sequence[Finding]) -> list[Finding]:
    """Turn the findings of the hosts' checks into one for each problem, about its service."""
    similar: dict[tuple[str, str], list[Finding]] = {}
    for problem in problems:
        similar.setdefault((problem.service, problem.text), []).append(problem)
    summaries = []
    for (service, text), findings in similar.items():
        first, hosts = findings[0], summarize_names([finding.host for finding in findings])
        advice = f"; next: {first.next_step}"
        if service:
            summaries.append(Finding(first.kind, f"{hosts}: {text}{advice}", service))
        else:
            summaries.append(Finding(first.kind, f"{text}{advice}", hosts))
    return summaries
