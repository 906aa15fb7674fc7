"""Run the reverse proxy on this host for the sites of a project.

All *owners*, the fleet file and the projects' environments, share the proxy. Where the fleet file
assigns it, its converger *manages* it like any other service, and the projects only use it.
Elsewhere, the first project that needs it loads it, and the last one unloads it.

The proxy keeps running when it passes from a project to the fleet file, or back.
"""

from __future__ import annotations

from hart.ident import Ident
from supervisor.api.commands.services.svc import load_admitted
from supervisor.api.host import Host
from supervisor.base.control.client import ignore
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.proxy_sharing import list_proxy_hosts
from supervisor.fleet.core.service_ownership import Managed
from supervisor.fleet.core.service_statuses import build_pending
from supervisor.fleet.core.status_types import FleetService
from supervisor.fleet.fleet_view import FleetView, read_view
from supervisor.fleet.memory_file import Memories
from supervisor.fleet.package_installation import Installation
from supervisor.model.reverse_proxy import PROXY_GROUP, PROXY_PACKAGE, WEB_SERVER
from supervisor.model.spec.spec import ReconcileAction, ServiceSpec, reconcile
from supervisor.service.manager import reconcile_all


def is_proxy_changing(host: Host) -> bool:
    """Return whether a change of the fleet file may yet replace the proxy's configuration."""
    if (found := read_view(host, FLEET_FILE).find_step(PROXY_GROUP)) is None:
        return False
    change, _ = found
    return change.is_returning if change.has_failed else not change.is_complete


def pass_proxy_on(view: FleetView, memories: Memories, *, is_assigned: bool) -> None:
    """Let the fleet file, whose view this is, take the proxy from the projects, or leave it."""
    host, memory = view.host, memories.get(FLEET_FILE)
    if host.sys.member_id not in list_proxy_hosts(view.other_declarations):
        return
    is_managed = WEB_SERVER in memory.current.services
    if is_managed and not is_assigned and WEB_SERVER not in view.list_retained():
        memory.save_service(WEB_SERVER, None)
    elif is_assigned and not is_managed and (spec := host.specs.get(WEB_SERVER)) is not None:
        spec = _adopt_live_settings(view, spec)
        memory.save_service(WEB_SERVER, Managed(spec.render(), view.content.id))


def _adopt_live_settings(view: FleetView, running: ServiceSpec) -> ServiceSpec:
    """Give the proxy the fleet file's spec, unless that restarts it, which needs a rollout."""
    if (good := view.states.find_good_service(WEB_SERVER)) is None:
        return running
    declared = parse_spec(good.spec)
    if reconcile(running, declared).action is not ReconcileAction.ADOPT_SPEC:
        return running
    view.host.specs.write(declared)
    reconcile_all(view.host)
    return declared


class ProjectProxy:
    """One project's use of this host's proxy."""

    def __init__(self, memories: Memories) -> None:
        self._memories = memories
        self._installation: Installation | None = None

    def step(self, view: FleetView) -> FleetService | None:
        """Act once, and return what the project still waits for. Raise SteadError if that fails."""
        host, memory = view.host, self._memories.get(view.owner)
        if host.sys.member_id in list_proxy_hosts([view.declaration]):
            memory.save(uses_proxy=True)
            return self._load(view)
        self.end_tasks()
        if not memory.current.uses_proxy:
            return None
        if any(_has_routes(view, name) for name in memory.current.services):
            return None  # A site serves until its change has succeeded.
        if not self._is_needed_by_others(view) and host.specs.get(WEB_SERVER) is not None:
            host.journal.write("spec", WEB_SERVER, "is no longer needed by any site of this host")
            host.specs.remove(WEB_SERVER)
            reconcile_all(host)
        memory.save(uses_proxy=False)
        return None

    def end_tasks(self) -> None:
        if self._installation is not None:
            self._installation.cancel()
            self._installation = None

    def _is_needed_by_others(self, view: FleetView) -> bool:
        host = view.host
        return (
            WEB_SERVER in self._memories.get(FLEET_FILE).current.services
            or host.sys.member_id in list_proxy_hosts(view.other_declarations)
            or any(_has_routes(view, name) for name in host.services)
        )

    def _load(self, view: FleetView) -> FleetService | None:
        host = view.host
        if host.specs.get(WEB_SERVER) is not None:
            self.end_tasks()
            return None  # The checks of the sites tell whether it works.
        fleet = read_view(host, FLEET_FILE)
        is_assigned = WEB_SERVER in fleet.list_own_services(self._memories.get(FLEET_FILE).current)
        if is_assigned or WEB_SERVER in host.services:  # The latter is still unloading.
            return build_pending("starting")
        spec, state = _choose_start(view, fleet)
        if self._installation is None or self._installation.inputs != (spec, state):
            self.end_tasks()
            self._installation = Installation(host, spec, state)
        if self._installation.obstacle is not None:
            return self._installation.obstacle
        host.journal.write("spec", WEB_SERVER, "is needed by a site of this host")
        load_admitted(host, spec, self._installation.package, ignore)
        return build_pending("starting")


def _choose_start(view: FleetView, fleet: FleetView) -> tuple[ServiceSpec, RolloutTarget]:
    """Return the spec and state of a new member. The fleet file's are those of the whole group."""
    if (good := fleet.states.find_good_service(WEB_SERVER)) is not None:
        return parse_spec(good.spec), good.state
    is_isolated = view.declaration.protection.isolate
    spec = ServiceSpec(ident=Ident.parse(PROXY_PACKAGE), isolate=is_isolated)
    return spec, view.states.get_good_state(spec.service_group)


def _has_routes(view: FleetView, name: str) -> bool:
    """Return whether a service of this host gets requests from the proxy."""
    host = view.host
    if (service := host.services.get(name)) is None:
        return False
    members = host.census.members(service.spec.service_group)
    return any(
        item.web is not None and item.sys.member_id == host.sys.member_id for item in members
    )
