"""Let the open pages share the fleet's status, which is costly with many services.

A status is kept for a multiple of the time that it took to compute. A small fleet's pages therefore
get a new one each time, and a large fleet's get one that is at most a second old.
"""

from __future__ import annotations

from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

from supervisor.base import clock
from supervisor.base.part import HostParts
from supervisor.features.web_base.context import PageContext
from supervisor.fleet.messages import FleetStatus, GetFleetStatus

LIFETIME_FACTOR: Final = 20  # This limits the status to about 5% of the supervisor's time.
LIFETIME_MAX_S: Final = 1.0  # Half of the time between a page's refreshes.


class SharedStatus(NamedTuple):
    status: FleetStatus
    expires_at: float


# A host cannot be a key, so its parts stand for it.
_shared: Final = WeakKeyDictionary[HostParts, SharedStatus]()


async def read_fleet_status(context: PageContext) -> FleetStatus:
    """Return the status, which is the same for every role. The caller must not change it."""
    key, began_at = context.host.parts, clock.now()
    if (shared := _shared.get(key)) is not None and began_at < shared.expires_at:
        return shared.status
    status = await context.send(GetFleetStatus())
    now = clock.now()
    lifetime_s = min(LIFETIME_FACTOR * (now - began_at), LIFETIME_MAX_S)
    _shared[key] = SharedStatus(status, now + lifetime_s)
    return status
