"""Track the failures of services, service groups, jobs and hosts as incidents.

A `Symptom` is a problem observed in one check. An `Incident` follows that symptom over time.

- An incident is reported only after it has lasted for `report_after_s`, so that a service that
  recovers by itself does not page anyone.
- A deliberate change is not an incident, because hosts report no problem for it. A group that goes
  down during a rollout has one minute to roll back.
- An incident ends when the service has been serving again for a while or is no longer supposed to
  run. A service that is still starting has not recovered.
- If a group with several members is down, the members are not reported individually.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.limits import BACKOFF_COOLDOWN_S
from steadlib.listing import summarize_names
from supervisor.gossip.messages import MemberHealth
from supervisor.health.summaries.groups_overview import STOPPED_ROLLOUTS, UNFINISHED_ROLLOUTS
from supervisor.model.groups.census import Census, GroupMember, ServiceFailure
from supervisor.model.groups.jobs import JobReport
from supervisor.model.lifecycle.job_runs import INTERRUPTED
from supervisor.model.symptom import IncidentKind, Symptom, build_incident_key
from supervisor.model.verdict import PROCESS_FAILURES, Level, ServiceVerdict, judge_member

UNHEALTHY_DELAY_S: Final = 30.0
GROUP_DOWN_DELAY_S: Final = 5.0  # Longer than a crashed service needs to restart.
DOWN_IN_ROLLOUT_S: Final = 60.0
HOST_PROBLEM_DELAY_S: Final = 20.0  # Longer than the interval between a host's checks of itself.
# How long a wait for another party may last before it is reported. This allows for slow starts.
WAIT_DEADLINE_S: Final = 600.0
RECOVERY_S: Final = 120.0  # How long a symptom may outlast its cause.
RECENT_S: Final = 86_400.0  # A change within this period is considered a possible cause.
MAX_REASONS_LISTED: Final = 3  # The maximum number of distinct failure reasons listed for a group.


# How long each kind of incident must be free of symptoms before it is resolved.
RESOLVE_AFTER_S: Final = {
    IncidentKind.JOB_FAILED: 0.0,
    IncidentKind.HOST_LOST: 0.0,
    # These allow for a supervisor restart.
    IncidentKind.DISK_FULL: 30.0,
    IncidentKind.OUT_OF_MEMORY: 30.0,
    IncidentKind.CLOCK: 30.0,
    IncidentKind.CERTIFICATE: 60.0,
    IncidentKind.BACKUP: 60.0,
    IncidentKind.DEGRADED: 60.0,
    IncidentKind.UNHEALTHY: 30.0,
    IncidentKind.GROUP_DOWN: 30.0,
    IncidentKind.CRASH_LOOP: BACKOFF_COOLDOWN_S,  # The service runs briefly between two crashes.
}


class Incident(Struct, frozen=True, kw_only=True):
    """A failure that is tracked from its first symptom until it is resolved.

    `first_seen_at` and `last_seen_at` are Unix times. `is_reported` is true once the incident has
    lasted long enough to be reported.
    """

    symptom: Symptom
    first_seen_at: float
    last_seen_at: float
    is_reported: bool
    is_active: bool = True  # Whether the symptom is currently present.
    explained_at: float = 0.0  # The last time at which the symptom had a cause.


def update_incidents(
    before: Mapping[str, Incident] | None,
    symptoms: Iterable[Symptom],
    unrecovered_keys: Collection[str],
    now: float,
) -> dict[str, Incident]:
    """Return the current incidents, given the previous ones and the latest symptoms.

    `unrecovered_keys` contains the keys of incidents that show no symptom but have not recovered
    either.

    `before` is None if this host has just started monitoring. Incidents that are already old enough
    are then assumed to have been reported by another host or by the previous supervisor.
    """
    incidents = {}
    for symptom in (item for item in symptoms if item.level is Level.FAILED):
        previous = (before or {}).get(symptom.key)
        if previous is not None:
            first_seen = previous.first_seen_at
        elif before is None:
            first_seen = float(symptom.failure.since)
        else:
            first_seen = now
        was_reported = previous is not None and previous.is_reported
        tracked_symptom = symptom
        if previous is not None and was_reported:
            # The cause is the present one, but the incident keeps its start and its alert.
            failure = replace(
                previous.symptom.failure,
                reason=symptom.failure.reason,
                out_of_memory=symptom.failure.out_of_memory,
            )
            tracked_symptom = replace(
                symptom, failure=failure, alert_topic=previous.symptom.alert_topic
            )
        explained_at = now if symptom.cause_key else 0.0
        if previous and not symptom.cause_key and abs(now - previous.explained_at) < RECOVERY_S:
            explained_at = previous.explained_at
            tracked_symptom = replace(tracked_symptom, cause_key=previous.symptom.cause_key)
        incidents[symptom.key] = Incident(
            explained_at=explained_at,
            symptom=tracked_symptom,
            first_seen_at=first_seen,
            last_seen_at=now,
            is_reported=was_reported or now - first_seen >= symptom.report_after_s,
        )
    # A reported incident outlives its symptom until it has recovered for long enough.
    for key, incident in (before or {}).items():
        if key not in incidents and incident.is_reported:
            if key in unrecovered_keys:
                incidents[key] = replace(incident, last_seen_at=now, is_active=False)
            elif now - incident.last_seen_at < RESOLVE_AFTER_S[incident.symptom.kind]:
                incidents[key] = replace(incident, is_active=False)
    return incidents


def detect_symptoms(
    census: Census,
    jobs: Iterable[tuple[str, JobReport]],
    rollout_statuses: Mapping[str, str],
    now: float,
) -> tuple[list[Symptom], set[str]]:
    """Return the current symptoms and the keys of incidents that have not recovered yet.

    `census` lists the members of all service groups. `jobs` contains (host name, report) pairs.
    `rollout_statuses` maps each group to the status of its latest rollout.
    """
    symptoms = [build_job_symptom(host, job) for host, job in jobs if job.failure is not None]
    unrecovered_keys: set[str] = set()
    for group, all_members in census.groups.items():
        if all(
            member.serving and member.failure is None and member.host_health is MemberHealth.ALIVE
            for member in all_members
        ):
            continue  # The whole group is healthy.
        members = [
            member for member in all_members if member.host_health is not MemberHealth.DEPARTED
        ]
        is_down = not any(member.serving and member.is_reachable for member in members)
        all_broken = is_down and bool(members) and all(map(is_broken, members))
        # One member that is starting does not end the outage of a group whose others are broken.
        if is_down and 2 * sum(map(is_broken, members)) > len(members):
            symptoms.append(
                build_group_down_symptom(group, members, rollout_statuses.get(group, ""), now)
            )
        elif is_down and members:  # A member is starting or being changed, but none serves yet.
            unrecovered_keys.add(build_incident_key(IncidentKind.GROUP_DOWN, group))
        is_reported_as_group = all_broken and len(members) > 1
        for member in members:
            # `failing` marks a crash loop, which is a separate kind of incident.
            is_unhealthy_member = member.is_reachable and is_broken(member) and not member.failing
            if judge_member(member) is ServiceVerdict.CRASH_LOOPING:  # This includes its retries.
                symptoms.append(build_member_symptom(IncidentKind.CRASH_LOOP, member))
            elif is_unhealthy_member and not is_reported_as_group:
                symptoms.append(
                    build_member_symptom(
                        IncidentKind.UNHEALTHY, member, report_after_s=UNHEALTHY_DELAY_S
                    )
                )
            if not (member.serving and member.is_reachable):
                unrecovered_keys.add(
                    build_incident_key(IncidentKind.UNHEALTHY, group, member.sys.hostname)
                )
    return symptoms, unrecovered_keys


def is_unhealthy(member: GroupMember) -> bool:
    return judge_member(member) is ServiceVerdict.UNHEALTHY


def is_broken(member: GroupMember) -> bool:
    """Return whether a member is failing, as opposed to being changed by a user or rollout."""
    return (
        not member.is_reachable
        or member.failure is not None
        or judge_member(member) in PROCESS_FAILURES
    )


def build_member_symptom(
    kind: IncidentKind, member: GroupMember, *, report_after_s: float = 0.0
) -> Symptom:
    """Build the symptom for a failing group member.

    If the member has published no reason, one is derived from its state.
    """
    reason = (
        "the health check is failing" if is_unhealthy(member) else f"the service is {member.state}"
    )
    host = member.sys.hostname
    failure = member.failure or ServiceFailure(reason=reason, since=member.state_changed_at)
    command = f"stead --on {host} why {member.group.service}"
    return Symptom(
        kind=kind,
        group=str(member.group),
        host=host,
        failure=failure,
        next_step=command,
        report_after_s=report_after_s,
    )


def build_job_symptom(host: str, job: JobReport) -> Symptom:
    assert job.failure is not None
    action = "run-once" if job.last_result == INTERRUPTED else "logs"
    command = f"stead --on {host} svc {action} {job.group.service}"
    if job.process:
        command += f" --process {job.process}"
    return Symptom(
        kind=IncidentKind.JOB_FAILED,
        group=str(job.group),
        host=host,
        process=job.process,
        failure=job.failure,
        next_step=command,
    )


def build_host_symptom(
    kind: IncidentKind, group: str, host: str, failure: ServiceFailure
) -> Symptom:
    """Build the symptom for a problem that a host reports about itself."""
    if group:
        service_name = group.partition(".")[0]
        command = f"stead --on {host} why {service_name}"
    elif kind is IncidentKind.OUT_OF_MEMORY:
        command = f"on {host}: ps -eo rss,user,args --sort=-rss | head"
    else:
        command = f"stead --on {host} doctor"
    return Symptom(
        kind=kind,
        group=group,
        host=host,
        failure=failure,
        next_step=command,
        report_after_s=0.0 if group else HOST_PROBLEM_DELAY_S,
    )


def build_halted_rollout_symptom(group: str, reason: str, *, since: int) -> Symptom:
    """Build the symptom for a halted rollout, which has already been announced as an event."""
    return Symptom(
        kind=IncidentKind.DEGRADED,
        group=group,
        topic="rollout",
        failure=ServiceFailure(reason=f"the rollout is halted: {reason}", since=since),
        next_step=f"stead rollout status {group}",
        report_after_s=WAIT_DEADLINE_S,
    )


def find_groups_of_lost_hosts(
    census: Census, rollout_statuses: Mapping[str, str]
) -> tuple[dict[str, list[str]], dict[str, list[str]]]:
    """Return two mappings from the member ID of each lost host to the groups it affects.

    The first lists the groups without any reachable member. The second lists the other groups that
    have a rollout in progress.
    """
    down: dict[str, list[str]] = {}
    waiting: dict[str, list[str]] = {}
    for group, members in census.groups.items():
        is_down = not any(member.is_reachable for member in members)
        if is_down or rollout_statuses.get(group) in UNFINISHED_ROLLOUTS:
            groups_by_host = down if is_down else waiting
            for member in members:
                if not member.is_reachable:
                    groups_by_host.setdefault(member.sys.member_id, []).append(group)
    return down, waiting


def build_lost_host_symptom(
    host: str,
    member: str = "",
    *,
    since: int,
    down: Sequence[str],
    waiting: Sequence[str],
    isolation_warning: str = "",
) -> Symptom:
    """Build the symptom for an unreachable host.

    `down` and `waiting` list the affected groups (see `find_groups_of_lost_hosts`).
    `isolation_warning` describes how few hosts are still reachable. It is set if those hosts may be
    the ones that are cut off.
    """
    if isolation_warning:
        reason = f"{isolation_warning}: the other hosts are down, or the network is partitioned"
    elif waiting:
        reason = f"this may block the rollout of {', '.join(waiting)}"
    else:
        reason = "not responding to any other host"
    command = f"stead rollout status {waiting[0]}" if waiting else "stead ring members"
    failure = ServiceFailure(reason=reason, since=since)
    return Symptom(
        kind=IncidentKind.HOST_LOST,
        group="",
        host=host,
        member_id_prefix=member,
        failure=failure,
        next_step=command,
        down_groups=tuple(down),
        may_be_partitioned=bool(isolation_warning),
    )


def build_group_down_symptom(
    group: str, members: Sequence[GroupMember], rollout_status: str, now: float
) -> Symptom:
    """Build the symptom for a service group in which no member is serving.

    `rollout_status` is the status of the group's latest rollout, or "" if it has had none.
    """
    failures = [
        member.failure for member in members if member.is_reachable and member.failure is not None
    ]
    reason = describe_member_failures(members)
    # Each failure names the last release or configuration change that preceded it.
    last_change = max(failures, key=lambda failure: failure.changed_at, default=None)
    reachable_member = next((member for member in members if member.is_reachable), None)
    is_rolling_out = rollout_status in UNFINISHED_ROLLOUTS
    blames_update = (
        rollout_status == "done"
        and last_change is not None
        and bool(last_change.last_change)
        and now - last_change.changed_at < RECENT_S
    )
    if is_rolling_out:
        command = f"stead rollout status {group}"
    elif blames_update:
        command = f"stead rollout rollback {group}"
    elif reachable_member is not None:
        command = f"stead --on {reachable_member.sys.hostname} why {reachable_member.group.service}"
    else:
        command = "stead ring members"
    may_roll_back = is_rolling_out and rollout_status not in STOPPED_ROLLOUTS
    return Symptom(
        kind=IncidentKind.GROUP_DOWN,
        group=group,
        failure=ServiceFailure(
            reason=reason,
            since=max((failure.since for failure in failures), default=round(now)),
            last_change=last_change.last_change if last_change is not None else "",
            changed_at=last_change.changed_at if last_change is not None else 0,
            out_of_memory=any(failure.out_of_memory for failure in failures),
        ),
        next_step=command,
        blames_update=blames_update,
        report_after_s=DOWN_IN_ROLLOUT_S if may_roll_back else GROUP_DOWN_DELAY_S,
    )


def describe_member_failures(members: Sequence[GroupMember]) -> str:
    """List the members' distinct failure reasons with their hosts, unreachable hosts last."""
    hosts_by_reason: dict[str, list[str]] = {}  # The empty reason means unreachable.
    for member in sorted(
        members, key=lambda member: (not member.is_reachable, member.sys.hostname)
    ):
        if not member.is_reachable:
            reason = ""
        elif member.failure:
            reason = member.failure.reason
        else:
            reason = "the service is failing"
        hosts_by_reason.setdefault(reason, []).append(member.sys.hostname)
    reasons = []
    for reason, names in hosts_by_reason.items():
        if reason:
            reasons.append(f"{summarize_names(names)}: {reason}")
        else:
            verb = "are" if len(names) > 1 else "is"
            reasons.append(f"{summarize_names(names)} {verb} unreachable")
    return summarize_names(reasons, limit=MAX_REASONS_LISTED, are_clauses=True)
