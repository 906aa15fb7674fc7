"""Compare each declared service group with the members that run it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.core.outcome import Finding, describe, list_findings
from supervisor.features.fleet.core.state import FleetHost, GroupStatus
from supervisor.model.groups.census import Census
from supervisor.model.lifecycle.events import UP_STATES
from supervisor.model.verdict import PROCESS_FAILURES, judge_member


def build_group_status(
    name: str,
    declaration: Declaration,
    hosts: Sequence[FleetHost],
    census: Census,
    changed_configs: Mapping[str, str],
    electorates: Sequence[Finding] = (),
) -> GroupStatus:
    """Describe the service `name`. `changed_configs` has the configurations' drift, by group.

    `electorates` has the findings about the electorates of all groups.
    """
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
    if group in changed_configs:
        drift.append(changed_configs[group])
    drift += [finding.text for finding in electorates if finding.host == group]
    leader = census.leader(group)
    must_serve = spec.should_run and not spec.is_job
    return GroupStatus(
        group=group,
        declared=len(declared),
        running=len(running),
        healthy=len(healthy),
        releases=sorted({str(member.pkg) for member in running}),
        held_back=next(filter(None, (member.update_blocked_reason for member in running)), ""),
        leader=leader.sys.hostname if leader is not None else "",
        drift=drift,
        matches=not drift and (declared <= healthy or not must_serve),
    )
