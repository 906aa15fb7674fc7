"""Describe this host's services and listening sockets for the firewall."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.runtime.listen import UDP_PREFIX, parse_listen_address
from steadlib.errors import SteadError
from steadlib.limits import HOLDER_SERVICES_MAX
from steadlib.linux.service_user import NOBODY
from supervisor.features.firewall.core.peers import list_addresses, normalize_address
from supervisor.features.firewall.core.ports import OTHER_PROGRAM, Listener, LocalService
from supervisor.gossip.membership.members import RingMember
from supervisor.holder import sock_diag
from supervisor.holder.client.holder_sockets import fetch_sockets
from supervisor.model.groups.census import Sys
from supervisor.model.groups.exposure import TCP, UDP, Port
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.private_network import PrivateNetwork
from supervisor.model.template_rendering.core.context import collect_exports
from supervisor.model.template_rendering.disclosure import is_port, parse_port
from supervisor.model.template_rendering.release import build_web_table, choose_account
from supervisor.ring.netlink import read_network
from supervisor.service.host import HostResources
from supervisor.service.instance import Service
from supervisor.service.run.run import ServiceRun

DEFAULT_EPHEMERAL_PORTS: Final = range(32768, 61000)


def list_runs(service: Service) -> list[ServiceRun]:
    """Return the current run and, during a zero-downtime update, that of the old instance."""
    if (replaced := service.overlap.replaced_instance) is not None:
        return [service.run, replaced[0]]
    return [run for run in (service.run, service.overlap.serving_old_run) if run is not None]


def describe_services(
    services: Mapping[str, Service], previous: Iterable[LocalService]
) -> tuple[LocalService, ...]:
    """Describe all services. One that has not rendered its files keeps its previous description."""
    known = {service.name: service for service in previous}
    descriptions: list[LocalService] = []
    for name, service in sorted(services.items()):
        description = known.get(name)
        if description is None or service.run.rendering is not None:
            description = _describe_service(service)
        spec = service.spec
        description = description or LocalService(name=name, group="", uids=())
        if service.is_down or not description.uids:
            description = _with_spec_user(description, service)
        descriptions.append(
            replace(
                description,
                group=str(spec.service_group),
                binds=tuple(bind.group for bind in spec.binds),
                is_isolated=description.is_isolated and spec.isolate,
                is_stopped=not spec.should_run and service.is_down,
                publications=spec.publish,
            )
        )
    return tuple(descriptions)


@lru_cache(maxsize=HOLDER_SERVICES_MAX)
def _read_package(tree: InstalledTree, release: Ident) -> InstalledPackage:
    return tree.get(release)


def _with_spec_user(description: LocalService, service: Service) -> LocalService:
    """Return the description with the user that `svc exec` would choose, if that user exists."""
    host, spec = service.host, service.spec
    if service.release is None:
        return description
    try:
        package = _read_package(host.installed_packages, service.release)
        uid = choose_account(host.root, spec, package, can_switch=True).uid
    except OSError, SteadError:
        return description
    if spec.isolate and uid == NOBODY:
        return description
    return replace(
        description,
        uids=(os.geteuid() if uid is None else uid,),
        is_isolated=spec.isolate,
        own_uid=uid if spec.isolate else None,
    )


def _describe_service(service: Service) -> LocalService | None:
    prepared, spec = service.run.prepared, service.spec
    if prepared is None or service.run.cfg is None:
        return None
    runs = list_runs(service)
    all_runs = [*runs, *(process.run for process in service.processes.values())]
    uids = {run.prepared.account.uid for run in all_runs if run.prepared is not None}
    description = LocalService(
        name=service.name,
        group=str(spec.service_group),
        uids=tuple(sorted(os.geteuid() if uid is None else uid for uid in uids)),
        receives_routes=prepared.receives_routes,
    )
    if not spec.isolate:
        return description
    web_ports: set[int] = set()
    for run in runs:
        for cfg in (run.cfg, run.applied_cfg):
            with suppress(SteadError):
                if run.prepared and cfg and (web := build_web_table(spec, run.prepared, cfg)):
                    web_ports.add(web.port)
    return replace(
        description,
        is_isolated=True,
        own_uid=prepared.account.uid if prepared.private_view is not None else None,
        declared_ports=tuple(sorted({port for run in runs for port in _list_declared_ports(run)})),
        web_ports=tuple(sorted(web_ports)),
    )


def _list_declared_ports(run: ServiceRun) -> Iterator[Port]:
    if run.prepared is None or run.cfg is None:
        return
    metadata = run.prepared.package.metadata
    numbers = [
        parse_port(value)
        for name, value in collect_exports(metadata, run.cfg).items()
        if is_port(f"{name} {metadata.exports[name]}", value)
        or parse_port(value) in metadata.exposes
    ]
    # `exposes` holds the default values of exports, which the configuration may have changed.
    for number in filter(None, numbers or metadata.exposes):
        yield from (Port(TCP, number), Port(UDP, number))
    if run.rendering is not None:
        with suppress(SteadError):  # The start reports an invalid address.
            for address in run.prepared.render_listen_addresses(run.rendering.context):
                protocol = UDP if address.startswith(UDP_PREFIX) else TCP
                yield Port(protocol, parse_listen_address(address)[1])


def read_ephemeral_ports() -> range:
    try:
        first, last = Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()
    except OSError:
        return DEFAULT_EPHEMERAL_PORTS
    return range(int(first), int(last) + 1)


def is_behind_nat(sys: Sys) -> bool:
    """Return whether the host advertises an address that none of its interfaces has."""
    assigned = list_addresses(*(address.host for address in read_network().assigned))
    return not set(list_addresses(sys.ip, sys.gossip_ip)) <= set(assigned)


def list_member_addresses(member: RingMember, network: PrivateNetwork) -> tuple[str, ...]:
    """Return a member's ring address and its tunnel address."""
    try:
        return list_addresses(member.announcement.host, network.addresses.get(member.id.hex(), ""))
    except ValueError:  # One member's invalid address must not block all updates.
        return ()


def _list_sockets() -> list[tuple[Port, sock_diag.SocketInfo]]:
    return [
        (Port(name, info.port), info)
        for name, protocol, state in (
            (TCP, socket.IPPROTO_TCP, sock_diag.LISTENING),
            (UDP, socket.IPPROTO_UDP, sock_diag.UNCONNECTED),
        )
        for info in sock_diag.iter_sockets(protocol, state)
    ]


def _identify(sockets: list[tuple[Port, sock_diag.SocketInfo]]) -> set[tuple[Port, str, int, int]]:
    return {(port, info.address, info.uid, info.inode) for port, info in sockets}


class SocketScanner:
    """A reader of the host's listening sockets, which finds the service of each socket.

    A socket belongs to a service if it has the service's own user, or if the holder keeps it for
    the service. The holder's sockets have the supervisor's user.
    """

    def __init__(self, host: HostResources) -> None:
        self._host = host
        self._holder_sockets: dict[int, str] = {}  # The service of each inode.
        self._scanned: set[tuple[Port, str, int, int]] | None = None

    def is_outdated(self) -> bool:
        """Return whether the sockets or their owners may have changed since the last scan."""
        states = (service.machine.state for service in self._host.services.values())
        return ServiceState.STARTING in states or _identify(_list_sockets()) != self._scanned

    async def scan(
        self, services: Sequence[LocalService], closed_ports: Mapping[str, Sequence[Port]]
    ) -> list[Listener]:
        """Return all listening sockets. Raise OSError or SteadError if they cannot be listed."""
        self._scanned = None
        sockets = _list_sockets()
        isolated = {service.name: service for service in services if service.is_isolated}
        owners = {
            info.inode: name
            for _, info in sockets
            if (name := self._holder_sockets.get(info.inode)) in isolated
        }
        unknown = {
            port for port, info in sockets if info.uid == os.geteuid() and info.inode not in owners
        }
        opening: dict[Port, str] = {}
        queries: list[tuple[str, str]] = []
        for name, description in isolated.items():
            service, closed = self._host.services[name], closed_ports.get(name, ())
            if not any(run.prepared and run.prepared.listen for run in list_runs(service)):
                continue
            if service.machine.state is ServiceState.STARTING and service.run.process.pid is None:
                # The supervisor may have opened a socket that has not reached the holder yet.
                opening |= dict.fromkeys(closed, name)
            if not unknown.isdisjoint((*description.declared_ports, *closed)):
                queries += [(name, run.process.holder_name) for run in list_runs(service)]
        for name, holder_name in queries:
            owners |= dict.fromkeys(await asyncio.to_thread(self._fetch_inodes, holder_name), name)
        self._holder_sockets, self._scanned = owners, _identify(sockets)
        users = {item.own_uid: name for name, item in isolated.items()}
        return [
            Listener(
                port._replace(address=normalize_address(info.address)),
                owners.get(info.inode)
                or users.get(info.uid)
                or (opening.get(port, OTHER_PROGRAM) if port in unknown else OTHER_PROGRAM),
            )
            for port, info in sockets
        ]

    def _fetch_inodes(self, holder_name: str) -> list[int]:
        inodes: list[int] = []
        for _, listener in fetch_sockets(self._host.settings.holder_socket, holder_name):
            with listener:
                inodes.append(os.fstat(listener.fileno()).st_ino)
        return inodes
