"""Limit who can connect to a project's services if no firewall does.

- An application with domains and only one host listens on loopback, because its proxy is local.
  One that already runs keeps its address, which only a restart could change.
- PostgreSQL accepts only the project's hosts, unless it is isolated.

`inputs.offer` implies a value unless the user has chosen one.
"""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_network
from typing import Final

from hart.runtime.postgresql_variant import POSTGRESQL
from stead.hosts.network_rules import RANGES
from stead.plan import network_plan
from stead.plan.implied.database_logins import is_server
from stead.plan.implied.inputs import Implied, Inputs
from steadlib.http.loopback import is_loopback
from supervisor.fleet.core.owners import FLEET_FILE, name_application

LOOPBACK: Final = "127.0.0.1"
HOST: Final = ("host",)


def imply_listeners(inputs: Inputs) -> Iterator[Implied]:
    if inputs.fleet.owner == FLEET_FILE:
        return
    application = name_application(inputs.fleet.owner)
    if application not in inputs.needs:
        return
    if _needs_only_loopback(inputs, application):
        yield inputs.offer(application, {HOST: LOOPBACK})
    for name, service in inputs.fleet.services.items():
        if is_server(inputs, name, POSTGRESQL) and not service.spec.isolate:
            yield inputs.offer(name, {("clients",): _list_clients(inputs, application, name)})


def listens_on_loopback(inputs: Inputs, name: str) -> bool:
    """Return whether only the single host of a project can reach a service's port."""
    if inputs.fleet.owner == FLEET_FILE or len(inputs.fleet.hosts) > 1 or name not in inputs.needs:
        return False
    if (chosen := inputs.read_chosen(name, HOST)) is not None:
        return is_loopback(str(chosen))
    return _needs_only_loopback(inputs, name)


def _needs_only_loopback(inputs: Inputs, name: str) -> bool:
    service = inputs.fleet.services[name]
    is_behind_local_proxy = bool(service.site.domains) and len(inputs.fleet.hosts) == 1
    if not is_behind_local_proxy or service.spec.publish or not inputs.needs[name].listens_anywhere:
        return False
    if inputs.is_running(name):
        return bool(inputs.read_stored(name, HOST) == LOOPBACK)
    return not service.spec.isolate


def _list_clients(inputs: Inputs, application: str, server: str) -> list[str]:
    members = inputs.state.members
    hosts = inputs.hosts[application] & members.keys()
    addresses = {LOOPBACK, *(members[member_id].address for member_id in hosts)} - {""}
    clients = {str(ip_network(address.strip("[]"))) for address in addresses}
    if inputs.fleet.services[server].spec.private_network:
        tunnel_range = network_plan.read_config(inputs.state).range
        clients.update([str(tunnel_range)] if tunnel_range else RANGES)  # It is yet to be chosen.
    return sorted(clients)
