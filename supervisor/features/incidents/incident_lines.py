"""Summarize the current incidents in one row per group.

An incident is an ongoing problem, such as an unhealthy service. The rows are built from the same
`Symptom` objects as notifications.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Final
from urllib.parse import quote

from msgspec import Struct
from msgspec.structs import replace

from supervisor.gossip.membership.members import RingMember
from supervisor.health.symptoms.core.incidents import detect_symptoms
from supervisor.model.groups.census import Census, ServiceFailure
from supervisor.model.groups.jobs import JobReport
from supervisor.model.symptom import IncidentKind, Symptom

LABELS: Final = {  # Ordered from most to least severe.
    IncidentKind.GROUP_DOWN: "no member is serving",
    IncidentKind.CRASH_LOOP: "crash-looping",
    IncidentKind.UNHEALTHY: "unhealthy",
    IncidentKind.JOB_FAILED: "job failed",
    IncidentKind.OUT_OF_MEMORY: "out of memory",
    IncidentKind.DISK_FULL: "disk full",
    IncidentKind.CLOCK: "clock changed",
    IncidentKind.DEGRADED: "degraded",
    IncidentKind.CERTIFICATE: "certificate problem",
    IncidentKind.BACKUP: "backup problem",
}


class IncidentLine(Struct, frozen=True, kw_only=True):
    """A row that summarizes the incidents of one group.

    `group` is empty for host-level problems. `hosts` lists every host that has a symptom. `failure`
    comes from the earliest of the most severe symptoms, and has no start time if all hosts are
    lost.
    """

    group: str
    label: str  # The label from LABELS.
    hosts: Sequence[str]
    failure: ServiceFailure
    page_path: str  # The path of the page with the details.
    next_step: str  # The suggested next step.
    out_of_memory: bool


def build_incident_lines(
    census: Census,
    jobs: Iterable[tuple[RingMember, JobReport]],
    rollouts: Mapping[str, str],
    now: float,
    host_symptoms: Iterable[Symptom] = (),
) -> list[IncidentLine]:
    """Return the incident rows, most severe first.

    `rollouts` maps each group to the state of its latest rollout. `host_symptoms` holds the
    symptoms that hosts report about themselves.
    """
    failed_jobs = [(member, job) for member, job in jobs if job.failure is not None]
    job_pages = {
        str(job.group): f"/hosts/{member.id.hex()}/services/{quote(job.group.service)}"
        for member, job in failed_jobs
    }
    symptoms, _ = detect_symptoms(
        census, [(member.announcement.name, job) for member, job in failed_jobs], rollouts, now
    )
    severity_order = list(LABELS)
    by_group: dict[str, list[Symptom]] = {}
    for symptom in sorted(
        [*symptoms, *host_symptoms],
        key=lambda symptom: (severity_order.index(symptom.kind), symptom.failure.since),
    ):
        # Host-level symptoms have no group, and get one row per kind.
        by_group.setdefault(symptom.group or symptom.kind, []).append(symptom)
    lines: list[IncidentLine] = []
    for group, group_symptoms in by_group.items():
        worst = group_symptoms[0]
        # Only the symptom of a group that is entirely unreachable has neither a host nor a topic.
        are_all_hosts_lost = not (census.reachable_members(group) or worst.host or worst.topic)
        lines.append(
            IncidentLine(
                group=worst.group,
                label=LABELS[worst.kind],
                hosts=sorted({symptom.host for symptom in group_symptoms if symptom.host}),
                failure=replace(worst.failure, since=0) if are_all_hosts_lost else worst.failure,
                page_path=job_pages[group]
                if worst.kind is IncidentKind.JOB_FAILED
                else worst.page_path,
                next_step=worst.next_step,
                out_of_memory=any(
                    symptom.kind is IncidentKind.OUT_OF_MEMORY for symptom in group_symptoms
                ),
            )
        )
    return lines
