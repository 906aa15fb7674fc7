"""Give a new service a free port if its default one is taken on its hosts.

This applies if all of its clients learn the port from the ring: to a site, to a database server
with generated logins, and to an isolated service that publishes nothing. The service then keeps
that port. It avoids the ports of the ring's other owners, such as projects, on all hosts.
A project's application always gets a free port, because its file cannot state one.

For example, if two new sites both default to 8000 on one host, the second gets 8001. A *site* is a
service with `domains`. `inputs.needs` has each package's default port, `get_choices` the port that
an earlier apply has picked, and `read_chosen` the port that the user has set.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import count
from typing import Final

from stead.plan.implied.inputs import Inputs
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.proxy_sharing import list_proxy_hosts
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.template_rendering.disclosure import parse_port

PORT: Final = ("port",)
PROXY_PORTS: Final = (80, 443)
FIRST_UNPRIVILEGED_CHOICE: Final = 8000  # This replaces a default such as 80.


def choose_ports(inputs: Inputs, servers: Collection[str]) -> dict[str, int]:
    """Return the ports that replace the defaults. `servers` have generated logins."""
    # `chosen` has the ports that Stead has picked, and `used` the port of every decided service.
    chosen, used, undecided = {}, {}, []
    for name, needs in inputs.needs.items():
        if earlier_port := inputs.get_choices(name).port:
            chosen[name] = earlier_port
        if port := parse_port(inputs.read_chosen(name, PORT)) or earlier_port:
            used[name] = port
        elif needs.port and _may_choose(inputs, name, servers):
            undecided.append(name)
        else:
            used[name] = needs.port
    # A replacement also avoids all default ports, which later services may want.
    defaults = {needs.port for needs in inputs.needs.values()}
    for name in sorted(undecided):
        is_public = not _has_only_ring_clients(inputs, name, servers)
        taken = _list_taken_ports(inputs, name, used, is_public=is_public)
        port = inputs.needs[name].port
        if port in taken:
            first = port if port > max(PROXY_PORTS) else FIRST_UNPRIVILEGED_CHOICE
            chosen[name] = next(port for port in count(first) if port not in taken | defaults)
        used[name] = chosen.get(name, port)
    return chosen


def _may_choose(inputs: Inputs, name: str, servers: Collection[str]) -> bool:
    is_movable = _has_only_ring_clients(inputs, name, servers) or inputs.fleet.owner != FLEET_FILE
    return is_movable and name != WEB_SERVER and not inputs.is_running(name)


def _has_only_ring_clients(inputs: Inputs, name: str, servers: Collection[str]) -> bool:
    service = inputs.fleet.services[name]
    is_closed = service.spec.isolate and not service.spec.publish
    return name in servers or bool(service.site.domains) or is_closed


def _may_have_proxy(inputs: Inputs, name: str) -> bool:
    if WEB_SERVER in inputs.fleet.services and inputs.may_share_host(name, WEB_SERVER):
        return True
    has_own_site = not set(inputs.fleet.proxy_roles).isdisjoint(inputs.fleet.services[name].roles)
    other_hosts = list_proxy_hosts(inputs.state.fleet.other_declarations)
    return has_own_site or not other_hosts.isdisjoint(inputs.hosts[name])


def _list_taken_ports(
    inputs: Inputs, name: str, used: dict[str, int], *, is_public: bool
) -> set[int]:
    taken = {port for other, port in used.items() if inputs.may_share_host(name, other)}
    if _may_have_proxy(inputs, name):
        taken.update(PROXY_PORTS)
    for member_id in inputs.hosts[name]:  # A host may run programs that Stead does not manage.
        taken |= inputs.listening_ports.get(member_id, frozenset())
    # Visitors know a public port, so it gives way only to a service on the same host.
    foreign = set() if is_public else inputs.state.list_foreign_services()
    for claim in inputs.state.fleet.claims:
        # Another owner may add one of these hosts at any time, and cannot know about the port.
        may_meet = claim.service in foreign or bool(claim.hosts & inputs.hosts[name])
        if claim.service not in inputs.fleet.services and may_meet:
            taken |= claim.ports
    # A removed service runs until the change has succeeded, so a renamed one must avoid its port.
    declaration = inputs.state.fleet.declaration
    for other in declaration.needs.keys() - inputs.fleet.services.keys():
        stored = parse_port(inputs.read_stored(other, PORT))
        taken.add(stored or declaration.needs[other].port)
    return taken
