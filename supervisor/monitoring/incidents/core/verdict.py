"""Select the symptoms that affect a project, and order them so that the likely cause is first.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Final

from supervisor.model.messages.monitoring import Problem
from supervisor.model.projects.services import WEB_SERVER, list_project_groups
from supervisor.monitoring.incidents.core.incidents import IncidentKind, Symptom
from supervisor.monitoring.incidents.core.service_problems import CRASHES_TOPIC, RESPONSES_TOPIC

HOST_KINDS: Final = (IncidentKind.HOST_LOST, IncidentKind.DISK_FULL, IncidentKind.OUT_OF_MEMORY)
# The pairs of kind and topic that concern a service. A problem can cause those that follow it.
SERVICE_KINDS: Final = (
    (IncidentKind.GROUP_DOWN, ""),
    (IncidentKind.CRASH_LOOP, ""),
    (IncidentKind.DEGRADED, CRASHES_TOPIC),
    (IncidentKind.UNHEALTHY, ""),
    (IncidentKind.DEGRADED, RESPONSES_TOPIC),
    (IncidentKind.JOB_FAILED, ""),
)


def list_problems(
    symptoms: Iterable[Symptom], service: str, hostnames: Collection[str]
) -> list[Problem]:
    """Return the problems of the project that runs `service` on the given hosts."""
    application, *databases = list_project_groups(service)
    groups = [*databases, f"{WEB_SERVER}.default", application]  # Dependencies come first.
    problems = []
    for symptom in symptoms:
        if symptom.host and symptom.host not in hostnames:
            continue
        if not symptom.group and symptom.kind in HOST_KINDS:
            rank = HOST_KINDS.index(symptom.kind)
            text = _describe_host(symptom, groups)
        elif symptom.group in groups and (symptom.kind, symptom.topic) in SERVICE_KINDS:
            rank = len(HOST_KINDS) + groups.index(symptom.group) * len(SERVICE_KINDS)
            rank += SERVICE_KINDS.index((symptom.kind, symptom.topic))
            text = _describe_service(symptom)
        else:
            continue
        key = f"{symptom.key}/{symptom.process}"
        problems.append(Problem(rank=rank, key=key, text=text))
    return merge_problems(problems)


def merge_problems(problems: Iterable[Problem]) -> list[Problem]:
    """Sort problems, and list those that several hosts report only once."""
    unique = {problem.key: problem for problem in problems}
    return sorted(unique.values(), key=lambda problem: (problem.rank, problem.key))


def _describe_host(symptom: Symptom, groups: Collection[str]) -> str:
    if symptom.kind is not IncidentKind.HOST_LOST:
        return f"{symptom.kind} on {symptom.host}: {symptom.failure.reason}"
    down = [group.partition(".")[0] for group in symptom.down_groups if group in groups]
    consequence = f", and no other host runs {', '.join(down)}" if down else ""
    return f"{symptom.host} is unreachable{consequence}"


def _describe_service(symptom: Symptom) -> str:
    service = symptom.group.partition(".")[0]
    reason = symptom.failure.reason
    match symptom.kind:
        case IncidentKind.GROUP_DOWN:
            return f"{service} is down: {reason}"
        case IncidentKind.JOB_FAILED:
            return f"the job {symptom.process or service} failed on {symptom.host}: {reason}"
        case IncidentKind.DEGRADED:
            return f"{service} on {symptom.host}: {reason}"
        case _:
            return f"{service} on {symptom.host}: {symptom.kind}: {reason}"
