"""Connect a command that runs in the directory of fleet.toml to that fleet's hosts or depot."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from socketserver import BaseRequestHandler
from typing import Final

from msgspec.structs import replace

from depot.client.default_depot import DefaultDepot, use_default_depot
from stead.fleet.fleet_file import (
    FleetFile,
    find_depot_host,
    is_fleet_file,
    parse_fleet_file,
    parse_hosts,
    read_document,
)
from stead.fleet.ssh.connections import Connections
from stead.fleet.ssh.operations import GrantDepotAccess
from stead.fleet.ssh.rules import DEPOT_PORT
from stead.hosts.dashboard_tunnel import serve
from steadlib.cli.console import say, warn
from steadlib.cli.invocation import use_relay
from steadlib.errors import SteadError, UsageError
from steadlib.fields import Fields
from steadlib.http.connection import LOOPBACK

# These commands concern one host but change nothing, so Stead may choose the host.
ANY_HOST_COMMANDS: Final = frozenset(
    {"export", "metrics", "ring members", "ring records", "ring status", "svc logs", "why"}
)
ALL_HOSTS_COMMANDS: Final = frozenset({"doctor", "sup status", "svc status"})


def read_fleet(file: str) -> FleetFile | None:
    """Read as much of a file as is needed to reach the fleet, or return None."""
    try:
        document = read_document(file)
        if not is_fleet_file(document):
            return None
        with suppress(SteadError):
            return parse_fleet_file(document, file)
        # A mistake elsewhere must not block commands such as a rollback.
        top = Fields(document, file)
        table = top.subtable("fleet").table
        settings = {key: table[key] for key in ("name", "depot") if key in table}
        fleet = parse_fleet_file({"fleet": settings}, file)
        return replace(fleet, hosts=parse_hosts(top.subtable("hosts")))
    except SteadError as error:
        warn(f"ignoring {error}")
        return None


@contextmanager
def connect_supervisors(
    fleet: FleetFile, path: str, arguments: Sequence[str], host: str, *, is_per_host: bool
) -> Iterator[list[str]]:
    """Relay supervisor requests over SSH, and yield the options to put before the command."""
    needs_host = is_per_host and not host
    if needs_host and path not in ANY_HOST_COMMANDS | ALL_HOSTS_COMMANDS:
        raise UsageError(
            f"stead {path}",
            f"applies to one host of {fleet.source}",
            next=f"name the host: stead --on {fleet.ssh_hosts[0]} {path} …",
        )
    with Connections(fleet) as connections, use_relay(fleet.source, connections.relay):
        if needs_host and path in ANY_HOST_COMMANDS:
            connections.choose_contact(list_service_hosts(fleet, arguments) or fleet.ssh_hosts)
            say(f"on {connections.contact}; choose another host with stead --on HOST {path}")
        else:
            say(f"using the fleet {fleet.name} from {fleet.source}")
        if not is_per_host and not host:
            # Some requests about a group, such as a rollout, need a host that runs its service.
            preferred = list_service_hosts(fleet, arguments)
            connections.choose_contact(dict.fromkeys([*preferred, *fleet.ssh_hosts]))
        if (needs_host and path in ALL_HOSTS_COMMANDS) or host == "all":
            # Logins may prompt, so they must not count toward the timeout of each host.
            connections.try_each(connections.open_member)
            connections.skips_removed_hosts = True
        yield ["--on", "all"] if needs_host and path in ALL_HOSTS_COMMANDS else []


def list_service_hosts(fleet: FleetFile, arguments: Sequence[str]) -> list[str]:
    """Return the SSH hosts of the services that a command line names."""
    names = {part.partition(".")[0] for argument in arguments for part in argument.split("/")}
    roles = {role for name in names & fleet.services.keys() for role in fleet.services[name].roles}
    return [host for host in fleet.list_hosts(roles) if host in fleet.ssh_hosts]


@contextmanager
def connect_depot(fleet: FleetFile) -> Iterator[None]:
    """Make the fleet's depot the default of this process, through SSH if Stead runs that depot."""
    if fleet.depot_url:
        say(f"using {fleet.depot_url} from {fleet.source}; to send your token, set STEAD_DEPOT_URL")
        with use_default_depot(DefaultDepot(fleet.depot_url)):
            yield
        return
    if not (entry := find_depot_host(fleet)):
        yield
        return
    with Connections(fleet) as connections:
        host = connections.open_agent(entry)
        access = host.call(GrantDepotAccess())

        class Relay(BaseRequestHandler):
            def handle(self) -> None:
                host.ssh.relay(self.request, DEPOT_PORT)

        with serve(Relay) as port:
            url = f"https://{LOOPBACK}:{port}"
            say(f"{url} is an SSH tunnel to the depot on {host.label}")
            with use_default_depot(DefaultDepot(url, access.token, access.authority)):
                yield
