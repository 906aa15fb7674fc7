"""Decide which of the host's ports belong to which isolated service.

- A port belongs to the service that listens on it. If others listen on the same port at other
  addresses, only the service's own addresses belong to it.
- While nothing listens on a port, it stays with its last owner, so that a restart changes no rule.
  A port that has had no owner belongs to the first service that declares it.
- A service that shares a declared port with another program keeps its addresses while it restarts.
- An undeclared UDP socket in the ephemeral range is taken for a client, which needs its responses.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_address
from typing import Final, NamedTuple

from msgspec import Struct

from supervisor.model.groups.exposure import TCP, UDP, Port
from supervisor.model.spec.publication import Publication

# This port is never closed in advance, because sshd may start later than the supervisor.
SSH_PORT: Final = Port(TCP, 22)
OTHER_PROGRAM: Final = ""  # The owner of a socket that belongs to no isolated service.


class LocalService(Struct, frozen=True, kw_only=True):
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

    @property
    def has_shared_user(self) -> bool:
        """Whether it still has a user from before its isolation, whose sockets look foreign."""
        return any(uid not in (0, self.own_uid) for uid in self.uids)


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
        candidates = declarers.get(port, [])
        if candidates and port != SSH_PORT:
            sockets.extend(_list_idle_endpoints(port, sockets, candidates, last_owners))
        is_shared = len({listener.owner for listener in sockets}) > 1
        closed += _choose_endpoints(port, sockets, is_temporary=is_temporary, is_shared=is_shared)
        if not is_temporary:
            owners |= _choose_last_owners(port, sockets, [running[name] for name in candidates])

    remembered = (port for port in last_owners if not port.address)
    for port in {*declarers, *remembered} - {*listeners_by_port, SSH_PORT}:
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


def _choose_last_owners(
    port: Port, sockets: Sequence[Listener], declarers: Sequence[LocalService]
) -> dict[Port, str]:
    """Return the owners to remember for a port that has listeners, and for its shared addresses."""
    names = {item.owner for item in sockets}
    co_owners = names.intersection(service.name for service in declarers)
    if len(names) > 1 and co_owners:
        endpoints = {item.port: item.owner for item in sockets if item.owner in co_owners}
        return {**endpoints, port: min(co_owners)}
    owner = OTHER_PROGRAM if len(names) > 1 else sockets[0].owner
    is_converting = any(service.has_shared_user for service in declarers)
    if owner == OTHER_PROGRAM and (is_converting or not declarers):
        return {}
    return {port: owner}


def _list_idle_endpoints(
    port: Port,
    sockets: Sequence[Listener],
    declarers: Sequence[str],
    last_owners: Mapping[Port, str],
) -> list[Listener]:
    """Return the free addresses of a shared port whose services have stopped listening."""
    return [
        Listener(endpoint, owner)
        for endpoint, owner in last_owners.items()
        if endpoint.address
        and endpoint._replace(address="") == port
        and owner in declarers
        and not any(
            item.owner == owner or _overlaps(item.port.address, endpoint.address)
            for item in sockets
        )
    ]


def _overlaps(first: str, second: str) -> bool:
    """Return whether sockets at two addresses may receive the same packets."""
    addresses = {first, second}
    if "0.0.0.0" in addresses and ":" not in first + second:  # noqa: S104  Nothing binds here.
        return True
    return first == second or "::" in addresses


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
