"""Report a broken private network, and restore its guard route if another program deletes it."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Final

import msgspec

from supervisor.base import clock
from supervisor.base.condition import ChangeWatch, sleep_until_tick
from supervisor.base.part import HostPart
from supervisor.features.private_network import routes
from supervisor.features.private_network.rules import (
    STATUS_FILE,
    LinkFault,
    TunnelStatus,
    describe_link,
    list_broken_links,
)
from supervisor.features.private_network.tunnel import get_tunnel
from supervisor.gossip.messages import MemberHealth
from supervisor.model.private_network import NETWORK_GROUP, NETWORK_SERVICE, PrivateNetwork
from supervisor.model.storage.spec_store import get_file_stamp
from supervisor.service.protection import NO_PROBLEM, TunnelProblem

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

INTERVAL_S: Final = 1.0
# A new link can need a second handshake, which follows the first after five seconds.
GRACE_S: Final = 7.0


class NetworkMonitor(HostPart):
    """The part that marks the service `private-network` as degraded while traffic cannot pass."""

    name = "private network"

    def __init__(self, host: HostPort) -> None:
        self._host = host
        self._tunnel = get_tunnel(host)
        self._faults: tuple[LinkFault, ...] = ()  # The faults that have outlasted the grace period.
        self._fault_times: dict[tuple[str, bool], float] = {}  # By member ID and `is_broken`.

    async def run(self) -> None:
        host = self._host
        worked_at = clock.now()
        changes = ChangeWatch(host.sync.services_notified)
        path = str(host.root.service(NETWORK_SERVICE) / STATUS_FILE)
        may_have_interface = False
        while True:
            network = host.census.network
            if network.range is None:
                # Until it stops, a tunnel with outdated settings creates its interface again.
                if may_have_interface and NETWORK_SERVICE not in host.services:
                    may_have_interface = False
                    with suppress(OSError):  # The next reboot removes the interface as well.
                        routes.remove_private_network()
                self._track_faults([])
                self._tunnel.set_problem(NO_PROBLEM)
                await host.sync.services_notified.wait()
                worked_at = clock.now()
                continue
            may_have_interface = True
            stamp = get_file_stamp(path)
            problem = await self._find_problem(network)
            self._tunnel.set_problem(
                problem if clock.now() - worked_at > GRACE_S else NO_PROBLEM, self._faults
            )
            await sleep_until_tick(INTERVAL_S)
            if problem:
                continue
            with suppress(OSError):  # The next round reports the error.
                while (
                    not (changes.consume_if_due() or self._fault_times)
                    and host.census.network is network
                    and get_file_stamp(path) == stamp
                ):
                    routes.add_guard_route(network.range)
                    await sleep_until_tick(INTERVAL_S)
            worked_at = clock.now() - INTERVAL_S

    def _track_faults(self, faults: list[LinkFault]) -> None:
        now = clock.now()
        current = {(fault.member_id, fault.is_broken): fault for fault in faults}
        self._fault_times = {key: self._fault_times.get(key, now) for key in current}
        self._faults = tuple(
            fault for key, fault in current.items() if now - self._fault_times[key] > GRACE_S
        )

    async def _find_problem(self, network: PrivateNetwork) -> TunnelProblem:
        host = self._host
        assert network.range is not None
        path = host.root.service(NETWORK_SERVICE) / STATUS_FILE
        try:
            routes.add_guard_route(network.range)
        except OSError as error:
            cause = f"cannot add the route that keeps {network.range} inside the tunnel: {error}"
            return TunnelProblem(cause)
        try:
            text = await asyncio.to_thread(path.read_bytes)
            status = msgspec.json.decode(text, type=TunnelStatus)
        except (OSError, msgspec.DecodeError) as error:
            return TunnelProblem(f"cannot read the state of the tunnel: {error}")
        live_peers = [
            peer
            for peer in network.addresses.keys() - {host.sys.member_id}
            if host.ring.get_member_health(bytes.fromhex(peer)) is MemberHealth.ALIVE
        ]
        broken_links = list_broken_links(network, status, live_peers)
        fallbacks = [peer for peer, link in status.links.items() if link.preferred]
        self._track_faults(
            [LinkFault(peer, status.links.get(peer)) for peer in (*broken_links, *fallbacks)]
        )
        if status.error or not broken_links:
            return TunnelProblem(status.error)
        peer, *others = broken_links
        names = {
            member.sys.member_id: member.sys.hostname
            for member in host.census.members(NETWORK_GROUP)
        }
        name = names.get(peer, network.addresses[peer])
        cause, advice = describe_link(status.links.get(peer), name, network.port)
        suffix = f", and {len(others)} more links are broken" if others else ""
        return TunnelProblem(f"this host {cause}{suffix}", advice)
