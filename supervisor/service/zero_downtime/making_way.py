"""Hold a start back until the services that it replaces have stopped.

The wait comes after everything that can be slow or fail, including the release hook, because the
replaced services keep serving until it begins (see fleet/service_replacements.py).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from steadlib.listing import summarize_names
from supervisor.model.lifecycle.events import ServiceState

if TYPE_CHECKING:
    from supervisor.service.instance import Service

POLL_S: Final = 0.5  # A new revision of the fleet can end the wait too, and signals nothing.


def _has_freed_ports(service: Service) -> bool:
    """Return whether a service's main process is gone for good. Its workers may still finish."""
    is_down = service.machine.state is ServiceState.DOWN and not service.overlap.has_old_instance
    return service.is_unloading and is_down and service.is_idle


async def wait_for_way(service: Service) -> bool:
    """Wait until no other service is in the way. Return False if the start is no longer wanted."""
    host = service.host

    def list_running() -> list[str]:
        names = host.replacements.list_in_the_way(service.name)
        return [name for name in names if not _has_freed_ports(host.services[name])]

    try:
        while names := list_running():
            if not service.machine.should_run:
                return False
            service.set_awaiting_way(True)
            service.set_state_reason(f"waiting for {summarize_names(names)} to stop")
            host.sync.notify_services_soon()
            await host.changed.wait_until(lambda: not list_running(), POLL_S)
    finally:
        service.set_awaiting_way(False)
    return True
