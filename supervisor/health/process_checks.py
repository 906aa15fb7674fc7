"""Check the workers, jobs and hooks of a service whose main process serves.

Each problem is a *finding*. A *row* is the service's entry in `stead svc status`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from supervisor.base import clock
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.health.symptoms.core.crash_and_error_rules import describe_crashes
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.verdict import PROCESS_FAILURES, is_serving, judge_main_process, label_state
from supervisor.service.instance import Service
from supervisor.service.status import build_service_row, redact_reason

# A worker in one of these states is being replaced, unless it has failed before.
PASSING_STATES: Final = (ServiceState.STARTING, ServiceState.DRAINING, ServiceState.STOPPING)
# A process that keeps crashing also runs at times. It has recovered after this long without a
# crash, which is less than `stead apply` waits.
QUIET_S: Final = 20.0


def build_row(service: Service) -> ServiceRow:
    """Return a service's status. Its times are left on the monotonic clock."""
    return build_service_row(service, to_wall_time=float)


def is_up(service: Service | None) -> bool:
    """Return whether a service serves, or is a job, which runs only at times."""
    if service is None:
        return False
    if service.spec.is_job:
        return True
    member = service.published.last_member
    return member is not None and member.serving


def report(kind: Kind, text: str, service: Service) -> Finding:
    """Return a finding whose next step explains the service. The asking host adds the host."""
    next_step = f"stead --on {service.host.sys.hostname} why {service.name}"
    return Finding(kind, redact_reason(service, text), "", next_step)


def check_processes(service: Service, changed_at: float) -> Iterator[Finding]:
    """Check a service. Crashes count only after its last change, which may have repaired it."""
    row = build_row(service)
    for part in map(row.for_process, row.processes or ()):
        if not part.schedule and not is_serving(part):
            verdict = judge_main_process(part)
            is_passing = part.state in PASSING_STATES and verdict not in PROCESS_FAILURES
            text = (
                f"its process {part.service} is {label_state(part.state, verdict)}: {part.summary}"
            )
            yield report(Kind.PENDING if is_passing else Kind.FAILED, text, service)
    entries, group = service.host.local_timeline.entries, str(service.spec.service_group)
    if crashes := describe_crashes(entries, group, changed_at, clock.wall(), quiet_s=QUIET_S):
        yield report(Kind.FAILED, f"it has {crashes}", service)
    if row.degraded:
        yield report(Kind.FAILED, row.degraded, service)
    if row.data:  # Only data outside of its volumes is still in danger.
        yield report(
            Kind.FAILED if service.data_notices.unsaved else Kind.NOTICE, row.data, service
        )
