"""Learn what the packages of a file need. The ring's declaration has the answer for most.

A package's *needs* are its database logins, its port and its own secrets, from which `stead apply`
derives settings. A host reads them from the package. The *declaration*, the file as the ring stores
it, keeps them, so only a new release has to be read.
"""

from __future__ import annotations

from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_url import get_server_kind
from hart.runtime.redis_durability import REDIS
from stead.apply.ring import Ring
from stead.files.fleet_file import FleetFile
from stead.plan.placement import Layout, place_services
from stead.plan.ring_state import RingState
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.planning_messages import GroupDraft, ReadNeeds


def fetch_needs(
    ring: Ring, fleet: FleetFile, layout: Layout, state: RingState, origin_keys: tuple[str, ...]
) -> dict[str, PackageNeeds]:
    """Return the needs by service. A package that cannot be read keeps its earlier ones."""
    earlier = state.fleet.declaration.needs
    # A file that implies nothing can do without them.
    may_split_data = any(len(hosts) > 1 for hosts in place_services(layout, state).values())
    is_project = fleet.owner != FLEET_FILE  # Its application may need a generated secret.
    is_needed = earlier or is_project or may_split_data or _may_imply_settings(fleet, layout)
    if not is_needed:
        return {}
    needs = {name: earlier[name] for name in fleet.services if name in earlier}
    drafts = {
        str(service.spec.service_group): GroupDraft(spec=service.spec.render())
        for name, service in fleet.services.items()
        if not _is_current(needs.get(name), str(service.spec.ident))
    }
    if drafts:
        request = ReadNeeds(
            drafts=drafts,
            depot_url=layout.depot_url,
            depot_authority=layout.depot_authority,
            origin_keys=origin_keys,
        )
        reply = ring.send(request)
        needs.update(reply)
    return dict(sorted(needs.items()))


def _may_imply_settings(fleet: FleetFile, layout: Layout) -> bool:
    services = fleet.services.values()
    binds = {get_server_kind(bind.name) for service in services for bind in service.spec.binds}
    return (
        layout.protection.isolate
        or any(service.spec.isolate for service in services)
        or fleet.trusted_proxies is not None
        or any(service.site.domains for service in services)
        or any(service.spec.ident.name == REDIS for service in services)
        or not binds.isdisjoint(BACKING_SERVICES)
    )


def _is_current(needs: PackageNeeds | None, ident: str) -> bool:
    """Return whether recorded needs can be used for a release without reading it again.

    A password that is fixed in the application (`has_literal`) is never recorded.
    """
    if needs is None or needs.release != ident:
        return False
    return not any(login.has_literal for login in needs.logins.values())
