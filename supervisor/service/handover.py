"""Hand a group's leadership to another member before planned work stops the leader's process.

The leader releases its lease, and keeps running until another member leads and its own files show
that. If those files require a restart, the process stops at once instead, because it still acts as
the leader. A failed election delays the work by at most one lease duration.
"""

from __future__ import annotations

import asyncio
from math import inf
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from supervisor.base import clock
from supervisor.model.lifecycle.events import Event, ServiceEvent
from supervisor.model.spec.spec import Topology

if TYPE_CHECKING:
    from supervisor.service.instance import Service

POLL_S: Final = 0.1


class Handover:
    """The handover of one service's lease, and the stop or restart that waits for it."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._deadline = -inf
        self._postponed: ServiceEvent | None = None
        self.is_giving_up = False  # Whether the service is about to leave this host for good.

    def set_giving_up(self, *, is_giving_up: bool) -> None:
        self.is_giving_up = is_giving_up

    @property
    def is_leader(self) -> bool:
        """Whether this is the main process of a service that leads its group."""
        service, spec = self._service, self._service.spec
        return (
            spec.topology is Topology.LEADER
            and service.name == spec.name
            and bool(service.host.leases.token(spec.service_group))
        )

    @property
    def has_postponed_event(self) -> bool:
        return self._postponed is not None

    def begin(self, reason: str) -> bool:
        """Release the lease if another member can lead now, and return whether it was released."""
        service = self._service
        if not self.is_leader:
            return False
        deadline = service.host.leases.step_down(service.spec.service_group, reason)
        self._deadline = -inf if deadline is None else deadline
        return deadline is not None

    @property
    def is_in_progress(self) -> bool:
        service, group = self._service, self._service.spec.service_group
        if clock.now() >= self._deadline or not service.serving:
            return False
        if service.host.leases.leader(group) is not None:
            return not service.is_up_to_date
        members = service.host.census.serving_members(group)
        return any(member.sys.member_id != service.host.sys.member_id for member in members)

    def screen(self, event: ServiceEvent) -> ServiceEvent | None:
        """Return the event to handle now, or None if this one must wait for a handover."""
        service, postponed = self._service, self._postponed
        is_stop_postponed = postponed is not None and postponed.event is Event.WANTED_DOWN
        if event.event is Event.WANTED_UP and is_stop_postponed:
            self._postponed = None
        if event.event not in (Event.WANTED_DOWN, Event.RESTART):
            return event
        if postponed is not None:
            self._postponed = None
            return replace(postponed, is_fencing=event.is_fencing) if is_stop_postponed else event
        is_planned = event.event is Event.WANTED_DOWN or event.hands_over
        if not (is_planned and service.serving and self.begin(event.reason)):
            return event
        self._postponed = event
        _ = service.error_boundary.spawn(self._poll, "handing over the leadership")
        return None

    def take_due_event(self) -> ServiceEvent | None:
        """Return the postponed event once the handover has ended."""
        if self._postponed is None or self.is_in_progress:
            return None
        event, self._postponed = self._postponed, None
        return replace(event, hands_over=False)

    async def _poll(self) -> None:
        while self._postponed is not None:
            await asyncio.sleep(POLL_S)
            if not self.is_in_progress:
                self._service.queue_rerender()
