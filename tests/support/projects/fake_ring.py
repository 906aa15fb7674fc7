"""An in-memory fake of a ring (a cluster of three hosts) for unit tests of its tunnels."""

from __future__ import annotations

import tomllib
from collections import defaultdict
from contextlib import suppress
from pathlib import Path
from typing import Any

import msgspec

from stead.files import variables
from stead.hosts.host import HostConnection
from stead.hosts.operations import ListVersions, ReadFile
from stead.hosts.plan_files import flatten
from steadlib.errors import ServiceError
from supervisor.features.private_network.rules import Link, TunnelStatus, read_private_network
from supervisor.gossip.keys.identity import MemberKey
from supervisor.model.messages import config, service
from supervisor.model.messages.service_status import GetStatus, ServiceRow
from supervisor.model.private_network import NETWORK_GROUP, NETWORK_SERVICE, PrivateNetwork


class FakeRing:
    """The state that all hosts share. `configs` holds each group's values by dotted key."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.configs = defaultdict[str, dict[str, Any]](dict)
        self.hosts = [FakeHost(self, number) for number in (1, 2, 3)]

    def read_config(self, group: str) -> dict[str, Any]:
        return variables.unflatten(self.configs[group])


class FakeHost(HostConnection):
    """A host whose services are ready at once. `links` replaces the results of its probes."""

    _ssh = None

    def __init__(self, ring: FakeRing, number: int) -> None:
        self.ring, self.key = ring, MemberKey(bytes([number]) * 32)
        self.id = self.label = f"web{number}"
        self.member_id, self.ring_ip = self.key.id.hex(), f"192.0.2.{number}"
        self.ring_address = f"{self.ring_ip}:9638"
        self.loaded: dict[str, str] = {}  # The ident of each service.
        self.broken: set[str] = set()  # The services that cannot start.
        self.links: dict[str, Link] | None = None

    @property
    def network(self) -> PrivateNetwork:
        with suppress(ValueError):
            return read_private_network(self.ring.read_config(NETWORK_GROUP), self.member_id)
        return PrivateNetwork()

    def resolve(self, group: str, other: FakeHost) -> str:
        """Return the `sys.ip` that this host sees for another host's member of a group."""
        return self.network.get_address(group, other.member_id) or other.ring_ip

    def describe_service(self, name: str) -> ServiceRow:
        return ServiceRow(
            service=name,
            ident=self.loaded[name],
            release=f"{self.loaded[name]}/1/20260101000000",
            state="starting" if name in self.broken else "ready",
            ready=name not in self.broken,
            address=self.resolve(f"{name}.default", self),
        )

    def probe(self) -> dict[str, Link]:
        return {
            peer.member_id: Link(state="unreachable" if NETWORK_SERVICE in peer.broken else "up")
            for peer in self.ring.hosts
            if peer is not self and peer.member_id in self.network.addresses
        }

    def send(self, request: Any, **_: Any) -> Any:
        match request:
            case GetStatus():
                return [self.describe_service(name) for name in self.loaded]
            case service.LoadService():
                name = request.options.name or request.ident.partition("/")[2]
                self.loaded[name] = request.ident
                self.send(service.StartService(name=name))
            case service.StartService():
                if request.name in self.broken:
                    raise ServiceError(request.name, "does not start")
            case service.UnloadService():
                del self.loaded[request.name]
            case config.ApplyConfig():
                values = self.ring.configs[request.group]
                values.update(flatten(tomllib.loads(request.body.decode())))
                prefixes = tuple(f"{key}." for key in request.unset)
                for key in [key for key in values if f"{key}.".startswith(prefixes)]:
                    del values[key]
            case _:
                raise NotImplementedError(request)
        return None

    def call(self, operation: Any, **options: Any) -> Any:
        match operation:
            case ReadFile():
                links = self.probe() if self.links is None else self.links
                options["sink"](msgspec.json.encode(TunnelStatus(self.id, links=links)))
            case ListVersions():
                return {}
            case _:
                raise NotImplementedError(operation)
        return None
