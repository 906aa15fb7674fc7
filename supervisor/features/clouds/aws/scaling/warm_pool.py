"""Move this host into and out of its Auto Scaling group's warm pool.

An instance in a warm pool is initialized and then kept stopped, hibernated or idle until the group
needs it.

During initialization, the host's services run and take part in rollouts, but they are not
registered with load balancers. The host then leaves the ring, so that no rollout waits for it. It
rejoins automatically, including after a restart.

When the host enters service, it first synchronizes with the ring. Services that differ from the
last known good state switch to that state before they receive requests.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from supervisor.model.lifecycle.traffic import Traffic

if TYPE_CHECKING:
    from supervisor.service.host import HostResources
    from supervisor.service.host_interfaces import CensusSyncPort

# The time allowed for services to begin restarting before a host from the warm pool receives
# requests.
SETTLED_S: Final = 5.0
DEPARTURE_REASON: Final = "its instance waits in a warm pool"


class WarmPool:
    """The handler for this host's transitions into and out of the warm pool.

    It sets the host's `traffic`: ALL while in service, RING while the host is a ring member that is
    not registered with load balancers, and NONE while it is idle.
    """

    def __init__(self, host: HostResources, sync: CensusSyncPort) -> None:
        self._host, self._sync = host, sync

    def prepare(self) -> None:
        """Turn off load balancer traffic while the instance is entering or in the pool."""
        if self._host.traffic is Traffic.ALL:
            self._set_traffic(Traffic.RING)

    async def go_idle(self) -> None:
        """Leave the ring until the instance enters service."""
        if self._host.traffic is not Traffic.NONE:
            self._set_traffic(Traffic.NONE)
        await self.leave_ring()

    async def leave_ring(self) -> None:
        if not self._host.ring.departure_reason:
            await self._host.ring.depart(DEPARTURE_REASON, permanent=False)

    async def enter_service(self) -> None:
        """Rejoin the ring if necessary, update the services, and then accept traffic again."""
        host = self._host
        if host.traffic is Traffic.ALL:
            return
        if host.ring.departure_reason == DEPARTURE_REASON:
            await host.ring.rejoin()
            await self._sync.run_initial_sync()
        if host.traffic is Traffic.NONE:
            for service in host.services.values():
                service.host.rollout_driver.before_start(service)
            await host.changed.wait_until(
                lambda: all(service.is_idle for service in host.services.values()), SETTLED_S
            )
        self._set_traffic(Traffic.ALL)

    def _set_traffic(self, traffic: Traffic) -> None:
        self._host.set_traffic(traffic)
        for service in self._host.services.values():
            service.registration.on_traffic_changed()
            service.published.update()
