"""Describe each thing that is wrong with a fleet in one form, as an *observation*.

There are three sources, which overlap: the members in the census, the *findings* that say how the
fleet differs from its file, and the *symptoms* of the open incidents. A service that fails on a
host is observed once, from the first of them that knows about it. diagnosis.py then finds the
causes among the observations.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct

from steadlib.listing import summarize_names
from supervisor.features.fleet.core import outcome
from supervisor.features.fleet.core.data_reports import DataStatus
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.core.depot_access import find_declared_depot_host
from supervisor.features.fleet.core.outcome import Finding, Kind
from supervisor.features.fleet.core.state import Convergence, FleetHost
from supervisor.features.symptoms.core.incidents import (
    IncidentKind,
    Symptom,
    build_member_symptom,
    is_broken,
)
from supervisor.features.symptoms.core.service_problems import OUTAGE_TOPICS
from supervisor.model.groups.census import Census
from supervisor.model.verdict import ServiceVerdict, judge_member


class ProblemKind(StrEnum):
    """What is wrong, in the order in which it is shown: causes come before their effects."""

    HOST_LOST = "host lost"
    DISK_FULL = "disk full"
    LOW_MEMORY = "low memory"
    NO_QUORUM = "no quorum"
    DEPOT_LOST = "depot lost"
    CRASH_LOOP = "crash loop"
    UNHEALTHY = "unhealthy"
    NOT_STARTED = "not started"
    STOPPED = "stopped"  # An operator has stopped the service.
    GROUP_DOWN = "group down"
    NO_LEADER = "no leader"
    HOST_ABSENT = "host absent"  # The file lists a host that has never joined the ring.
    CHECK_FAILED = "check failed"
    INCIDENT = "incident"  # Any other open incident.
    DEGRADED = "degraded"  # A service needs attention, although it is not known to fail.
    BACKUP = "backup problem"
    DRIFT = "drift"
    CHANGING = "changing"
    HOST_RETIRED = "host retired"  # An unreachable member has no work to do.
    NOTICE = "notice"


class Observation(Struct, frozen=True, kw_only=True):
    """One thing that is wrong. `host` or `group` is empty if it concerns no particular one."""

    kind: ProblemKind
    group: str = ""
    host: str = ""
    reason: str = ""
    next_step: str = ""


class MissingLeader(Struct, frozen=True, kw_only=True):
    """A group that should have a leader. If it lacks a quorum, `lost_electors` has member IDs."""

    group: str
    reason: str
    lost_electors: tuple[str, ...] = ()


class Evidence(Struct, frozen=True, kw_only=True):
    """What a host knows about the fleet's condition.

    Attributes:
        group_findings: The findings that are not about one host.
        check_findings: What the hosts' checks have found, if they were run.
    """

    declaration: Declaration
    hosts: Sequence[FleetHost]
    census: Census
    symptoms: Sequence[Symptom] = ()
    group_findings: Sequence[Finding] = ()
    check_findings: Sequence[Finding] = ()
    missing_leaders: Sequence[MissingLeader] = ()
    data: Sequence[DataStatus] = ()
    is_depot_lost: bool = False


KINDS_BY_FINDING: Final = {
    Kind.UNDOING: ProblemKind.CHANGING,
    Kind.PENDING: ProblemKind.CHANGING,
    Kind.QUEUED: ProblemKind.CHANGING,
    Kind.NOTICE: ProblemKind.NOTICE,
}
SERVICE_FAILURES: Final = (ProblemKind.CRASH_LOOP, ProblemKind.UNHEALTHY, ProblemKind.NOT_STARTED)
RETRY_STEP: Final = "correct the file and apply it, or try again: stead apply --retry"


def list_observations(evidence: Evidence) -> list[Observation]:
    return Observer(evidence).run()


class Observer:
    def __init__(self, evidence: Evidence) -> None:
        self._evidence, self._declaration = evidence, evidence.declaration
        self._hosts = {host.member_id: host for host in evidence.hosts}
        self._groups: Mapping[str, str] = {
            name: str(service.parse().service_group)
            for name, service in evidence.declaration.services.items()
        }
        # Symptoms and checks have only a host's name, and come from reachable hosts.
        self._hosts_by_name = {host.name: host for host in evidence.hosts if host.is_reachable}

    def run(self) -> list[Observation]:
        observations = [*self._observe_hosts(), *self._observe_leaders(), *self._observe_backups()]
        observations += self._observe_depot()
        failing: set[tuple[str, str]] = set()  # Pairs of a group and a host.
        for source in (self._observe_members, self._observe_reports, self._observe_checks):
            new = [item for item in source() if (item.group, item.host) not in failing]
            failing |= {(item.group, item.host) for item in new if item.kind in SERVICE_FAILURES}
            observations += new
        for item in self._observe_incidents():
            if item.kind not in SERVICE_FAILURES or (item.group, item.host) not in failing:
                observations.append(item)
        return [*observations, *self._observe_groups()]

    def _observe_hosts(self) -> Iterator[Observation]:
        listed = {host.member_id for host in self._declaration.hosts.values()}
        for host in self._hosts.values():
            if host.is_reachable:
                continue
            kind = ProblemKind.HOST_LOST if host.roles else ProblemKind.HOST_RETIRED
            command = outcome.format_removal_command(self._declaration, host)
            next_step = f"start the host; if it is permanently lost: {command}"
            if host.member_id in listed:
                next_step = (
                    "start the host or restore its network; if it is permanently lost, replace it "
                    "in [hosts] and run stead apply"
                )
            yield Observation(kind=kind, host=host.label, next_step=next_step)
        for key, declared in self._declaration.hosts.items():
            if declared.member_id not in self._hosts:
                next_step = "start the host or correct its name in [hosts], and run stead apply"
                if member := outcome.suggest_member(key, self._declaration, self._evidence.hosts):
                    next_step = f"if you mean {member}, correct [hosts] and run stead apply"
                yield Observation(kind=ProblemKind.HOST_ABSENT, host=key, next_step=next_step)

    def _observe_leaders(self) -> Iterator[Observation]:
        for missing in self._evidence.missing_leaders:
            group = missing.group
            if not missing.lost_electors:
                kind, reason = ProblemKind.NO_LEADER, missing.reason
                next_step = f"stead lease status {group}"
            else:
                names = summarize_names(sorted(map(self._name_member, missing.lost_electors)))
                kind, reason = ProblemKind.NO_QUORUM, f"it has no quorum without {names}"
                next_step = f"start {names}; if permanently lost: stead lease recover {group}"
            yield Observation(kind=kind, group=group, reason=reason, next_step=next_step)

    def _observe_backups(self) -> Iterator[Observation]:
        for status in self._evidence.data:
            if not status.problem:
                continue
            for member_id in status.failing_hosts or [status.backup_host]:
                yield Observation(
                    kind=ProblemKind.BACKUP,
                    group=self._groups.get(status.service, status.service),
                    host=self._name_member(member_id),
                    reason=status.problem,
                    next_step=f"fix the cause, and run stead backup --service {status.service}",
                )

    def _observe_depot(self) -> Iterator[Observation]:
        if not self._evidence.is_depot_lost:
            return
        declaration = self._declaration
        next_step = "start the depot, or correct its address in [fleet] and run stead apply"
        if declaration.depot_authority:  # Stead runs this depot.
            next_step = "to start it again, or to move it off a lost host: stead apply"
        depot_host = declaration.hosts.get(find_declared_depot_host(declaration))
        yield Observation(
            kind=ProblemKind.DEPOT_LOST,
            host=self._name_member(depot_host.member_id) if depot_host else "",
            reason=f"hosts cannot install packages from {declaration.depot_url}",
            next_step=next_step,
        )

    def _observe_members(self) -> Iterator[Observation]:
        census = self._evidence.census
        for group in census.groups:
            for member in filter(is_broken, census.reachable_members(group)):
                if (host := self._hosts.get(member.sys.member_id)) is None:
                    continue
                is_looping = judge_member(member) is ServiceVerdict.CRASH_LOOPING
                yield Observation(
                    kind=ProblemKind.CRASH_LOOP if is_looping else ProblemKind.UNHEALTHY,
                    group=group,
                    host=host.label,
                    reason=build_member_symptom(IncidentKind.UNHEALTHY, member).failure.reason,
                    next_step=f"stead --on {host.target} why {member.group.service}",
                )

    def _observe_reports(self) -> Iterator[Observation]:
        """Yield the findings in what the reachable hosts report about the declaration."""
        for host in self._hosts.values():
            if not host.is_reachable:
                continue
            for finding in outcome.examine_host(self._declaration, host):
                kind = KINDS_BY_FINDING.get(finding.kind, ProblemKind.DRIFT)
                if finding.service and finding.kind in (Kind.FAILED, Kind.BLOCKED):
                    kind = ProblemKind.NOT_STARTED
                service = host.services.get(finding.service)
                if service is not None and service.state is Convergence.STOPPED:
                    kind = ProblemKind.STOPPED
                yield Observation(
                    kind=kind,
                    group=self._groups.get(finding.service, finding.service),
                    host=host.label,
                    reason=service.reason if service else finding.text,
                    next_step=finding.next_step,
                )

    def _observe_checks(self) -> Iterator[Observation]:
        unreachable = {host.name for host in self._hosts.values()} - self._hosts_by_name.keys()
        for finding in self._evidence.check_findings:
            if finding.host in unreachable:
                continue  # It has not responded to the checks.
            is_notice = finding.kind is Kind.NOTICE
            yield Observation(
                kind=ProblemKind.NOTICE if is_notice else ProblemKind.CHECK_FAILED,
                group=self._groups.get(finding.service, finding.service),
                host=self._find_label(finding.host),
                reason=finding.text,
                next_step=finding.next_step,
            )

    def _observe_incidents(self) -> Iterator[Observation]:
        backed_up = {self._groups.get(item.service) for item in self._evidence.data if item.problem}
        for symptom in self._evidence.symptoms:
            host, next_step = self._find_label(symptom.host), symptom.next_step
            kind, reason = ProblemKind.INCIDENT, symptom.failure.reason
            match symptom.kind:
                case IncidentKind.HOST_LOST:
                    continue  # The hosts' own list also has those that were shut down.
                case IncidentKind.BACKUP if symptom.group in backed_up:
                    continue
                case IncidentKind.DISK_FULL:
                    kind = ProblemKind.DISK_FULL
                    next_step = f"free some space on {host}, and check it: {next_step}"
                case IncidentKind.OUT_OF_MEMORY if not symptom.group:
                    kind = ProblemKind.LOW_MEMORY
                case IncidentKind.CRASH_LOOP | IncidentKind.UNHEALTHY | IncidentKind.GROUP_DOWN:
                    kind = ProblemKind(symptom.kind)
                case IncidentKind.CERTIFICATE if symptom.report_after_s:
                    kind = ProblemKind.NOTICE  # The hosts are still trying to obtain it.
                case IncidentKind.DEGRADED:
                    kind = kind if symptom.topic in OUTAGE_TOPICS else ProblemKind.DEGRADED
                case _:
                    reason = f"{symptom.kind}: {reason}"
            yield Observation(
                kind=kind, group=symptom.group, host=host, reason=reason, next_step=next_step
            )

    def _observe_groups(self) -> Iterator[Observation]:
        unplaced = outcome.list_unplaced_services(self._declaration, self._evidence.hosts)
        for finding in (*self._evidence.group_findings, *unplaced):
            yield Observation(
                kind=KINDS_BY_FINDING.get(finding.kind, ProblemKind.DRIFT),
                # In a finding about a group or a service, the field `host` has that name.
                group=self._groups.get(finding.host, finding.host),
                reason=finding.text,
                next_step=RETRY_STEP if finding.kind is Kind.UNDONE else finding.next_step,
            )

    def _name_member(self, member_id: str) -> str:
        return self._hosts[member_id].label if member_id in self._hosts else member_id[:8]

    def _find_label(self, name: str) -> str:
        return self._hosts_by_name[name].label if name in self._hosts_by_name else name
