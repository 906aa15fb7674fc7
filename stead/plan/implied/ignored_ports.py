"""Refuse a database server whose port its client would not learn.

A client whose [connections] pass on only the host uses the server's *usual* port, such as 5432.
Another server may listen there. A replicated server is reached through a relay on any free port.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from hart.runtime.backing_services import BACKING_SERVICES
from stead.plan.implied.database_logins import Client
from stead.plan.implied.free_ports import PORT
from stead.plan.implied.inputs import Inputs
from steadlib.errors import ConfigError
from supervisor.fleet.core.declaration import parse_spec
from supervisor.model.spec.spec import Topology
from supervisor.model.template_rendering.disclosure import parse_port


def refuse_ignored_ports(
    inputs: Inputs, clients: Iterable[Client], ports: Mapping[str, int]
) -> None:
    """Raise ConfigError for such a client, unless it already serves with that port.

    `ports` has the ports that Stead has chosen, by service.
    """
    for client in clients:
        if not client.declared.ignores_port:
            continue
        kind, server = client.kind, client.server
        usual_port = BACKING_SERVICES[kind].port
        port = parse_port(inputs.read_chosen(server, PORT)) or ports.get(server, usual_port)
        is_replicated = inputs.fleet.services[server].spec.topology is Topology.LEADER
        if (port, is_replicated) in ((usual_port, False), _read_present(inputs, client)):
            continue
        place = "is replicated, and has no fixed port" if is_replicated else f"listens on {port}"
        raise ConfigError(
            inputs.locate(client.service),
            f"gets the host of {server} but not its port, and that server {place}",
            next=f'make the application read a variable, and add it as DB_PORT = "{kind}.port" to '
            "[connections] in its plan",
        )


def _read_present(inputs: Inputs, client: Client) -> tuple[int, bool] | None:
    """Return the port of a serving client's server, and whether that is replicated."""
    spec = inputs.state.get_group(inputs.get_group(client.server)).spec
    if spec is None or not inputs.is_serving(client.service):
        return None
    port = parse_port(inputs.read_stored(client.server, PORT)) or BACKING_SERVICES[client.kind].port
    return port, parse_spec(spec).topology is Topology.LEADER
