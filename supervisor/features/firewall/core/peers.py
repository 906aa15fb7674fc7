"""Extract from the census what the firewall needs to know about services on other hosts.

A peer has no state and no health, so that restarts, rollouts and lost gossip messages change no
rule. A host stops being a peer when it departs or the ring forgets it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from ipaddress import IPv6Address, ip_address

from msgspec import Struct
from msgspec.structs import replace

from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import Census, GroupMember
from supervisor.model.groups.exposure import Exposure
from supervisor.model.private_network import PrivateNetwork


class Peer(Struct, frozen=True, kw_only=True):
    """A service on another host. `exposure` is None unless it has closed ports."""

    member_id: str
    group: str
    addresses: tuple[str, ...]
    binds: tuple[str, ...] = ()
    receives_routes: bool = False
    exposure: Exposure | None = None


def normalize_address(text: str) -> str:
    """Return an address as packets carry it, without an IPv6 zone or an IPv4-mapped prefix."""
    address = ip_address(text.partition("%")[0])
    if isinstance(address, IPv6Address) and address.ipv4_mapped is not None:
        return str(address.ipv4_mapped)
    return str(address)


def list_addresses(*texts: str) -> tuple[str, ...]:
    """Return the distinct addresses under which a host can be reached from another host."""
    addresses = {ip_address(normalize_address(text)) for text in texts if text}
    return tuple(
        sorted(str(item) for item in addresses if not item.is_loopback and not item.is_unspecified)
    )


def describe_peer(member: GroupMember, network: PrivateNetwork) -> Peer:
    # A proxy has no tunnel address in the census, but its packets can come from that address.
    tunnel_address = network.addresses.get(member.sys.member_id, "")
    return Peer(
        member_id=member.sys.member_id,
        group=str(member.group),
        addresses=list_addresses(
            member.sys.ip, member.advertised_ip, member.sys.gossip_ip, tunnel_address
        ),
        binds=member.binds,
        receives_routes=member.receives_routes,
        exposure=member.exposure,
    )


def drop_reused_addresses(
    peers: tuple[Peer, ...], lost_ids: Collection[str], census: Census
) -> tuple[Peer, ...]:
    """Return the peers without those addresses of lost hosts that a reachable host has now."""
    if not lost_ids:
        return peers
    in_use = {
        address for peer in peers if peer.member_id not in lost_ids for address in peer.addresses
    }
    for group in census.groups:
        for member in census.reachable_members(group):
            in_use.update((member.sys.ip, member.advertised_ip, member.sys.gossip_ip))
    return tuple(
        replace(peer, addresses=tuple(item for item in peer.addresses if item not in in_use))
        if peer.member_id in lost_ids
        else peer
        for peer in peers
    )


class PeerIndex:
    """The peers of this host, updated only from the members that have changed."""

    def __init__(self, own_id: str) -> None:
        self.peers: tuple[Peer, ...] = ()
        self._own_id = own_id
        self._census = Census()
        self._needs_clients = False
        self._groups: dict[str, dict[str, tuple[GroupMember, Peer]]] = {}

    def refresh(self, census: Census, *, needs_clients: bool) -> None:
        """Update `peers`, which remains the same object if it is unchanged.

        Unless `needs_clients` is true, only the services with closed ports are peers.
        """
        if census is self._census and needs_clients == self._needs_clients:
            return
        has_changed = census.rebooting != self._census.rebooting
        if census.network is not self._census.network or needs_clients != self._needs_clients:
            self._needs_clients = needs_clients
            has_changed, self._groups, self._census = True, {}, Census()
        for name in self._groups.keys() - census.groups.keys():
            has_changed |= bool(self._groups.pop(name))
        for name, members in census.groups.items():
            if members is not self._census.groups.get(name):
                has_changed |= self._refresh_group(name, members, census.network)
        self._census = census
        if has_changed:
            # A rebooting host has no table yet, so its services count only as servers.
            rebooting = [
                replace(describe_peer(member, census.network), binds=(), receives_routes=False)
                for member in census.rebooting
                if member.exposure is not None
            ]
            listed = [peer for group in self._groups.values() for _, peer in group.values()]
            self.peers = (*listed, *rebooting)

    def _refresh_group(
        self, name: str, members: Iterable[GroupMember], network: PrivateNetwork
    ) -> bool:
        """Update the peers of one group, and return whether they have changed."""
        previous = self._groups.get(name, {})
        current: dict[str, tuple[GroupMember, Peer]] = {}
        has_changed = False
        for member in members:
            if member.exposure is None and not self._needs_clients:
                continue
            member_id = member.sys.member_id
            if member_id == self._own_id or member.host_health is MemberHealth.DEPARTED:
                continue
            entry = previous.get(member_id)
            if entry is None or entry[0] is not member:
                peer = describe_peer(member, network)
                has_changed |= entry is None or entry[1] != peer
                entry = member, peer
            current[member_id] = entry
        self._groups[name] = current
        return has_changed or len(current) != len(previous)
