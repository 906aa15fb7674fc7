"""Arrange a verdict as the table of `stead fleet status`, with a row for each declared service.

A row shows what is not met as *drift*. A host counts as *declared* if the file gives it one of the
service's roles, or if it claims one itself.

The *verdict* says for each *requirement* of the fleet file whether it is met. The result of an
unmet one is an *observation*, and `roots` maps each observation to its root cause.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from steadlib.listing import summarize_names
from supervisor.fleet.core.status_types import GroupStatus
from supervisor.health.core.evidence import Evidence
from supervisor.health.core.judgement import Verdict
from supervisor.health.core.observations import Observation, ProblemKind
from supervisor.health.core.proofs import is_healthy
from supervisor.model.lifecycle.events import UP_STATES

# These kinds need no reason.
DESCRIPTIONS: Final = {
    ProblemKind.HOST_LOST: "unreachable",
    ProblemKind.HOST_ABSENT: "not in the ring",
}


def build_table(evidence: Evidence, verdict: Verdict) -> tuple[list[GroupStatus], list[str]]:
    """Return the rows, and the drift that belongs to none of them."""
    drift: dict[str, dict[Observation, None]] = {}  # By group.
    for requirement, result in verdict.results.items():
        if isinstance(result, Observation):
            shown = verdict.roots[result] if result.kind is ProblemKind.UNVERIFIED else result
            drift.setdefault(requirement.group, {})[shown] = None
    for observation in verdict.roots:
        if observation.kind is ProblemKind.DRIFT:
            drift.setdefault(observation.group, {})[observation] = None
    absent = [item for item in drift.get("", ()) if item.kind is ProblemKind.HOST_ABSENT]
    rows, in_rows = [], set[Observation]()
    for name, service in sorted(evidence.declaration.services.items()):
        hosts = evidence.declaration.hosts
        own = [item for item in absent if set(service.roles).intersection(hosts[item.host].roles)]
        own += drift.get(str(service.parse().service_group), ())
        rows.append(_build_row(name, evidence, own))
        in_rows.update(own)
    others = (item for items in drift.values() for item in items if item not in in_rows)
    return rows, _describe(others, row_group="")


def _build_row(name: str, evidence: Evidence, drift: Sequence[Observation]) -> GroupStatus:
    declaration, census = evidence.declaration, evidence.census
    service = declaration.services[name]
    group, roles = str(service.parse().service_group), set(service.roles)
    # A listed host counts even if it has never joined, or if the ring has forgotten it.
    listed = declaration.hosts.items()
    declared = {host.member_id or key for key, host in listed if roles.intersection(host.roles)}
    declared |= {host.member_id for host in evidence.hosts if roles.intersection(host.roles)}
    running = [member for member in census.reachable_members(group) if member.state in UP_STATES]
    statuses = (host.services[name] for host in evidence.hosts if name in host.services)
    job_releases = {status.job_release for status in statuses} - {""}
    leader = census.leader(group)
    return GroupStatus(
        group=group,
        declared=len(declared),
        running=len(running),
        healthy=sum(map(is_healthy, running)),
        releases=sorted({str(member.pkg) for member in running} or job_releases),
        held_back=next(filter(None, (member.update_blocked_reason for member in running)), ""),
        leader=leader.sys.hostname if leader is not None else "",
        drift=_describe(drift, row_group=group),
        matches=not drift,
    )


def _describe(observations: Iterable[Observation], row_group: str) -> list[str]:
    """Return one line for each distinct reason, with the hosts that share it."""
    hosts: dict[str, list[str]] = {}
    for item in observations:
        text = DESCRIPTIONS.get(item.kind, item.reason)
        if item.group not in ("", row_group):
            text = f"{item.group}: {text}"
        hosts.setdefault(text, []).extend(filter(None, [item.host]))
    return [
        f"{summarize_names(sorted(set(names)))}: {text}" if names else text
        for text, names in hosts.items()
    ]
