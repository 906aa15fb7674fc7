"""Decide whether a service listens where its clients connect.

A service's own probes connect over loopback, and possibly to another port, so they cannot tell. An
update is judged by comparing the new instance with the old one on the same host:

- If the old instance listened on its main exported TCP port, the new one must listen on its own.
  A port that is now used only for UDP is exempt, and so is a former leader that is now a standby.
- If the old instance listened beyond loopback, the new one must do so too while it has clients
  elsewhere. The clients on a host that has a member of the group can use that member.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from msgspec import Struct

from steadlib.http.loopback import is_loopback
from supervisor.model.groups.census import Census
from supervisor.model.groups.web_table import PORT_EXPORT_NAMES, choose_web_port
from supervisor.model.settings import format_listen_address
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.template_rendering.disclosure import is_port, parse_port

LISTEN_EVERYWHERE: Final = "let it listen on all addresses, such as 0.0.0.0"


class MainPort(Struct, frozen=True, kw_only=True):
    """An instance's main exported port, and the addresses at which it accepts TCP there."""

    number: int
    addresses: Sequence[str] = ()
    has_udp: bool = False
    is_standby: bool = False  # Whether the instance is a follower in the leader topology.


def is_loopback_only(addresses: Collection[str]) -> bool:
    return bool(addresses) and all(map(is_loopback, addresses))


def list_published_ports(spec: ServiceSpec, main_port: int) -> set[int]:
    """Return the ports that `publish` opens to networks other than loopback."""
    networks = (item for item in spec.publish if not item.is_group)
    outside = (item for item in networks if not is_loopback(item.source.partition("/")[0]))
    return {item.port or main_port for item in outside}


def choose_new_port(old_exports: Mapping[str, object], exports: Mapping[str, object]) -> int:
    """Return the main port after an update, or 0 if the update turns it off.

    Another exported number, such as a connection limit, does not take the place of the port.
    """
    old_port = choose_web_port(old_exports)
    names = {name for name, value in old_exports.items() if parse_port(value) == old_port}
    names.update(PORT_EXPORT_NAMES)
    return choose_web_port(
        {name: value for name, value in exports.items() if name in names or is_port(name, value)}
    )


def list_remote_clients(
    census: Census,
    spec: ServiceSpec,
    port: int,
    *,
    own_id: str,
    has_domains: bool,
    removed_services: frozenset[str],
) -> list[str]:
    """Name the clients that cannot reach a member's main port over loopback.

    A removed service does not count, because it stops only after this update has succeeded.
    """
    group = str(spec.service_group)
    server_ids = {own_id, *(member.sys.member_id for member in census.members(group))}
    names = {
        str(client.group)
        for client in census.list_clients(group)
        if client.sys.member_id not in server_ids and client.group.service not in removed_services
    }
    if has_domains:
        names.update(
            name
            for name in census.groups
            for member in census.reachable_members(name)
            if member.receives_routes and member.sys.member_id != own_id
        )
    clients = [f"{name} on other hosts" for name in sorted(names)]
    if port in list_published_ports(spec, port):
        clients.append("the clients in publish")
    return clients


def describe_lost_port(old: MainPort, new: MainPort, remote_clients: Sequence[str]) -> str:
    """Return why the clients of the old instance cannot connect to the new one, or ""."""
    has_stepped_down = new.is_standby and not old.is_standby
    if not old.addresses or not new.number or has_stepped_down:
        return ""
    before = format_listen_address((old.addresses[0], old.number))
    if not new.addresses and not new.has_udp:
        return (
            f"nothing listens on its exported port {new.number}; "
            f"before the update, it listened on {before}"
        )
    if remote_clients and is_loopback_only(new.addresses) and not is_loopback_only(old.addresses):
        address = format_listen_address((new.addresses[0], new.number))
        return (
            f"it listens only on {address}, so {' and '.join(remote_clients)} cannot connect; "
            f"{LISTEN_EVERYWHERE}"
        )
    return ""
