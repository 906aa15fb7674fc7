"""Decide which members of service groups this host reaches through the private network.

The package `private-network` runs a WireGuard tunnel between hosts. The configuration of its group
assigns the keys and addresses, so that only operators can change them in a locked ring.

Members always publish their ring address. A host replaces that address in its own census, and only
if it shares a network with the member's host. Hosts without a tunnel therefore keep working.

In a fleet, a service's spec says whether it uses the tunnel, and each member publishes which of the
two addresses its process has. The traffic thus enters and leaves the tunnel with a rollout.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from ipaddress import IPv4Address, IPv4Network
from typing import Final

import msgspec
from msgspec import Struct

from supervisor.model.private_network import (
    DEFAULT_PORT,
    INTERFACE,
    NETWORK_GROUP,
    NETWORK_SERVICE,
    NO_NETWORK,
    PrivateNetwork,
)

STATUS_FILE: Final = "var/status.json"  # This path is relative to the service's directory.


class TunnelHost(Struct, frozen=True, rename="kebab"):
    """A host's tunnel address and key.

    Two hosts that both have an `endpoint` prefer it to the ring address. The `fallbacks` are tried
    in turn if neither works.
    """

    address: str
    public_key: str
    endpoint: str = ""
    fallbacks: tuple[str, ...] = ()


class Network(Struct, frozen=True):
    """A set of hosts, `peers`, that are connected to each other.

    The `users` reach each other's members of `groups` through the tunnel. A host becomes a user
    after its links have been tested. A fleet has `groups` only if Stead 0.5.0 has created its
    network, and a service's spec overrides them.
    """

    peers: tuple[str, ...] = ()
    users: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()


class NetworkConfig(Struct, frozen=True):
    """The configuration of NETWORK_GROUP. Hosts are identified by their member IDs."""

    range: str = ""
    port: int = DEFAULT_PORT
    hosts: dict[str, TunnelHost] = {}
    networks: dict[str, Network] = {}


class Link(Struct, frozen=True):
    """The result of probing a peer. `state` is "up", "mtu", "filtered" or "unreachable"."""

    endpoint: str = ""
    state: str = ""
    preferred: str = ""  # The endpoint that has failed, if the link works through a fallback.


class LinkFault(Struct, frozen=True):
    """A link to a live host that is broken, is missing, or works only through a fallback."""

    member_id: str
    link: Link | None

    @property
    def is_broken(self) -> bool:
        return self.link is None or self.link.state != "up"


class TunnelStatus(Struct, frozen=True):
    """The content of STATUS_FILE. `addresses` and `routes` belong to the other interfaces."""

    public_key: str
    implementation: str = ""
    error: str = ""
    addresses: tuple[str, ...] = ()
    routes: tuple[str, ...] = ()
    links: dict[str, Link] = {}


def read_private_network(table: Mapping[str, object], member_id: str) -> PrivateNetwork:
    """Return a host's view of a configuration. Raise ValueError if that is invalid."""
    config = msgspec.convert(table, NetworkConfig)
    if member_id not in config.hosts:
        return NO_NETWORK
    tunnel_range = IPv4Network(config.range)
    addresses = {member_id: config.hosts[member_id].address}
    users: dict[str, frozenset[str]] = {}
    for network in config.networks.values():
        peers = config.hosts.keys() & network.peers
        if member_id not in peers:
            continue
        addresses |= {peer: config.hosts[peer].address for peer in peers}
        for group in set(network.groups) - {NETWORK_GROUP} if member_id in network.users else ():
            users[group] = users.get(group, frozenset()) | peers.intersection(network.users)
    if any(IPv4Address(address) not in tunnel_range for address in addresses.values()):
        raise ValueError(f"an address is outside {tunnel_range}")
    for peer in addresses:
        bytes.fromhex(peer)  # This validates the member ID.
    linked = (
        frozenset(config.hosts).intersection(network.peers, network.users)
        for network in config.networks.values()
    )
    return PrivateNetwork(
        range=tunnel_range,
        port=config.port,
        addresses=addresses,
        users=users,
        linked_hosts=frozenset[str]().union(*(hosts for hosts in linked if member_id in hosts)),
    )


def describe_link(link: Link | None, peer: str, port: int) -> tuple[str, str]:
    """Return what is wrong with the link to a peer, and how to repair it."""
    if link is None:
        return f"has no tunnel to {peer}", f"start the service {NETWORK_SERVICE} on {peer}"
    if link.state == "mtu":
        return (
            f"loses large packets in the tunnel to {peer} at {link.endpoint}",
            f"raise the MTU of the path to 1,280, or lower `mtu` in the group {NETWORK_GROUP}",
        )
    if link.state == "filtered":
        return (
            f"has a tunnel to {peer}, but a firewall drops the packets inside it",
            f"accept traffic on {INTERFACE} on both hosts, as with `ufw allow in on {INTERFACE}`",
        )
    return (
        f"gets no response through the tunnel from {peer} at {link.endpoint}",
        f"allow UDP port {port} between the hosts",
    )


def list_broken_links(
    network: PrivateNetwork, status: TunnelStatus, live_peers: Collection[str]
) -> list[str]:
    """Return the live hosts to which this host would send traffic, but whose link is not up."""
    users = network.linked_hosts.union(*network.users.values())
    return sorted(
        peer
        for peer in users.intersection(live_peers)
        if status.links.get(peer, Link()).state != "up"
    )
