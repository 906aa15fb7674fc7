"""Read this host's view of the private network from the ring, and guard its address range."""

from __future__ import annotations

from contextlib import suppress
from ipaddress import IPv4Network
from typing import Final

from steadlib.errors import InputError
from supervisor.features.private_network import routes
from supervisor.features.private_network.rules import LinkFault, read_private_network
from supervisor.gossip.messages import Record
from supervisor.model.groups import config
from supervisor.model.groups.census_cache import RecordReader
from supervisor.model.messages.service_status import IsolationNotice
from supervisor.model.private_network import (
    NETWORK_GROUP,
    NETWORK_SERVICE,
    NO_NETWORK,
    PrivateNetwork,
)
from supervisor.model.spec.spec import ServiceGroup
from supervisor.service.host import HostResources
from supervisor.service.host_interfaces import HostPort
from supervisor.service.protection import NETWORK_CONFIG_KEY, BaseTunnel, Detour, TunnelProblem

GROUP: Final = ServiceGroup.parse(NETWORK_GROUP)


class Tunnel(BaseTunnel):
    """The local end of the private network. `NetworkMonitor` records its problems."""

    def __init__(self, host: HostResources) -> None:
        super().__init__(host.records)
        self._host = host
        self._cache = NetworkCache()
        self._tunnel_range: IPv4Network | None = None
        self.link_faults: tuple[LinkFault, ...] = ()

    def read_network(self) -> PrivateNetwork:
        network = self._cache.refresh(self._records, self._host.sys.member_id)
        if network.range != self._tunnel_range:
            self._replace_guard_route(network.range)
        return network

    def list_notices(self) -> list[IsolationNotice]:
        return []

    def list_detours(self) -> list[Detour]:
        return [
            Detour(fault.member_id, fault.link.preferred, fault.link.endpoint)
            for fault in self.link_faults
            if fault.link is not None and not fault.is_broken
        ]

    def set_problem(self, problem: TunnelProblem, faults: tuple[LinkFault, ...] = ()) -> None:
        if problem and not self.problem:
            self._host.journal.write("service", NETWORK_SERVICE, str(problem), level="warning")
        self.problem, self.link_faults = problem, faults

    def _replace_guard_route(self, tunnel_range: IPv4Network | None) -> None:
        """Keep packets for a range inside the tunnel, before any service learns its addresses."""
        previous_range, self._tunnel_range = self._tunnel_range, tunnel_range
        with suppress(OSError):  # NetworkMonitor tries again, and reports a failure.
            if previous_range is not None:
                routes.remove_private_network()
            if tunnel_range is not None:
                routes.add_guard_route(tunnel_range)


def get_tunnel(host: HostPort) -> Tunnel:
    assert isinstance(host.tunnel, Tunnel)
    return host.tunnel


class NetworkCache:
    """The private network, which is parsed once for each version of its configuration."""

    def __init__(self) -> None:
        self._record: Record | None = None
        self._network = NO_NETWORK

    def refresh(self, records: RecordReader, member_id: str) -> PrivateNetwork:
        if (record := records.get(NETWORK_CONFIG_KEY)) is not self._record:
            self._record, self._network = record, read_newest_network(records, member_id)
        return self._network


def read_newest_network(records: RecordReader, member_id: str) -> PrivateNetwork:
    """Read the newest valid version, so that a mistake moves no traffic out of the tunnel."""
    for record in records.history(NETWORK_CONFIG_KEY):
        if record.body is None:
            break
        with suppress(InputError, ValueError):
            return read_private_network(config.parse_record(record).parse_table(GROUP), member_id)
    return NO_NETWORK
