"""Refuse to remove the only hosts that have the data of a stopped service.

Data moves when its service starts on the new host. A stopped service would thus leave its data on
a host that is then expelled, and perhaps purged.
"""

from __future__ import annotations

from stead.plan.placement import list_unlisted_ids, place_services
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from steadlib.listing import summarize_names
from supervisor.fleet.core.declaration import Declaration, DeclaredData


def refuse_stranded_data(new: Declaration, state: RingState) -> None:
    leaving_ids = list_unlisted_ids(new, state)
    holders = {item.service: item.holders for item in state.fleet.data if item.has_data}
    for name, hosts in sorted(place_services(new, state).items()):
        data = new.data.get(name, DeclaredData())
        if not hosts or data.share or data.is_disposable or new.services[name].parse().should_run:
            continue
        source = name if name in state.fleet.declaration.services else data.source
        reachable = set(filter(state.is_reachable, holders.get(source, ())))
        if reachable and reachable <= leaving_ids:
            raise ConflictError(
                f"service {name}",
                f"is stopped, so its data would stay on "
                f"{summarize_names(state.name_members(reachable))}, which leaves the fleet",
                next="start the service on its new host once, which moves the data, and then "
                "remove the former host",
            )
