"""Find the evidence that a requirement is met, once nothing has been observed against it.

The absence of a failure proves nothing. A requirement without evidence yields an observation too.

A *requirement* is one thing that the fleet file demands, and its `need` is its kind. An
*observation* is one thing that is wrong or, for a *doubt*, unverified. For example, "web1 can
connect to db" is proved only if the report of web1 lists that requirement's digest as `passed`.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, assert_never

from msgspec.structs import replace

from steadlib.listing import summarize_names
from supervisor.fleet.core.status_types import Convergence, FleetHost
from supervisor.health.core.evidence import Evidence, SecretState
from supervisor.health.core.observations import Observation, ProblemKind
from supervisor.health.core.problem_summaries import UPGRADE_ADVICE
from supervisor.health.core.requirements import Need, Requirement
from supervisor.model.groups.census import GroupMember
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.verdict import PROCESS_FAILURES, judge_member

# Stead 0.5.0 has no checks for these, so its silence proves nothing.
UNTESTED_BY_LAST_RELEASE: Final = (Need.BIND, Need.GUARDS)

type Proof = float  # The Unix time of the evidence.


class Prover:
    def __init__(self, evidence: Evidence) -> None:
        self._evidence, self._declaration = evidence, evidence.declaration
        self._hosts = {host.label: host for host in evidence.hosts}
        self._data = {status.service: status for status in evidence.data}
        self._healthy: dict[str, set[str]] = {}  # The member IDs, by group.

    def prove(self, requirement: Requirement) -> Proof | Observation:
        """Return the time of the evidence for a requirement, or else what is missing."""
        evidence, group = self._evidence, requirement.group
        match requirement.need:
            case Need.HOST:
                host = self._hosts[requirement.host]
                is_met = host.is_reachable and host.is_supported and host.is_current
            case Need.SETTINGS:
                is_met = True  # Every group has been compared, and each difference was observed.
            case Need.SERVICE:
                is_met = self._is_in_declared_state(group, self._hosts[requirement.host])
            case Need.LEADER:
                is_met = group in evidence.census.leaders  # A job has no members between runs.
            case Need.SECRET:
                is_met = evidence.secrets.get(f"{group}:{requirement.topic}") is SecretState.IN_USE
            case Need.DEPOT:
                is_met = evidence.depot is not None
            case Need.VISIT:
                is_met = False  # Only a machine outside the fleet can test this.
            case Need.PLACEMENT:
                return self._prove_placement(requirement)
            case Need.BACKUP:
                return self._prove_backup(requirement)
            case (
                Need.PROCESSES
                | Need.PORTS
                | Need.BIND
                | Need.SITE
                | Need.CONFINEMENT
                | Need.FIREWALL
                | Need.TUNNEL
                | Need.GUARDS
            ):
                return self._prove_by_check(requirement)
            case _:
                assert_never(requirement.need)
        return evidence.now if is_met else self._doubt(requirement)

    def _doubt(self, requirement: Requirement) -> Observation:
        host, service = self._hosts.get(requirement.host), requirement.group.partition(".")[0]
        next_step = "stead fleet status --check"
        if host is not None:
            next_step = f"stead --on {host.target} {f'why {service}' if service else 'doctor'}"
        return Observation(
            kind=ProblemKind.UNVERIFIED,
            need=requirement.need,
            group=requirement.group,
            host=requirement.host,
            topic=requirement.topic,
            reason=f"there is no evidence that {requirement.statement}",
            next_step=next_step,
        )

    def _get_spec(self, group: str) -> ServiceSpec:
        return self._declaration.services[group.partition(".")[0]].parse()

    def _is_in_declared_state(self, group: str, host: FleetHost) -> bool:
        spec = self._get_spec(group)
        status = host.services.get(spec.name)
        if not host.is_reachable or status is None or status.state is not Convergence.CONVERGED:
            return False
        if group not in self._healthy:
            members = self._evidence.census.serving_members(group)
            self._healthy[group] = {member.sys.member_id for member in filter(is_healthy, members)}
        must_serve = spec.should_run and not spec.is_job
        return host.member_id in self._healthy[group] or not must_serve

    def _prove_by_check(self, requirement: Requirement) -> Proof | Observation:
        host = self._hosts[requirement.host]
        report = self._evidence.reports.get(host.member_id)
        if report is None or not host.is_reachable:
            return replace(self._doubt(requirement), reason="its checks have not reported")
        if report.passed is None:  # The host has Stead 0.5.0, and has just responded.
            if requirement.need not in UNTESTED_BY_LAST_RELEASE:
                return self._evidence.now
            reason = f"the host's version of Stead cannot test that {requirement.statement}"
            return replace(self._doubt(requirement), reason=reason, next_step=UPGRADE_ADVICE)
        return report.at if requirement.digest in report.passed else self._doubt(requirement)

    def _prove_placement(self, requirement: Requirement) -> Proof | Observation:
        spec, process = self._get_spec(requirement.group), requirement.topic
        roles = set(self._declaration.services[spec.name].roles)
        hosts = [host for host in self._evidence.hosts if roles.intersection(host.roles)]
        is_listed = any(roles.intersection(host.roles) for host in self._declaration.hosts.values())
        lack = replace(self._doubt(requirement), kind=ProblemKind.NO_HOST)
        if not hosts and not is_listed:
            return replace(
                lack,
                reason="no host has one of its roles",
                next_step=(
                    f"give a host the role {min(roles, default='')}, "
                    f'or set desired_state = "down" in [service.{spec.name}]'
                ),
            )
        for role in () if process else sorted(roles):
            wanted_count = self._declaration.count_instances(role) or 0
            count = sum(host.is_reachable and role in host.roles for host in hosts)
            if count < wanted_count:
                return replace(
                    lack,
                    reason=f"the role {role} has only {count} of its {wanted_count} instances",
                    next_step=(
                        "check the activities and the size of its Auto Scaling group, "
                        f"or correct aws.hosts in [role.{role}]"
                    ),
                )
        if process and hosts and not any(is_named(host, spec.placement[process]) for host in hosts):
            wanted = summarize_names(list(spec.placement[process]))
            names = summarize_names([host.name for host in hosts])
            return replace(
                lack,
                reason=f"no host runs its process {process}, because none is named {wanted}",
                next_step=f"name one of {names} in run_on of [service.{spec.name}]",
            )
        return self._evidence.now

    def _prove_backup(self, requirement: Requirement) -> Proof | Observation:
        name = requirement.group.partition(".")[0]
        status = self._data.get(name)
        if status is None or not (status.has_data and status.place):
            return self._evidence.now  # There is nothing to back up.
        if status.saved:
            return status.saved
        doubt = replace(self._doubt(requirement), next_step=f"stead backup --service {name}")
        if status.backup_host:
            return replace(doubt, kind=ProblemKind.CHANGING, reason="its first backup is pending")
        return doubt


def is_healthy(member: GroupMember) -> bool:
    return member.serving and judge_member(member) not in PROCESS_FAILURES


def is_named(host: FleetHost, names: Sequence[str]) -> bool:
    """Return whether a `run_on` list selects a host, by the rule that the host itself applies."""
    return host.name in names or host.member_id in names
