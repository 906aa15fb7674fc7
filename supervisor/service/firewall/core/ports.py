"""Decide which of the host's ports belong to which isolated service.

- A port belongs to the service that listens on it. If others listen on the same port at other
  addresses, only the service's own addresses belong to it.
- While nothing listens on a port, it stays with its last owner, so that a restart changes no rule.
  A port that has had no owner belongs to the first service that declares it.
- An undeclared UDP socket in the ephemeral range is taken for a client, which needs its responses.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import ip_address
from typing import Final, NamedTuple

from supervisor.model.groups.exposure import TCP, UDP, Port
from supervisor.model.spec.publication import Publication

# This port is never closed in advance, because sshd may start later than the supervisor.
SSH_PORT: Final = Port(TCP, 22)
OTHER_PROGRAM: Final = ""  # The owner of a socket that belongs to no isolated service.


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalService:
    """What the firewall knows about a service on this host, whether or not it is isolated.

    `uids` are the users of its processes, of which there are two while its user changes. `own_uid`
    is the user that only this isolated service has, if there is one.
    """

    name: str
    group: str
    uids: tuple[int, ...]
    binds: tuple[str, ...] = ()
    receives_routes: bool = False
    is_isolated: bool = False
    is_stopped: bool = False
    own_uid: int | None = None
    declared_ports: tuple[Port, ...] = ()
    web_ports: tuple[int, ...] = ()
    publications: tuple[Publication, ...] = ()


class Listener(NamedTuple):
    """A listening socket, with the name of its isolated service or OTHER_PROGRAM."""

    port: Port
    owner: str


class Assignment(NamedTuple):
    """The ports of each service, and the last owners to pass to the next call of `assign_ports`."""

    ports: dict[str, tuple[Port, ...]]
    last_owners: dict[Port, str]


def assign_ports(
    services: Sequence[LocalService],
    listeners: Iterable[Listener],
    last_owners: Mapping[Port, str],
    ephemeral: range,
) -> Assignment:
    """Assign ports to services. `ephemeral` is the range from which the kernel chooses ports."""
    isolated = [service for service in services if service.is_isolated]
    running = {service.name: service for service in isolated if not service.is_stopped}
    declarers: dict[Port, list[str]] = defaultdict(list)
    for name, service in running.items():
        for port in service.declared_ports:
            declarers[port].append(name)
    listeners_by_port: dict[Port, list[Listener]] = defaultdict(list)
    for listener in listeners:
        listeners_by_port[listener.port._replace(address="")].append(listener)

    closed: list[Listener] = []
    owners: dict[Port, str] = {}
    for port, sockets in listeners_by_port.items():
        is_temporary = port.number in ephemeral and port not in declarers
        is_shared = len({listener.owner for listener in sockets}) > 1
        closed += _choose_endpoints(port, sockets, is_temporary=is_temporary, is_shared=is_shared)
        owner = OTHER_PROGRAM if is_shared else sockets[0].owner
        if port in declarers or (owner != OTHER_PROGRAM and not is_temporary):
            owners[port] = owner

    for port in {*declarers, *last_owners} - {*listeners_by_port, SSH_PORT}:
        candidates, last_owner = declarers.get(port, []), last_owners.get(port)
        if port.number in ephemeral and (port.protocol == UDP or not candidates):
            continue  # The kernel may give the port to any program.
        if last_owner == OTHER_PROGRAM and candidates:
            owners[port] = OTHER_PROGRAM
        elif last_owner in running and (last_owner in candidates or not candidates):
            owners[port] = last_owner
            closed.append(Listener(port, last_owner))
        elif candidates:
            closed.append(Listener(port, min(candidates)))
    ports = {
        service.name: tuple(sorted({port for port, owner in closed if owner == service.name}))
        for service in isolated
    }
    return Assignment(ports, owners)


def _choose_endpoints(
    port: Port, sockets: Iterable[Listener], *, is_temporary: bool, is_shared: bool
) -> Iterator[Listener]:
    """Yield what to close of a port that has listeners: all addresses, or those of a socket."""
    if is_temporary and port.protocol == UDP:
        return
    for endpoint, owner in sockets:
        # Other hosts are not told about a single address, so such a port causes no gossip.
        is_private = is_temporary and ip_address(endpoint.address).is_loopback
        yield Listener(endpoint if is_shared or is_private else port, owner)
