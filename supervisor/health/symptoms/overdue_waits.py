"""Report every wait that lasts longer than WAIT_DEADLINE_S as a `degraded` incident.

Most waits are short, so a host publishes a wait only once it is overdue. To cover a new wait, add
it to `describe_service_wait` or `WaitWatch._list_waits`, and to "Waits" in
docs/reference/monitoring.md together with the command that ends it.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from msgspec import Struct

from supervisor.base import clock
from supervisor.health.symptoms.core.incidents import WAIT_DEADLINE_S
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.symptom import RING_GROUP, IncidentKind, Symptom
from supervisor.service.status import describe_status, redact_reason

if TYPE_CHECKING:
    from supervisor.model.cloud import InstanceLifecycle
    from supervisor.service.host_interfaces import HostPort
    from supervisor.service.instance import Service


class Wait(Struct, frozen=True, kw_only=True):
    """Something that this host is waiting for. `group` and `topic` identify it."""

    group: str
    topic: str
    reason: str
    next_step: str
    deadline_s: float = WAIT_DEADLINE_S


def describe_service_wait(service: Service) -> str:
    """Return what a service is waiting for, or "" if it is not waiting."""
    machine = service.machine
    if not service.spec.should_run or machine.outage is not None:
        return ""  # A failure is an incident of its own.
    if machine.state is ServiceState.WAITING:
        return service.preparation.blocked_reason or "its release is still being installed"
    if machine.state is ServiceState.INITIALIZING or service.preparation.is_fetching:
        return describe_status(service, brief=True)
    if service.job is not None:
        return service.job.last_error
    if machine.state is not ServiceState.READY:
        return ""  # Starting, draining and stopping have their own timeouts.
    return service.registration.wait_reason or service.configuration.degraded_reason


class WaitWatch:
    """The tracker of how long each of this host's waits has lasted."""

    def __init__(self, host: HostPort, lifecycle: InstanceLifecycle) -> None:
        self._host, self._lifecycle = host, lifecycle
        self._began_at: dict[tuple[str, str], float] = {}  # By group and topic.

    def list_overdue(self) -> list[Symptom]:
        """Return a symptom for each overdue wait. Call this method periodically."""
        now = clock.now()
        waits = {(wait.group, wait.topic): wait for wait in self._list_waits()}
        self._began_at = {key: self._began_at.get(key, now) for key in waits}
        return [
            Symptom(
                kind=IncidentKind.DEGRADED,
                group=wait.group,
                host=self._host.sys.hostname,
                topic=wait.topic,
                failure=ServiceFailure(reason=wait.reason, since=round(clock.wall() - waited_s)),
                next_step=wait.next_step,
            )
            for key, wait in waits.items()
            if (waited_s := now - self._began_at[key]) >= wait.deadline_s
        ]

    def _list_waits(self) -> Iterator[Wait]:
        command = f"stead --on {self._host.sys.hostname}"
        for name, service in self._host.services.items():
            if reason := describe_service_wait(service):
                yield Wait(
                    group=str(service.spec.service_group),
                    topic=name,
                    reason=redact_reason(service, reason),
                    next_step=f"{command} why {name}",
                )
        if reason := self._lifecycle.wait_reason:
            yield Wait(
                group=RING_GROUP, topic="launch", reason=reason, next_step=f"{command} svc status"
            )
        problem = self._lifecycle.departure_problem
        if reason := problem or self._lifecycle.departure_wait_reason:
            yield Wait(
                group=RING_GROUP,
                topic="departure",
                reason=reason,
                next_step="stead events",
                deadline_s=0.0 if problem else WAIT_DEADLINE_S,
            )
