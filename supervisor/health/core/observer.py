"""List what the evidence says against a fleet's requirements, and what else is wrong.

The sources overlap: the members in the census, the *findings* that say how the fleet differs from
its file, the hosts' checks, and the *symptoms* of the open incidents. A service that fails on a
host is observed once, from the first of them that knows about it.

A *requirement* is one thing that the fleet file demands, and its `Need` is its kind. Each result is
an *observation*, such as CRASH_LOOP of `web.default` on `web1`. One with a `need` contradicts that
requirement. One without, such as a nearly full disk, is only shown as a risk.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final, assert_never

from msgspec.structs import replace

from steadlib.listing import summarize_names
from supervisor.fleet.core import apply_outcome
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.fleet.core.depot_access import find_declared_depot_host
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.status_types import Convergence, FleetHost
from supervisor.health.core.evidence import Evidence, SecretState
from supervisor.health.core.observations import (
    OUTAGES,
    SERVICE_FAILURES,
    Observation,
    ProblemKind,
)
from supervisor.health.core.project_remedies import ProjectRemedies
from supervisor.health.core.requirements import Need
from supervisor.health.symptoms.core.crash_and_error_rules import OUTAGE_TOPICS, PORT_TOPIC
from supervisor.health.symptoms.core.incidents import build_member_symptom, is_broken
from supervisor.model.symptom import IncidentKind, Symptom
from supervisor.model.verdict import Level, ServiceVerdict, judge_member

# What a difference from the declaration means. Any other kind is drift.
KINDS_BY_FINDING: Final = {
    Kind.UNDOING: ProblemKind.CHANGING,
    Kind.PENDING: ProblemKind.CHANGING,
    Kind.QUEUED: ProblemKind.CHANGING,
    Kind.UNDONE: ProblemKind.ROLLED_BACK,
}
# What the result of a host's check means. Any other kind is a failure.
KINDS_BY_CHECK: Final = {
    Kind.BLOCKED: ProblemKind.NO_CERTIFICATE,
    Kind.PENDING: ProblemKind.CHANGING,
    Kind.UNREACHABLE: ProblemKind.UNVERIFIED,
    Kind.NOTICE: ProblemKind.NOTICE,
}
# A failure of these checks can explain others.
KINDS_BY_NEED: Final = {
    Need.BIND: ProblemKind.NO_CONNECTION,
    Need.TUNNEL: ProblemKind.TUNNEL_BROKEN,
}
RETRY_STEP: Final = "correct the file and apply it, or try again: stead apply --retry"


def list_observations(evidence: Evidence) -> list[Observation]:
    observations = Observer(evidence).run()
    if evidence.declaration.owner != FLEET_FILE:
        observations = list(map(ProjectRemedies(evidence).apply, observations))
    return [
        replace(item, is_outage=True) if item.kind in OUTAGES else item for item in observations
    ]


class Observer:
    def __init__(self, evidence: Evidence) -> None:
        self._evidence, self._declaration = evidence, evidence.declaration
        self._hosts = {host.member_id: host for host in evidence.hosts}
        self._groups: Mapping[str, str] = {
            name: str(service.parse().service_group)
            for name, service in evidence.declaration.services.items()
        }
        self._declared_groups = set(self._groups.values())
        # Symptoms have only a host's name, and come from reachable hosts.
        self._hosts_by_name = {host.name: host for host in evidence.hosts if host.is_reachable}

    def run(self) -> list[Observation]:
        observations = [*self._observe_hosts(), *self._observe_leaders(), *self._observe_backups()]
        observations += [*self._observe_depot(), *self._observe_secrets(), *self._observe_checks()]
        failing: set[tuple[str, str]] = set()  # Pairs of a group and a host.
        for source in (self._observe_members, self._observe_reports):
            new = [item for item in source() if (item.group, item.host) not in failing]
            failing |= {(item.group, item.host) for item in new if item.kind in SERVICE_FAILURES}
            observations += new
        for item in self._observe_incidents():
            if item.kind not in SERVICE_FAILURES or (item.group, item.host) not in failing:
                observations.append(item)
        return [*observations, *self._observe_groups(), *self._observe_updates()]

    # --- Hosts and the depot

    def _observe_hosts(self) -> Iterator[Observation]:
        yield from (
            self._observe_loss(host) for host in self._hosts.values() if not host.is_reachable
        )
        for key, declared in self._declaration.hosts.items():
            if declared.member_id not in self._hosts:
                next_step = "start the host or correct its name in [hosts], and run stead apply"
                if member := apply_outcome.suggest_member(
                    key, self._declaration, self._evidence.hosts
                ):
                    next_step = f"if you mean {member}, correct [hosts] and run stead apply"
                yield Observation(
                    kind=ProblemKind.HOST_ABSENT, need=Need.HOST, host=key, next_step=next_step
                )

    def _observe_loss(self, host: FleetHost) -> Observation:
        command = apply_outcome.format_removal_command(self._declaration, host)
        next_step = f"start the host; if it is permanently lost: {command}"
        if any(item.member_id == host.member_id for item in self._declaration.hosts.values()):
            next_step = (
                "start the host or restore its network; if it is permanently lost, replace it "
                "in [hosts] and run stead apply"
            )
        incident_keys = (
            symptom.key
            for symptom in self._evidence.symptoms
            if symptom.member_id_prefix and host.member_id.startswith(symptom.member_id_prefix)
        )
        return Observation(
            kind=ProblemKind.HOST_LOST if host.roles else ProblemKind.HOST_RETIRED,
            need=Need.HOST if host.roles else None,
            host=host.label,
            next_step=next_step,
            incident_key=next(incident_keys, ""),
        )

    def _observe_depot(self) -> Iterator[Observation]:
        depot, declaration = self._evidence.depot, self._declaration
        if depot is None:
            return
        for group, release in depot.missing.items():
            yield Observation(
                kind=ProblemKind.DRIFT,
                need=Need.DEPOT,
                group=group,
                reason=f"the depot lacks {release}",
                next_step="apply the file again, or upload that release",
            )
        for group, reason in depot.source_errors.items():
            table = f"[service.{group.partition('.')[0]}]"
            yield Observation(
                kind=ProblemKind.DRIFT,
                need=Need.DEPOT,
                group=group,
                reason=reason,
                next_step=f"provide the release there, or correct channel or bldr_url in {table}",
            )
        if not (depot.is_lost or depot.error):
            return
        next_step = "start the depot, or correct its address in [fleet] and run stead apply"
        if declaration.depot_authority:  # Stead runs this depot.
            next_step = "to start it again, or to move it off a lost host: stead apply"
        depot_host = declaration.hosts.get(find_declared_depot_host(declaration))
        reason = f"hosts cannot install packages from {declaration.depot_url}"
        yield Observation(
            kind=ProblemKind.DEPOT_LOST if depot.is_lost else ProblemKind.UNVERIFIED,
            need=Need.DEPOT,
            host=self._name_member(depot_host.member_id) if depot_host else "",
            reason=reason if depot.is_lost else f"{reason}: {depot.error}",
            next_step=next_step,
        )

    # --- Groups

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
            yield Observation(
                kind=kind, need=Need.LEADER, group=group, reason=reason, next_step=next_step
            )

    def _observe_backups(self) -> Iterator[Observation]:
        incident_keys = {
            symptom.group: symptom.key
            for symptom in self._evidence.symptoms
            if symptom.kind is IncidentKind.BACKUP
        }
        for status in self._evidence.data:
            if not status.problem:
                continue
            group = self._groups.get(status.service, status.service)
            for member_id in status.failing_hosts or [status.backup_host]:
                yield Observation(
                    kind=ProblemKind.BACKUP,
                    need=Need.BACKUP,
                    group=group,
                    host=self._name_member(member_id),
                    reason=status.problem,
                    next_step=f"fix the cause, and run: stead backup --service {status.service}",
                    incident_key=incident_keys.get(group, ""),
                )

    def _observe_secrets(self) -> Iterator[Observation]:
        for location, state in self._evidence.secrets.items():
            group, _, key = location.partition(":")
            name = self._declaration.secret_names[location]
            kind, next_step = ProblemKind.DRIFT, f"stead apply --rotate {name}"
            match state:
                case SecretState.IN_USE:
                    continue
                case SecretState.MISSING:
                    reason, next_step = f"the secret {name} has no value", "stead apply"
                case SecretState.REJECTED:
                    kind = ProblemKind.ROLLED_BACK
                    reason = f"it has failed with the present value of the secret {name}"
                case SecretState.UNSHARED:
                    reason = f"a host with one of its roles cannot read the secret {name}"
                    next_step = "stead apply"
                case SecretState.SPREADING:
                    kind = ProblemKind.CHANGING
                    reason = f"it has yet to use the present value of the secret {name}"
                    next_step = f"stead why {group.partition('.')[0]}"
                case SecretState.DIVERGED:
                    reason = f"the keys of the secret {name} may differ"
                case _:
                    assert_never(state)
            yield Observation(
                kind=kind,
                need=Need.SECRET,
                group=group,
                topic=key,
                reason=reason,
                next_step=next_step,
            )

    def _observe_groups(self) -> Iterator[Observation]:
        for finding in self._evidence.group_findings:
            is_notice = finding.kind is Kind.NOTICE
            yield Observation(
                kind=KINDS_BY_FINDING.get(finding.kind, ProblemKind.DRIFT),
                need=None if is_notice else Need.SETTINGS,
                # In a finding about a group or a service, the field `host` has that name.
                group=self._groups.get(finding.host, finding.host),
                reason=finding.text,
                next_step=RETRY_STEP if finding.kind is Kind.UNDONE else finding.next_step,
            )

    def _observe_updates(self) -> Iterator[Observation]:
        """Yield the updates whose few requests have mostly failed. More requests will tell."""
        for group, traffic in self._evidence.traffic.items():
            if traffic.is_unverified and 2 * traffic.errors > traffic.requests:
                yield Observation(
                    kind=ProblemKind.UNVERIFIED,
                    need=Need.SERVICE,
                    group=group,
                    reason=traffic.describe(),
                    next_step=f"use the site, and check stead logs {group.partition('.')[0]}",
                )

    # --- Services

    def _observe_members(self) -> Iterator[Observation]:
        census = self._evidence.census
        for group in (name for name in census.groups if name not in self._evidence.other_groups):
            for member in filter(is_broken, census.reachable_members(group)):
                if (host := self._hosts.get(member.sys.member_id)) is None:
                    continue
                is_looping = judge_member(member) is ServiceVerdict.CRASH_LOOPING
                kind = IncidentKind.CRASH_LOOP if is_looping else IncidentKind.UNHEALTHY
                symptom = build_member_symptom(kind, member)
                yield Observation(
                    kind=ProblemKind(kind),
                    need=Need.SERVICE if group in self._declared_groups else None,
                    group=group,
                    host=host.label,
                    reason=symptom.failure.reason,
                    next_step=f"stead --on {host.target} why {member.group.service}",
                    incident_key=symptom.key,
                )

    def _observe_reports(self) -> Iterator[Observation]:
        """Yield the findings in what the reachable hosts report about the declaration."""
        for host in self._hosts.values():
            if host.is_reachable:
                for finding in apply_outcome.examine_host(self._declaration, host):
                    yield self._observe_report(host, finding)

    def _observe_report(self, host: FleetHost, finding: Finding) -> Observation:
        service = host.services.get(finding.service)
        observation = Observation(
            kind=KINDS_BY_FINDING.get(finding.kind, ProblemKind.DRIFT),
            need=Need.HOST if service is None else Need.SERVICE,
            group=self._groups.get(finding.service, finding.service),
            host=host.label,
            reason=service.reason if service else finding.text,
            next_step=finding.next_step,
        )
        if service is None:
            is_unneeded = finding.kind is Kind.NOTICE  # The host has no roles.
            kind = ProblemKind.NOTICE
            return replace(observation, kind=kind, need=None) if is_unneeded else observation
        if service.state is Convergence.STOPPED:
            is_outage = self._is_stopped_everywhere(finding.service)
            return replace(observation, kind=ProblemKind.STOPPED, is_outage=is_outage)
        if finding.kind in (Kind.FAILED, Kind.BLOCKED):
            return replace(observation, kind=ProblemKind.NOT_STARTED)
        return observation

    def _is_stopped_everywhere(self, name: str) -> bool:
        hosts = [host for host in self._hosts_by_name.values() if name in host.services]
        return all(host.services[name].state is Convergence.STOPPED for host in hosts)

    def _observe_checks(self) -> Iterator[Observation]:
        for member_id, report in self._evidence.reports.items():
            host = self._hosts.get(member_id)
            if host is None or not host.is_reachable:
                continue
            for finding in report.findings:
                kind = KINDS_BY_CHECK.get(finding.kind, ProblemKind.CHECK_FAILED)
                need = Need(finding.need) if finding.need in Need else Need.HOST
                if kind is ProblemKind.CHECK_FAILED:
                    kind = KINDS_BY_NEED.get(need, kind)
                yield Observation(
                    kind=kind,
                    need=None if kind is ProblemKind.NOTICE else need,
                    group=self._groups.get(finding.service, finding.service),
                    host=host.label,
                    topic=finding.topic,
                    reason=finding.text,
                    next_step=finding.next_step,
                    at=report.at,
                )

    # --- Incidents

    def _observe_incidents(self) -> Iterator[Observation]:
        backed_up = {self._groups.get(item.service) for item in self._evidence.data if item.problem}
        for symptom in self._evidence.symptoms:
            is_known_backup = symptom.kind is IncidentKind.BACKUP and symptom.group in backed_up
            # The list of hosts has the lost ones, and also those that were shut down.
            if symptom.kind is IncidentKind.HOST_LOST or is_known_backup:
                continue
            # The hosts are still trying to obtain it. A site without one fails its own check.
            is_new = self._evidence.now - symptom.failure.since < symptom.report_after_s
            if symptom.kind is IncidentKind.CERTIFICATE and is_new:
                continue
            if symptom.level is Level.FAILED:
                observation = self._observe_incident(symptom)
                is_declared = symptom.group in self._declared_groups
                yield observation if is_declared else replace(observation, need=None)

    def _observe_incident(self, symptom: Symptom) -> Observation:
        host = self._hosts_by_name.get(symptom.host)
        observation = Observation(
            kind=ProblemKind.INCIDENT,
            group=symptom.group,
            host=host.label if host is not None else symptom.host,
            reason=symptom.failure.reason,
            next_step=symptom.next_step,
            incident_key=symptom.key,
            incident_topic=symptom.topic,
            since=symptom.failure.since,
        )
        match symptom.kind:
            case IncidentKind.DISK_FULL:
                next_step = (
                    f"free some space on {observation.host}, and check it: {symptom.next_step}"
                )
                return replace(observation, kind=ProblemKind.DISK_FULL, next_step=next_step)
            case IncidentKind.OUT_OF_MEMORY if not symptom.group:
                return replace(observation, kind=ProblemKind.LOW_MEMORY)
            case IncidentKind.CRASH_LOOP | IncidentKind.UNHEALTHY | IncidentKind.GROUP_DOWN:
                return replace(observation, kind=ProblemKind(symptom.kind), need=Need.SERVICE)
            case IncidentKind.DEGRADED if symptom.topic in OUTAGE_TOPICS:
                return replace(observation, need=Need.SERVICE)
            case IncidentKind.DEGRADED if symptom.topic == PORT_TOPIC:
                return replace(observation, need=Need.PORTS)
            case IncidentKind.DEGRADED:
                return replace(observation, kind=ProblemKind.DEGRADED)
            case IncidentKind.JOB_FAILED:
                return self._observe_job(symptom, replace(observation, kind=ProblemKind.JOB_FAILED))
            case _:
                return replace(observation, reason=f"{symptom.kind}: {symptom.failure.reason}")

    def _observe_job(self, symptom: Symptom, observation: Observation) -> Observation:
        """Describe a failed run. One from before the service's last change proves nothing now."""
        name = symptom.group.partition(".")[0]
        job = f"the job {symptom.process or name}"
        option = f" --process {symptom.process}" if symptom.process else ""
        repeat = f"stead --on {symptom.host} svc run-once {name}{option}"
        if symptom.failure.since < self._evidence.changed_at.get(name, 0):
            reason = f"{job} failed before the last change: {symptom.failure.reason}"
            return replace(observation, reason=reason, next_step=repeat)
        steps = dict.fromkeys([symptom.next_step, repeat])
        return replace(
            observation,
            need=Need.PROCESSES,
            reason=f"{job} has failed: {symptom.failure.reason}",
            next_step="; once it is repaired: ".join(steps),
        )

    def _name_member(self, member_id: str) -> str:
        return self._hosts[member_id].label if member_id in self._hosts else member_id[:8]
