"""Restart a service that keeps failing its health check, once its group can spare it.

The decision is made in groups/unhealthy_restart.py.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from supervisor.base import clock
from supervisor.model.groups import unhealthy_restart
from supervisor.model.lifecycle.events import Event, ServiceEvent, ServiceHealth, ServiceState
from supervisor.service.part import ServicePart

if TYPE_CHECKING:
    from supervisor.service.instance import Service


class UnhealthyRestarter(ServicePart):
    """The component that restarts an unhealthy service when its group allows it."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._due_since: float | None = None
        self._wait_reason = ""  # The reason why a due restart has to wait.

    def request_restart(self, reason: str) -> None:
        """Restart the service if its group allows it. Each failed check repeats this request."""
        service, now = self._service, clock.now()
        if self._due_since is None:
            self._due_since = now
        members = service.host.census.members(service.spec.service_group)
        wait_reason = unhealthy_restart.decide(
            members, service.host.sys.member_id, overdue_s=now - self._due_since
        ).wait_reason
        if wait_reason and wait_reason != self._wait_reason:
            service.host.journal.write(
                "service", service.name, f"{reason}; restart postponed: {wait_reason}"
            )
        self._wait_reason = wait_reason
        if not wait_reason:
            service.post(
                ServiceEvent(event=Event.UNRESPONSIVE, reason=f"restarting after {reason}")
            )

    def after_event(self) -> None:
        """Drop the restart request once the service has recovered or been restarted."""
        if not self._service.machine.is_unresponsive:
            self._due_since = None
            self._wait_reason = ""

    @property
    def no_restart_reason(self) -> str:
        """The reason why an unhealthy service is not being restarted.

        This is empty if the service is healthy or is restarting.
        """
        machine = self._service.machine
        if machine.state is not ServiceState.READY or machine.health is not ServiceHealth.UNHEALTHY:
            return ""
        if self._wait_reason:
            return f"restart postponed: {self._wait_reason}"
        return unhealthy_restart.explain_no_restart(
            machine.plan.restart_after,
            was_healthy=machine.checks.has_passed,
            name=self._service.name,
        )
