"""Judge a service's condition for commands, metrics, incidents and pages.

A published member tells only how its process is doing. A status row, which comes from the service's
own host, adds its spec, quarantine and job runs.
"""

from __future__ import annotations

from enum import StrEnum
from typing import TYPE_CHECKING, Final

from steadlib.limits import CRASH_LOOP_FAILURES
from supervisor.model.lifecycle.events import ServiceHealth, ServiceState
from supervisor.model.messages.service_status import ServiceRow

if TYPE_CHECKING:  # The census is too slow to import for `stead svc status`.
    from supervisor.model.groups.census import GroupMember

# The outcomes of a job's last run that count as failures.
FAILED_JOB_OUTCOMES: Final = frozenset({"failed", "timed out", "not run", "unknown"})


class Level(StrEnum):
    """The result of a check, from worst to best. Only FAILED alerts or changes an exit code."""

    FAILED = "failed"
    AT_RISK = "at risk"  # The project serves, but without one of its protections.
    UNVERIFIED = "unverified"  # The check could not be made, or has too little evidence.
    PASSED = "passed"


class ServiceVerdict(StrEnum):
    UNREACHABLE = "unreachable"
    INVALID_SPEC = "invalid spec"
    CRASH_LOOPING = "crash-looping"
    BACKOFF = "backoff"
    UNHEALTHY = "unhealthy"
    QUARANTINED = "quarantined"
    JOB_FAILED = "last run failed"
    PENDING = "pending"  # The service is starting or stopping, or its health is not known yet.
    NOTICE = "notice"  # The service works, but something should be checked.
    HEALTHY = "healthy"
    STOPPED = "stopped"


PROCESS_FAILURES: Final = frozenset(
    {ServiceVerdict.CRASH_LOOPING, ServiceVerdict.BACKOFF, ServiceVerdict.UNHEALTHY}
)
VERDICTS_BY_STATE: Final[dict[str, ServiceVerdict]] = {
    ServiceState.CRASH_LOOPING: ServiceVerdict.CRASH_LOOPING,
    ServiceState.BACKOFF: ServiceVerdict.BACKOFF,
    ServiceState.DOWN: ServiceVerdict.STOPPED,
}


def judge_process(state: str, health: str | None, *, keeps_failing: bool = False) -> ServiceVerdict:
    """Judge a process. `keeps_failing` identifies a crash loop even during a restart."""
    if state == ServiceState.READY and health == ServiceHealth.UNHEALTHY:
        return ServiceVerdict.UNHEALTHY
    if keeps_failing:
        return ServiceVerdict.CRASH_LOOPING
    if state == ServiceState.READY and health == ServiceHealth.HEALTHY:
        return ServiceVerdict.HEALTHY
    return VERDICTS_BY_STATE.get(state, ServiceVerdict.PENDING)


def judge_member(member: GroupMember) -> ServiceVerdict:
    if not member.is_reachable:
        return ServiceVerdict.UNREACHABLE
    health = member.health or ServiceHealth.HEALTHY  # A fact may name none.
    return judge_process(member.state, health, keeps_failing=member.failing)


def judge_main_process(row: ServiceRow) -> ServiceVerdict:
    keeps_failing = row.state != ServiceState.READY and row.failures >= CRASH_LOOP_FAILURES
    return judge_process(row.state, row.health, keeps_failing=keeps_failing)


def judge_service(row: ServiceRow) -> ServiceVerdict:
    if row.spec_error:
        return ServiceVerdict.INVALID_SPEC
    if row.desired != "up":
        return ServiceVerdict.STOPPED
    verdict = judge_main_process(row)
    if verdict in PROCESS_FAILURES:
        return verdict
    finished_runs = [run for run in row.runs or () if run.ended]
    if any(run.interrupted or run.outcome in FAILED_JOB_OUTCOMES for run in finished_runs[-1:]):
        return ServiceVerdict.JOB_FAILED
    if row.quarantined:
        return ServiceVerdict.QUARANTINED
    # A job is pending only while it has an unmet requirement.
    is_pending = (
        row.state == ServiceState.WAITING if row.schedule else verdict is not ServiceVerdict.HEALTHY
    )
    if is_pending:
        return ServiceVerdict.PENDING
    return ServiceVerdict.NOTICE if list_notes(row) else ServiceVerdict.HEALTHY


def list_notes(row: ServiceRow) -> list[str]:
    """Return the notices that an operator should review even though the service works."""
    notes = (row.degraded, row.notice, row.data, row.held_back, row.available)
    return [note for note in notes if note]


def is_serving(row: ServiceRow) -> bool:
    return row.ready and judge_main_process(row) is not ServiceVerdict.UNHEALTHY


def is_service_healthy(row: ServiceRow) -> bool:
    """Return whether a row of `svc status` needs no attention."""
    if row.state in ("scheduled", "running"):  # These are the normal states of a job.
        return True
    return is_serving(row) and not row.degraded


def label_state(state: str, verdict: ServiceVerdict) -> str:
    """Return the word to display for a process, in which a failure takes precedence."""
    return str(verdict) if verdict in PROCESS_FAILURES else state
