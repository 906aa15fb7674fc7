"""Tell the holder process by when each leader's processes must have stopped.

While this host has a lease, the service's *deadline* follows the renewals. It precedes the earliest
time at which another member can be elected. After the lease has ended, the last deadline stays
until the service is *demoted*: it has stopped, or runs with files that no longer make it the
leader.

The holder kills the service when the deadline passes, whatever has become of the supervisor.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from supervisor.base import clock
from supervisor.cluster.lease.core.lease import Phase
from supervisor.cluster.lease.local_elector import LocalElector
from supervisor.model.lifecycle.events import UP_STATES, ServiceState
from supervisor.model.spec.spec import ServiceGroup, Topology

if TYPE_CHECKING:
    from supervisor.holder.client.connection import HolderClient
    from supervisor.service.host import HostResources
    from supervisor.service.instance import Service

RUNNING_STATES: Final = UP_STATES | {ServiceState.SPAWNING, ServiceState.DRAINING}


class Enforcement:
    """`is_demoting` is true while a deadline is waiting for the demotion of a service."""

    def __init__(self, host: HostResources, electors: Mapping[ServiceGroup, LocalElector]) -> None:
        self._host, self._electors = host, electors
        self._deadlines: dict[str, float | None] = {}  # What the holder was last told, by service.
        self.is_demoting = False

    def update(self) -> None:
        """Send the deadlines that have changed. Call this before a service learns that it leads."""
        self.is_demoting = False
        services = self._host.services
        for name in self._deadlines.keys() - services.keys():
            self._send(name, None)
            del self._deadlines[name]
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
            return
        has_released = lease is not None and lease.state.phase is Phase.RELEASE
        if is_enforced and not is_demoted(service, has_released=has_released):
            self.is_demoting = True
        else:
            self._send(service.name, None)

    def _send(self, name: str, deadline: float | None) -> None:
        if name not in self._deadlines or self._deadlines[name] != deadline:
            self._deadlines[name] = deadline
            self._host.holder.set_deadline(name, deadline)


def is_demoted(service: Service, *, has_released: bool) -> bool:
    """Return whether no process of a service acts as the leader any longer.

    After a planned handover, the stop signal counts, so that a server can shut down cleanly.
    """
    # The record gets a new leader's term only once the hook that promotes it has finished.
    rendering = service.run.rendering if service.reconfiguration.is_hook_running else None
    is_being_promoted = rendering is not None and rendering.term != 0
    if not service.records.current.run.term and not is_being_promoted:
        return True
    if service.machine.state is ServiceState.STOPPING:
        return has_released
    return service.machine.state not in RUNNING_STATES and service.run.unadopted_process is None
