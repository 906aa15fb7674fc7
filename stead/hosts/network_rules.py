"""Choose the addresses and endpoints of a private network, and edit its configuration.

A ring has one configuration, in which its fleet and each of its projects have their own network.
Hosts are identified by their member IDs.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from ipaddress import IPv4Address, IPv4Network
from typing import Final
from zlib import crc32

from msgspec import to_builtins
from msgspec.structs import replace

from stead.hosts.address_rules import PRIVATE_NETWORKS, VPN_NETWORK, is_private
from supervisor.features.private_network.rules import (
    Network,
    NetworkConfig,
    TunnelHost,
    TunnelStatus,
)

# The last range is reserved for benchmarks, so it is free even if hosts route all private ranges.
RANGES: Final = ("10.213.0.0/20", "10.157.0.0/20", "192.168.208.0/20", "198.19.240.0/20")
# Shorter prefixes are default routes, such as the two halves of 0.0.0.0/0 that a VPN adds.
SPECIFIC_PREFIX_MIN: Final = 8
FALLBACKS_MAX: Final = 4  # Each path that fails prolongs an outage by seven seconds.

Statuses = Mapping[str, TunnelStatus]


def list_used_networks(status: TunnelStatus) -> list[IPv4Network]:
    networks = (IPv4Network(text, strict=False) for text in (*status.routes, *status.addresses))
    return [network for network in networks if network.prefixlen >= SPECIFIC_PREFIX_MIN]


def find_collision(tunnel_range: str, status: TunnelStatus) -> IPv4Network | None:
    """Return a route or address of a host that overlaps the range."""
    return next(filter(IPv4Network(tunnel_range).overlaps, list_used_networks(status)), None)


def is_valid_range(text: str) -> bool:
    """Return whether the text is an IPv4 network in CIDR notation, without host bits."""
    try:
        return str(IPv4Network(text)) == text
    except ValueError:
        return False


def choose_range(config: NetworkConfig, statuses: Statuses) -> str:
    """Return the configured range, or else one that no host uses, if there is any.

    One of RANGES that is left from a former network is replaced if it now overlaps a route.
    """
    if config.range and (config.hosts or config.range not in RANGES):
        return config.range
    return min(
        filter(None, (config.range, *RANGES)),
        key=lambda text: any(find_collision(text, status) for status in statuses.values()),
    )


def choose_address(config: NetworkConfig, member_id: str) -> str:
    """Return a free address, or "" if there is none.

    The search starts at a hash of the ID. A new host thus rarely gets the address of a former host,
    or one that another command assigns at the same time.
    """
    network = IPv4Network(config.range)
    taken = {host.address for host in config.hosts.values()}
    count, start = network.num_addresses - 2, crc32(member_id.encode())
    candidates = (str(network[1 + (start + offset) % count]) for offset in range(count))
    return next((address for address in candidates if address not in taken), "")


def list_fallbacks(member_id: str, statuses: Statuses) -> tuple[str, ...]:
    """Return the addresses at which other hosts may reach a host: private, public, then VPN."""
    others = [status for other, status in statuses.items() if other != member_id]
    routes = [network for status in others for network in list_used_networks(status)]
    private, public, vpn = list[str](), list[str](), list[str]()
    for text in statuses[member_id].addresses:
        if any(text in status.addresses for status in others):  # Such as Docker's bridge.
            continue
        address = IPv4Address(text)
        if not any(address in network for network in (*PRIVATE_NETWORKS, VPN_NETWORK)):
            public.append(text)
        elif any(address in route for route in routes):
            (vpn if address in VPN_NETWORK else private).append(text)
    return (*private, *public, *vpn)[:FALLBACKS_MAX]


def choose_endpoint(member_id: str, current: str, statuses: Statuses) -> str:
    """Return the private address to which a peer has fallen back, or else a private `current`."""
    links = filter(None, (status.links.get(member_id) for status in statuses.values()))
    working = [link.endpoint for link in links if link.preferred]
    return next(filter(is_private, (*working, current)), "")


def list_users(config: NetworkConfig) -> set[str]:
    """Return the hosts whose tunnel is in use. Any other endpoint may never have passed a test."""
    return {user for network in config.networks.values() for user in network.users}


def list_failed_peers(statuses: Statuses) -> set[str]:
    """Return the hosts that another of these hosts does not reach on the preferred path."""
    return {
        peer
        for status in statuses.values()
        for peer, link in status.links.items()
        if peer in statuses and (link.state != "up" or link.preferred)
    }


def with_peers(
    config: NetworkConfig,
    name: str,
    statuses: Statuses,
    outdated: Collection[str] = (),
    stated: Collection[str] = (),
) -> NetworkConfig:
    """Connect hosts to a network without moving traffic. Known hosts keep their addresses.

    The paths of the `outdated` hosts are chosen again. New hosts, and those whose address the user
    has `stated`, prefer their ring address.
    """
    config = replace(config, range=choose_range(config, statuses))
    for member_id, status in sorted(statuses.items()):
        host = config.hosts.get(member_id) or TunnelHost(choose_address(config, member_id), "", "")
        is_new = member_id not in list_users(config)
        if is_new or member_id in outdated:
            endpoint = choose_endpoint(member_id, host.endpoint, statuses)
            host = replace(host, endpoint=endpoint, fallbacks=list_fallbacks(member_id, statuses))
        if is_new or member_id in stated:
            host = replace(host, endpoint="")
        host = replace(host, public_key=status.public_key)
        config = replace(config, hosts={**config.hosts, member_id: host})
    network = config.networks.get(name, Network())
    network = replace(network, peers=tuple(sorted({*network.peers, *statuses})))
    return replace(config, networks={**config.networks, name: network})


def with_users(
    config: NetworkConfig, name: str, users: Collection[str], groups: Collection[str]
) -> NetworkConfig:
    network = replace(config.networks[name], users=tuple(sorted(users)), groups=tuple(groups))
    return replace(config, networks={**config.networks, name: network})


def without_peers(config: NetworkConfig, name: str, member_ids: Collection[str]) -> NetworkConfig:
    """Remove hosts from a network, and forget those that belong to no other network."""
    networks = dict(config.networks)
    network = networks.pop(name, Network())
    if peers := tuple(peer for peer in network.peers if peer not in member_ids):
        users = tuple(user for user in network.users if user in peers)
        networks[name] = replace(network, peers=peers, users=users)
    unused = set(member_ids).difference(*(other.peers for other in networks.values()))
    hosts = {member_id: host for member_id, host in config.hosts.items() if member_id not in unused}
    return replace(config, hosts=hosts, networks=networks)


def without_former_identities(
    config: NetworkConfig, statuses: Statuses, absent_ids: Collection[str]
) -> NetworkConfig:
    """Remove the absent members whose key one of these hosts has, as after a disk snapshot."""
    keys = {status.public_key for status in statuses.values()}
    former_ids = [
        member_id
        for member_id, host in config.hosts.items()
        if member_id in absent_ids and member_id not in statuses and host.public_key in keys
    ]
    for name in config.networks if former_ids else ():
        config = without_peers(config, name, former_ids)
    return config


def diff_configs(old: NetworkConfig, new: NetworkConfig) -> tuple[dict[str, object], list[str]]:
    """Return the values to set and the keys to unset, so that concurrent changes are kept."""
    changes: dict[str, object] = {} if new.range == old.range else {"range": new.range}
    removed: list[str] = []
    for table in ("hosts", "networks"):
        before, after = getattr(old, table), getattr(new, table)
        if changed := {key: value for key, value in after.items() if before.get(key) != value}:
            entries = changes[table] = to_builtins(changed)
            for key in changed if table == "hosts" else ():
                if not after[key].fallbacks:
                    del entries[key]["fallbacks"]  # An empty list is not stored.
                    if key in before and before[key].fallbacks:
                        removed.append(f"hosts.{key}.fallbacks")
        removed += [f"{table}.{key}" for key in before if key not in after]
    return changes, removed
