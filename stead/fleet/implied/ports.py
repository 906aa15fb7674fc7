"""Give a new site or database server a free port if its default one is taken on its hosts.

The reverse proxy and the clients learn the port from the ring, so the number does not matter. A
service keeps the port with which it runs, also after the other service has left the file.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from itertools import count
from typing import Final

from stead.fleet.implied.settings import Implied, Inputs
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.template_rendering.disclosure import parse_port

PORT: Final = ("port",)
PROXY_PORTS: Final = (80, 443)
FIRST_UNPRIVILEGED_CHOICE: Final = 8000  # This replaces a default such as 80.


def imply_ports(inputs: Inputs, servers: Collection[str]) -> Iterator[Implied]:
    """Yield the ports that differ from their defaults. `servers` have only implied clients."""
    ports, undecided = {}, []
    for name, needs in inputs.needs.items():
        if not needs.port or name not in inputs.fleet.services:
            continue
        is_free = name in servers or bool(inputs.fleet.services[name].site.domains)
        if (chosen := parse_port(inputs.read_chosen(name, PORT))) or not is_free:
            ports[name] = chosen or needs.port
        elif inputs.is_running(name):
            ports[name] = _find_implied_port(inputs, name) or needs.port
            yield _imply_port(inputs, name, ports[name])
        else:
            undecided.append(name)
    for name in sorted(undecided):
        taken = _list_taken_ports(inputs, name, ports)
        port = inputs.needs[name].port
        if port in taken:
            first = port if port > max(PROXY_PORTS) else FIRST_UNPRIVILEGED_CHOICE
            defaults = {needs.port for needs in inputs.needs.values()}
            port = next(port for port in count(first) if port not in taken | defaults)
        ports[name] = port
        yield _imply_port(inputs, name, port)


def _imply_port(inputs: Inputs, name: str, port: int) -> Implied:
    is_default = port == inputs.needs[name].port and port != _find_implied_port(inputs, name)
    return Implied() if is_default else Implied(values={inputs.get_group(name): {PORT: port}})


def _find_implied_port(inputs: Inputs, name: str) -> int | None:
    """Return the port that an earlier apply has chosen, as opposed to one that the file stated."""
    scope = inputs.state.fleet.declaration.config_scopes.get(inputs.state.get_declared_group(name))
    if scope is None or PORT not in scope.implied_keys:
        return None
    return parse_port(inputs.read_stored(name, PORT))


def _list_taken_ports(inputs: Inputs, name: str, ports: dict[str, int]) -> set[int]:
    taken = {port for other, port in ports.items() if inputs.may_share_host(name, other)}
    if WEB_SERVER in inputs.fleet.services and inputs.may_share_host(name, WEB_SERVER):
        taken.update(PROXY_PORTS)
    # A removed service runs until the change has succeeded, so a renamed one must avoid its port.
    declaration = inputs.state.fleet.declaration
    for other in declaration.needs.keys() - inputs.fleet.services.keys():
        stored = parse_port(inputs.read_stored(other, PORT))
        taken.add(stored or declaration.needs[other].port)
    return taken
