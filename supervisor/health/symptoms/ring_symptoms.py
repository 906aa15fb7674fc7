"""Collect the symptoms of all incidents from this host's copy of the ring state.

A symptom is a currently observed failure (see core/incidents.py). Hosts publish their own problems
as replicated records. The results are used by notifications, commands and web pages.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING

from msgspec.structs import replace

from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.status import (
    RolloutSituation,
    assess_rollout,
    summarize_traffic,
)
from supervisor.cluster.rollout.observed import ObservedRollouts
from supervisor.gossip.messages import MemberHealth
from supervisor.health.symptoms.core import disk_memory_clock_rules, symptom_encoding
from supervisor.health.symptoms.core.crash_and_error_rules import (
    RELEASE_TOPIC,
    RESPONSES_TOPIC,
    TRAFFIC_TOPIC,
)
from supervisor.health.symptoms.core.incidents import (
    build_halted_rollout_symptom,
    build_host_symptom,
    build_lost_host_symptom,
    detect_symptoms,
    find_groups_of_lost_hosts,
)
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.groups.fact_view import read_host_fact
from supervisor.model.groups.jobs import all_jobs
from supervisor.model.messages.deploy import RolloutState
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.symptom import IncidentKind, Symptom
from supervisor.model.verdict import Level
from supervisor.ring.reach import describe_low_reachability

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort


def get_rollout_statuses(observed: ObservedRollouts) -> dict[str, RolloutSituation]:
    """Return the status of each service group's latest rollout."""
    statuses = {}
    for name in observed.list_groups():
        if (rollout := observed.get_rollout(ServiceGroup.parse(name))) is not None:
            view = observed.view(rollout.group)
            stalled_s = observed.seconds_since_progress(rollout, view) if rollout.open else 0.0
            statuses[name] = assess_rollout(rollout, view, stalled_s)
    return statuses


def collect_all_symptoms(
    host: HostPort, observed: ObservedRollouts, rollout_statuses: Mapping[str, str]
) -> tuple[list[Symptom], set[str]]:
    """Return all current symptoms, and the keys of the incidents that have not recovered yet."""
    jobs = (
        (member.announcement.name, job) for member, job in all_jobs(host.records, host.ring.members)
    )
    symptoms, unrecovered_keys = detect_symptoms(host.census, jobs, rollout_statuses, clock.wall())
    symptoms += iter_host_symptoms(host)
    symptoms += iter_lost_host_symptoms(host, rollout_statuses)
    symptoms += iter_halted_rollout_symptoms(observed, rollout_statuses)
    return add_update_symptoms(symptoms, observed, rollout_statuses), unrecovered_keys


def iter_halted_rollout_symptoms(
    observed: ObservedRollouts, rollout_statuses: Mapping[str, str]
) -> Iterator[Symptom]:
    for name, state in rollout_statuses.items():
        if state == RolloutState.HALTED and (
            rollout := observed.get_rollout(ServiceGroup.parse(name))
        ):
            view = observed.view(rollout.group)
            stalled_s = observed.seconds_since_progress(rollout, view)
            reason = assess_rollout(rollout, view, stalled_s).reason
            yield build_halted_rollout_symptom(name, reason, since=round(clock.wall() - stalled_s))


def iter_host_symptoms(host: HostPort) -> Iterator[Symptom]:
    """Yield the failures that reachable hosts have published, starting with resource problems."""
    for member in host.ring.members:
        record = read_host_fact(host.records, member.id, disk_memory_clock_rules.FACT_NAME)
        if record is not None and record.body is not None and member.health <= MemberHealth.SUSPECT:
            problems = disk_memory_clock_rules.decode_problems(record.body).items()
            yield from (
                build_host_symptom(kind, group, member.announcement.name, clamp_start_time(failure))
                for (kind, group), failure in problems
            )
    yield from (item for item in read_published_symptoms(host) if item.level is Level.FAILED)


def read_published_symptoms(host: HostPort) -> Iterator[Symptom]:
    """Yield each symptom in the hosts' `findings` records once, even if several report it."""
    symptoms: dict[str, Symptom] = {}
    for author in sorted(host.records.find_members_with_fact(symptom_encoding.FACT_NAME)):
        member = host.ring.members.get(author)
        record = read_host_fact(host.records, author, symptom_encoding.FACT_NAME)
        if member is None or member.health > MemberHealth.SUSPECT:
            continue
        if record is not None and record.body is not None:
            for symptom in symptom_encoding.decode_symptoms(record.body, member.announcement.name):
                symptoms[symptom.key] = symptom
    return (
        replace(symptom, failure=clamp_start_time(symptom.failure)) for symptom in symptoms.values()
    )


def clamp_start_time(failure: ServiceFailure) -> ServiceFailure:
    """Clamp a problem's start time to now, because the reporting host's clock may be wrong."""
    return replace(failure, since=min(failure.since, round(clock.wall())))


def find_blocked_rollouts(host: HostPort, observed: ObservedRollouts, member_id: str) -> list[str]:
    """Return the groups whose rollouts may be waiting for the given lost host."""
    rollout_statuses = {
        name: status.state for name, status in get_rollout_statuses(observed).items()
    }
    _, waiting = find_groups_of_lost_hosts(host.census, rollout_statuses)
    return waiting.get(member_id, [])


def describe_isolation(host: HostPort) -> str:
    """Return a warning if this host reaches fewer than half of all hosts, or "" otherwise."""
    warning = describe_low_reachability(
        Counter(member.health.name.lower() for member in host.ring.members)
    )
    return f"{host.sys.hostname} {warning}" if warning else ""


def iter_lost_host_symptoms(
    host: HostPort, rollout_statuses: Mapping[str, str]
) -> Iterator[Symptom]:
    lost = [peer for peer in host.ring.members if peer.health is MemberHealth.DEAD]
    if not lost:
        return
    down, waiting = find_groups_of_lost_hosts(host.census, rollout_statuses)
    isolation_warning = describe_isolation(host)
    for member in lost:
        member_id = member.id.hex()
        since = round(
            clock.wall() - clock.now() + member.health_changed_at
        )  # Convert to a Unix time.
        yield build_lost_host_symptom(
            member.announcement.name,
            member_id[:8],
            since=since,
            down=down.get(member_id, ()),
            waiting=waiting.get(member_id, ()),
            isolation_warning=isolation_warning,
        )


def list_symptoms(host: Host) -> list[Symptom]:
    rollout_states = {
        name: situation.state for name, situation in get_rollout_statuses(host.rollouts).items()
    }
    symptoms, _ = collect_all_symptoms(host, host.rollouts, rollout_states)
    return symptoms


def add_update_symptoms(
    symptoms: Iterable[Symptom], observed: ObservedRollouts, rollout_statuses: Mapping[str, str]
) -> list[Symptom]:
    """Add the symptoms of updates, and remove the reports of errors that they explain."""
    added = []
    for group, state in rollout_statuses.items():
        if state in (RolloutState.DONE, RolloutState.HALTED, RolloutState.PAUSED):
            rollout = observed.get_rollout(ServiceGroup.parse(group))
            if rollout is not None and (symptom := _build_update_symptom(rollout, observed)):
                added.append(symptom)
    explained = {
        (symptom.group, RESPONSES_TOPIC) for symptom in added if symptom.topic == RELEASE_TOPIC
    }
    return [
        symptom for symptom in symptoms if (symptom.group, symptom.topic) not in explained
    ] + added


def _build_update_symptom(rollout: Rollout, observed: ObservedRollouts) -> Symptom | None:
    traffic = summarize_traffic(rollout, observed.view(rollout.group))
    if traffic is None or traffic.level == Level.PASSED:
        return None
    has_failed = traffic.level == Level.FAILED
    next_step = "use the site, or wait for visitors; Stead keeps watching the responses"
    if has_failed:
        next_step = f"stead rollout rollback {rollout.group}"
    elif traffic.errors:
        next_step = f"look for the errors in the log: stead svc logs {rollout.group.service}"
    return Symptom(
        kind=IncidentKind.DEGRADED,
        group=str(rollout.group),
        topic=RELEASE_TOPIC if has_failed else TRAFFIC_TOPIC,
        level=Level(traffic.level),
        failure=ServiceFailure(
            reason=traffic.describe(f"the update to {rollout.target}"),
            since=round(rollout.ended_at or rollout.proposed_at),
        ),
        next_step=next_step,
        blames_update=has_failed,
    )
