"""Send a command's requests to the selected fleet's supervisors or depot.

The user selects a fleet with `--env`, or by running the command beside fleet.toml. The file's
[hosts] decide the *destination*:

    Destination    [hosts]            Requests go
    SSH_HOSTS      root@web1, ...     over SSH to one of these hosts
    AWS            none               over SSH through Session Manager to an instance
    THIS_MACHINE   only localhost     to the supervisor that `stead apply` has started here
    SUPERVISOR     web1, ...          to STEAD_SUP_URL, or else to this machine's own supervisor

`--on HOST` is the global option that runs a command on one host of the ring, or on `all` of them.
`Ring(root=None)` is a client for the supervisor that this option and the variables select.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Final, assert_never

import click

from depot.address import parse_server
from depot.client.default_depot import DefaultDepot, use_default_depot
from stead.environments import DEPOT_VARIABLES, TARGET_VARIABLES
from stead.fleet.destination import Destination, can_log_in, choose_destination
from stead.fleet.fleet_file import FleetFile
from stead.fleet.ring import Ring
from steadlib.cli.console import say
from steadlib.errors import ConflictError, NotFoundError, UnavailableError
from supervisor.fleet.messages import FleetState, GetFleet

NO_DEPOT_URL: Final = "-"  # A placeholder that matches no real server.


@contextmanager
def connect_supervisors(
    fleet: FleetFile, path: str, arguments: Sequence[str], host: str, *, is_per_host: bool
) -> Iterator[list[str]]:
    """Direct the requests of a command to the fleet, and yield the options to put before it.

    For `stead --on web1 svc stop shop`, `path` is "svc stop", `arguments` is ["shop"], `host` is
    "web1", and the result is ["--on", "web1"]. `is_per_host` says that the command concerns one
    host, not the whole ring. With SSH hosts, `stead svc status` thus becomes `stead --on all svc
    status`.
    """
    destination = choose_destination(fleet)
    match destination:
        case Destination.SSH_HOSTS | Destination.AWS:
            from stead.fleet.ssh import commands

            with commands.relay_requests(
                fleet, path, arguments, host, is_per_host=is_per_host
            ) as default_options:
                yield [*default_options, *(["--on", host] if host else [])]
        case Destination.THIS_MACHINE:
            use_local_supervisor(fleet)
            yield []  # It has only one host.
        case Destination.SUPERVISOR:
            yield choose_remote_host(fleet, host)
        case _:
            assert_never(destination)


def use_local_supervisor(fleet: FleetFile) -> None:
    """Point all later requests of this process at the fleet's supervisor on this machine.

    This changes `os.environ`: it sets STEAD_ROOT, and removes the variables that name another
    supervisor, such as STEAD_SUP_URL.
    """
    from stead.fleet.local.machine import LocalMachine

    machine = LocalMachine(fleet)
    if machine.read_supervisor_build() is None:
        cause = "is not running on this machine"
        raise UnavailableError(f"the fleet {machine.ring}", cause, next="stead apply fleet.toml")
    say(f"using the fleet {machine.ring} from {fleet.source}")
    for name in TARGET_VARIABLES:
        os.environ.pop(name, None)
    os.environ["STEAD_ROOT"] = str(machine.root.path)


def choose_remote_host(fleet: FleetFile, host: str) -> list[str]:
    """Check that the supervisor is in the fleet's ring, and return the `--on` option, if any."""
    ring = Ring(root=None)
    # `Ring.send` keeps `--on` in Click's context. No command runs yet, so it gets an empty one.
    with click.Context(click.Command(name=None)):
        require_same_ring(fleet, ring.send(GetFleet()))
    say(f"using the fleet {fleet.name} from {fleet.source}")
    host = host or ring.remote_host
    return ["--on", host] if host else []


def require_same_ring(fleet: FleetFile, state: FleetState) -> None:
    if fleet.name not in ("", state.ring):
        raise ConflictError(
            fleet.source,
            f"is for the ring {fleet.name!r}, but this command reaches {state.ring!r}",
            next="set STEAD_SUP_URL and STEAD_SUP_TOKEN for a host of that ring",
        )


def fetch_fleet_state(fleet: FleetFile) -> FleetState:
    """Return the declaration and the history of a fleet, wherever its hosts are."""
    destination = choose_destination(fleet)
    if can_log_in(fleet):
        from stead.fleet.ssh.connections import Connections

        with Connections(fleet) as connections:
            connections.choose_contact(connections.entries)
            return connections.open_contact().send(GetFleet())
    if destination is Destination.THIS_MACHINE:
        use_local_supervisor(fleet)
    state = Ring(root=None).send(GetFleet())
    require_same_ring(fleet, state)
    return state


@contextmanager
def connect_depot(fleet: FleetFile, *, is_explicit: bool) -> Iterator[None]:
    """Make the fleet's depot the default for the commands inside the `with` block.

    `is_explicit` says that the user has named the fleet, with `--env` or STEAD_ENV. The fleet must
    then have a depot, and a variable like STEAD_DEPOT_URL that names another one is removed from
    `os.environ`.
    """
    if is_explicit:
        fleet_server = parse_server(fleet.depot_url or NO_DEPOT_URL)
        for name in DEPOT_VARIABLES:
            if parse_server(os.environ.get(name, "")) != fleet_server:
                os.environ.pop(name, None)
    with find_depot(fleet) as depot:
        if depot is None and is_explicit:
            raise NotFoundError(fleet.source, "has no depot", next="pass the depot's --url")
        if depot is None:
            yield
            return
        with use_default_depot(depot):
            yield


@contextmanager
def find_depot(fleet: FleetFile) -> Iterator[DefaultDepot | None]:
    """Yield the depot that the file names, or else the one that Stead runs for it, or None."""
    destination = choose_destination(fleet)
    if fleet.depot_url:
        say(f"using {fleet.depot_url} from {fleet.source}; to send your token, set STEAD_DEPOT_URL")
        yield DefaultDepot(fleet.depot_url)
    elif can_log_in(fleet):
        from stead.fleet.ssh.commands import open_depot_tunnel

        with open_depot_tunnel(fleet) as depot:
            yield depot
    elif destination is Destination.THIS_MACHINE:
        from stead.fleet.local.machine import LocalMachine

        local = LocalMachine(fleet).depot
        if not local.is_running:
            raise UnavailableError("the depot", "is not running", next="stead apply fleet.toml")
        say(f"using the depot of the fleet {fleet.name} on this machine")
        yield DefaultDepot(local.url, local.token)
    else:
        yield None
