"""Put a service in the place of one that a host loses, and put that one back after a failure.

A *successor* needs the port or the data of a *former* service, as after a rename. The two cannot
run side by side, so the former one cannot simply be retained until the change has succeeded.

1. The hosts load a new successor one after another. The next one begins once it has converged.
2. The successor is installed and prepared, and runs its hooks, while the former service serves.
3. Just before its process starts, the former service *gives way*: it drains and is unloaded.
4. If the change fails, the two exchange their parts. The hosts load the former service again in the
   same way, and a new successor is *withdrawn*. Data that has moved returns as in a revert.

A host on which the outgoing service does not serve has nothing to lose, and takes no turn. Nor do
the hosts of a group with a leader, whose members cannot start without each other.

A new service that only has the package or a domain of a removed one is a successor too, but the two
run *side by side*. Neither gives way, and the hosts take no turns. After a failure it is withdrawn
as well, once its clients have returned, so that its workers take no more of the queued tasks.

A *change* applies one edit of the fleet file, with a *step*, a rollout, for each affected group. A
removed service is *retained* until all steps have succeeded.

For example, the file renames `shop` to `store`. `store` is then *incoming* and `shop` *outgoing*.
After a failure, `shop` is incoming, and `store` is outgoing and withdrawn, which means unloaded.
`assigned` has the services that this host should run.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from msgspec.structs import replace

from supervisor.api.host import Host
from supervisor.fleet.core.change import Replacement
from supervisor.fleet.core.declaration import (
    Declaration,
    DeclaredService,
    parse_spec,
)
from supervisor.fleet.core.document import Document
from supervisor.fleet.core.owner_lookup import find_document, iter_documents
from supervisor.fleet.core.status_types import Convergence, FleetHost
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.memory_file import Memories
from supervisor.model.groups.replacements import Rename, Replacements
from supervisor.model.spec.spec import ServiceSpec, Topology


def list_outgoing(view: FleetView, name: str, assigned: Collection[str]) -> list[str]:
    """Return the services of this host that must give way to a service."""
    withdrawn = view.list_withdrawn()
    return [
        item.outgoing
        for item in view.replacements
        if item.incoming == name
        and not item.is_side_by_side
        and item.outgoing in view.host.services
        and (item.outgoing in withdrawn or item.outgoing not in assigned)
    ]


def must_give_way(view: FleetView, name: str, assigned: Collection[str]) -> bool:
    """Return whether another service is about to start in the place of this one."""
    waiting = (service for service in view.host.services.values() if service.is_awaiting_way)
    return any(name in list_outgoing(view, service.name, assigned) for service in waiting)


def is_still_needed(view: FleetView, name: str, assigned: Collection[str]) -> bool:
    """Return whether a withdrawn service serves requests that the former one cannot take yet."""
    service = view.host.services.get(name)
    if service is None or not service.serving:
        return False
    for item in view.replacements:
        if item.outgoing == name:
            has_clients = item.is_returning if item.is_side_by_side else item.former in assigned
            if has_clients or not _list_serving_hosts(view, item.former):
                return True
    return False


def find_host_ahead(view: FleetView, spec: ServiceSpec, assigned: Collection[str]) -> str:
    """Return the name of a host that must start a service before this one loads it, or ""."""
    if not spec.should_run or spec.is_job or spec.topology is Topology.LEADER:
        return ""
    own_id = view.host.sys.member_id
    outgoing = list_outgoing(view, spec.name, assigned)
    serving_new = _list_serving_hosts(view, spec.name)
    for item in view.replacements:
        if item.outgoing not in outgoing or not view.host.services[item.outgoing].serving:
            continue
        serving_old = _list_serving_hosts(view, item.outgoing)
        for member in view.list_assigned(item.successor):
            # Until a host follows the revision, its report still has the former service.
            takes_part = item.former in member.services and member.member_id != own_id
            is_ahead = member.member_id < own_id or member.member_id not in serving_old
            if takes_part and is_ahead and not _has_started(member, spec.name, serving_new):
                return member.label
    return ""


def _list_serving_hosts(view: FleetView, name: str) -> set[str]:
    good = view.states.find_good_service(name)
    members = view.host.census.serving_members(good.group) if good is not None else ()
    return {member.sys.member_id for member in members}


def _has_started(member: FleetHost, name: str, serving_hosts: Collection[str]) -> bool:
    state = member.services[name].state
    if state is Convergence.CONVERGED:
        return member.member_id in serving_hosts
    return state in (Convergence.STOPPED, Convergence.MANUAL)  # An operator has decided.


def is_data_returning(view: FleetView, name: str) -> bool:
    """Return whether the service whose data a withdrawn one has taken has yet to serve again."""
    data = view.declaration.data.get(name)
    for item in view.replacements:
        if item.successor == name and data is not None and data.source == item.former:
            spec = parse_spec(item.retained.spec)
            return (
                spec.should_run and not spec.is_job and not _list_serving_hosts(view, item.former)
            )
    return False


def undo_data_renames(view: FleetView) -> Declaration:
    """Return the declaration, in which the data of a withdrawn service has its former place."""
    declaration = view.declaration
    for item in view.replacements:
        data = declaration.data.get(item.successor)
        if item.is_withdrawn and data is not None and data.source == item.former:
            services, settings = dict(declaration.services), dict(declaration.data)
            del services[item.successor], settings[item.successor]
            settings[item.former] = replace(
                data,
                source=item.successor,
                named_at=data.source_named_at,
                source_named_at=data.named_at,
            )
            declaration = _restore(replace(declaration, services=services, data=settings), item)
    return declaration


def _restore(declaration: Declaration, item: Replacement) -> Declaration:
    """Add the former service on the hosts that it had, whose roles the file may have changed."""
    retained, role = item.retained, f"former {item.former}"
    hosts = {
        key: replace(host, roles=(*host.roles, role)) if host.member_id in retained.hosts else host
        for key, host in declaration.hosts.items()
    }
    service = DeclaredService(retained.spec, (role,) if retained.hosts else retained.roles)
    return replace(declaration, hosts=hosts, services=declaration.services | {item.former: service})


def _iter_renames(document: Document) -> Iterator[Rename]:
    declaration = document.content.declaration
    for change in document.content.changes:
        for former, name in change.list_renames(declaration):
            former_spec = parse_spec(change.retained_services[former].spec)
            yield Rename(
                former_spec.service_group, declaration.services[name].parse().service_group
            )


class DeclaredReplacements(Replacements):
    def __init__(self, host: Host, memories: Memories) -> None:
        self._host, self._memories = host, memories

    def list_renames(self) -> tuple[Rename, ...]:
        documents = iter_documents(self._host.records)
        return tuple(rename for document in documents for rename in _iter_renames(document))

    def list_in_the_way(self, name: str) -> list[str]:
        view = FleetView(self._host, find_document(self._host.records, name))
        memory = self._memories.get(view.owner).current
        if not view.replacements:
            return []
        return [
            other
            for other in list_outgoing(view, name, view.list_own_services(memory))
            # The fleet never stops a service that was loaded by hand.
            if other in memory.services or self._host.services[other].is_unloading
        ]
