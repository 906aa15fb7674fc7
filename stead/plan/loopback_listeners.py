"""Find the services that listen only on loopback, although the file gives them remote clients.

A *verdict* has what a package says about one group, such as its default address.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from ipaddress import ip_address, ip_network

from stead.files.fleet_file import LOCAL_HOST, FleetFile
from stead.plan.placement import name_hosts, place_services
from stead.plan.port_conflicts import find_listener
from stead.plan.ring_state import RingState
from steadlib.errors import ConfigError
from steadlib.listing import summarize_names
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.planning_messages import GroupVerdict
from supervisor.model.spec.publication import ANY_SOURCE, Publication


def find_unreachable_listeners(
    fleet: FleetFile,
    declaration: Declaration,
    state: RingState,
    verdicts: Mapping[str, GroupVerdict],
) -> Iterator[ConfigError]:
    hosts = place_services(declaration, state)
    # A client with an unknown package may yet imply another address, as that of a database does.
    specs = [
        spec
        for spec in fleet.desired.services.values()
        if (verdict := verdicts.get(str(spec.service_group))) and not verdict.unchecked_reason
        if spec.should_run and not verdict.error
    ]
    for server in specs:
        group = str(server.service_group)
        listener = find_listener(verdicts[group])
        if not listener.address or not ip_address(listener.address).is_loopback:
            continue
        clients = []
        for client in specs:
            remote = hosts[client.name] - hosts[server.name]
            if remote and hosts[server.name] and any(bind.group == group for bind in client.binds):
                names = summarize_names(name_hosts(remote, declaration, state))
                clients.append(f"{client.name} on {names}")
        if list(fleet.hosts) != [LOCAL_HOST] and any(map(_is_for_other_machines, server.publish)):
            clients.append("the clients in its publish")
        if clients:
            yield ConfigError(
                f"{fleet.source} [service.{server.name}]",
                f"listens on {listener.address}, so {' and '.join(clients)} cannot reach it",
                next=f'add {listener.key} = "0.0.0.0" to [config."{group}"]',
            )


def _is_for_other_machines(publication: Publication) -> bool:
    if publication.is_group:
        return False  # That group may run on the same hosts.
    return publication.source == ANY_SOURCE or not ip_network(publication.source).is_loopback
