"""Connect a command to the SSH hosts of the selected fleet, or to the depot on one of them.

- `--on HOST` chooses the host that receives the command's requests.
- Otherwise, a command about the ring goes to the *contact*, the first host that responds. The hosts
  of a service that the command names are tried first.
- A command about a single host needs `--on`, unless it is in one of the two sets below.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from socketserver import BaseRequestHandler
from typing import Final

from stead.files.fleet_file import (
    FleetFile,
    find_depot_host,
)
from stead.hosts.dashboard_tunnel import serve
from stead.hosts.fleet_operations import GrantDepotAccess
from stead.targets.ssh.connections import Connections
from steadlib.cli.console import say
from steadlib.cli.invocation import DepotAccess
from steadlib.errors import UsageError
from steadlib.http.connection import LOOPBACK
from supervisor.fleet.core.depot_access import DEPOT_PORT

# These commands concern one host but change nothing, so Stead may choose the host.
ANY_HOST_COMMANDS: Final = frozenset(
    {"export", "metrics", "ring members", "ring records", "ring status", "svc logs", "why"}
)
# Without `--on`, these commands run on every host.
ALL_HOSTS_COMMANDS: Final = frozenset({"doctor", "sup status", "svc status"})


def choose_receivers(
    connections: Connections, path: str, arguments: Sequence[str], host: str, *, is_per_host: bool
) -> list[str]:
    """Choose the hosts that receive a command, and return the options to put before it.

    For `stead --on web1 svc stop shop`, `path` is "svc stop", `arguments` is ["shop"] and `host` is
    "web1". `is_per_host` says that the command concerns one host, and not the whole ring.
    """
    fleet = connections.fleet
    names_member = path == "ring depart" and bool(arguments) and not arguments[0].startswith("-")
    needs_host = is_per_host and not (host or names_member)
    if needs_host and path not in ANY_HOST_COMMANDS | ALL_HOSTS_COMMANDS:
        entries = fleet.list_hosts(list_service_roles(fleet, arguments)) or fleet.ssh_hosts
        example = next(iter(entries), "HOST")
        raise UsageError(
            f"stead {path}",
            f"applies to one host of {fleet.source}",
            next=f"name the host: stead --on {example} {path} …",
        )
    if needs_host and path in ANY_HOST_COMMANDS:
        connections.choose_contact(
            list_service_hosts(connections, arguments) or connections.entries
        )
        name = connections.open_contact().shown_name
        say(f"on {name} of {fleet.name}; choose another host with stead --on HOST {path}")
    else:
        say(f"using the fleet {fleet.name} from {fleet.source}")
    if not is_per_host and not host:
        # Some requests about a group, such as a rollout, need a host that runs its service.
        preferred = list_service_hosts(connections, arguments)
        connections.choose_contact(dict.fromkeys([*preferred, *connections.entries]))
    if (needs_host and path in ALL_HOSTS_COMMANDS) or host == "all":
        # Logins may prompt, so they must not count toward the timeout of each host.
        connections.try_each(connections.open_member)
        connections.skips_removed_hosts = True
    return ["--on", "all"] if needs_host and path in ALL_HOSTS_COMMANDS else []


def list_service_hosts(connections: Connections, arguments: Sequence[str]) -> list[str]:
    """Return the hosts of the services that a command line names."""
    return connections.list_entries(list_service_roles(connections.fleet, arguments))


def list_service_roles(fleet: FleetFile, arguments: Sequence[str]) -> set[str]:
    names = {part.partition(".")[0] for argument in arguments for part in argument.split("/")}
    return {role for name in names & fleet.services.keys() for role in fleet.services[name].roles}


@contextmanager
def open_depot_tunnel(connections: Connections) -> Iterator[DepotAccess | None]:
    """Yield a tunnel to the depot that Stead runs for the fleet, or None if there is none."""
    fleet = connections.fleet
    if not (entry := find_depot_host(fleet) or find_shared_depot_host(connections)):
        yield None
        return
    host = connections.open_agent(entry)
    access = host.call(GrantDepotAccess())

    class Relay(BaseRequestHandler):
        def handle(self) -> None:
            host.ssh.relay(self.request, DEPOT_PORT)

    with serve(Relay) as port:
        url = f"{'https' if access.authority else 'http'}://{LOOPBACK}:{port}"
        say(f"{url} is an SSH tunnel to the depot of the fleet {fleet.name} on {host.shown_name}")
        yield DepotAccess(url, access.token, access.authority)


def find_shared_depot_host(connections: Connections) -> str:
    """Return the host that Stead has chosen for the depot, or "" if it is not in the file."""
    if connections.cloud is not None:
        return connections.cloud.find_depot()
    connections.choose_contact(connections.logins)
    entry = connections.read_fleet(connections.contact).declaration.depot_host
    return entry if entry in connections.logins else ""
