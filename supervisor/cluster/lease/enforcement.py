"""Tell the holder process by when each leader's processes must have stopped.

While this host has a lease, the service's *deadline* follows the renewals. It precedes the earliest
time at which another member can be elected. After the lease has ended, the last deadline stays
until the service is *demoted*: it has stopped, or runs with files that no longer make it the
leader. A leader that has given up its lease as unhealthy may never react, so it gets less time.

The holder kills the service when the deadline passes, whatever has become of the supervisor.
"""

from __future__ import annotations

from collections.abc import Mapping
from math import inf
from typing import TYPE_CHECKING, Final

from supervisor.base import clock
from supervisor.cluster.lease.core.lease import Phase
from supervisor.cluster.lease.local_elector import LocalElector
from supervisor.model.lifecycle.drain import FENCING_DRAIN_S
from supervisor.model.lifecycle.events import UP_STATES, ServiceState
from supervisor.model.spec.spec import ServiceGroup, Topology

if TYPE_CHECKING:
    from supervisor.holder.client.connection import HolderClient
    from supervisor.service.host import HostResources
    from supervisor.service.instance import Service

RUNNING_STATES: Final = UP_STATES | {ServiceState.SPAWNING, ServiceState.DRAINING}
FAILED_DEMOTION_S: Final = FENCING_DRAIN_S + 3.0


class Enforcement:
    """`is_demoting` is true while a deadline is waiting for the demotion of a service."""

    def __init__(self, host: HostResources, electors: Mapping[ServiceGroup, LocalElector]) -> None:
        self._host, self._electors = host, electors
        self._deadlines: dict[str, float | None] = {}  # What the holder was last told, by service.
        self._led_at: dict[str, float] = {}
        self.is_demoting = False

    def update(self) -> None:
        """Send the deadlines that have changed. Call this before a service learns that it leads."""
        self.is_demoting = False
        services = self._host.services
        for name in self._deadlines.keys() - services.keys():
            self._send(name, None)
            del self._deadlines[name]
            self._led_at.pop(name, None)
        for name, service in services.items():
            if service.spec.service_group in self._electors or name in self._deadlines:
                self._update_service(service)

    def send_all(self, holder: HolderClient) -> None:
        for name, deadline in self._deadlines.items():
            holder.set_deadline(name, deadline)

    def _update_service(self, service: Service) -> None:
        elector, spec = self._electors.get(service.spec.service_group), service.spec
        lease = elector.lease if elector is not None else None
        is_enforced = spec.topology is Topology.LEADER and not spec.is_job
        if is_enforced and lease is not None and lease.get_held_token(clock.now()):
            self._send(service.name, lease.demotion_deadline)
            self._led_at[service.name] = clock.now()
            return
        has_released = lease is not None and lease.state.phase is Phase.RELEASE
        failed_at = lease.failed_at if lease is not None else -inf
        has_failed = failed_at >= self._led_at.get(service.name, inf)
        if not is_enforced or is_demoted(service, is_planned=has_released and not has_failed):
            self._send(service.name, None)
            return
        self.is_demoting = True
        if has_failed and (deadline := self._deadlines.get(service.name)) is not None:
            self._send(service.name, min(deadline, failed_at + FAILED_DEMOTION_S))

    def _send(self, name: str, deadline: float | None) -> None:
        if name not in self._deadlines or self._deadlines[name] != deadline:
            self._deadlines[name] = deadline
            self._host.holder.set_deadline(name, deadline)


def is_demoted(service: Service, *, is_planned: bool) -> bool:
    """Return whether no process of a service acts as the leader any longer.

    After a planned handover, the stop signal counts, so that a server can shut down cleanly.
    """
    # The record gets a new leader's term only once the hook that promotes it has finished.
    rendering = service.run.rendering if service.reconfiguration.is_hook_running else None
    is_being_promoted = rendering is not None and rendering.term != 0
    if not service.records.current.run.term and not is_being_promoted:
        return True
    if service.machine.state is ServiceState.STOPPING:
        return is_planned
    return service.machine.state not in RUNNING_STATES and service.run.unadopted_process is None
