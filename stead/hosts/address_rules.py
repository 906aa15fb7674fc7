"""Choose the ring address of each host, at which the other hosts of a project reach it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import IPv4Network, ip_address
from typing import Final

from msgspec import Struct

from supervisor.model.addresses import is_usable


class HostAddresses(Struct, frozen=True, kw_only=True):
    """The known addresses of a host. An unknown address is empty."""

    label: str
    current: str
    assigned: Sequence[str] = ()  # The first address is that of the default route.
    stated: str = ""  # The entry in [addresses].
    ssh_server: str = ""  # The address at which the host received the SSH connection.
    ssh_target: str = ""  # The address to which SSH connected, which differs behind NAT.
    has_services: bool = False
    is_encrypted: bool = True  # Whether the project uses the private network.
    has_other_peers: bool = False  # Whether it reaches members that cannot test a new address.
    is_settled: bool = False  # Whether the ring already works with the current address.

    @property
    def first_choices(self) -> list[str]:
        kept = self.current if self.has_services or self.is_settled else ""
        return [address for address in (self.stated, kept) if address]


def list_candidates(host: HostAddresses, hosts: Sequence[HostAddresses]) -> list[str]:
    """Return the addresses that a host may advertise, in order of preference."""
    if host.has_other_peers:
        return [host.current]
    detected = [host.ssh_server, *host.assigned[:1], host.ssh_target]
    detected = [] if host.is_settled else [text for text in detected if text and is_usable(text)]
    if not host.is_encrypted and any(map(is_private, host.first_choices)):
        detected = list(filter(is_private, detected))
    # An administrators' VPN can expire, and many applications listen only on IPv4.
    detected.sort(key=lambda text: ":" in text or ip_address(text) in VPN_NETWORK)
    others = [other for other in hosts if other is not host]
    # A probe of such an address would succeed without reaching this host.
    foreign = {address for other in others for address in other.assigned}
    foreign |= {other.ssh_target for other in others}.difference(host.assigned)
    return [
        address
        for address in dict.fromkeys([*host.first_choices, *detected])
        if address not in foreign and (others or address in (host.current, *host.assigned))
    ]


def choose_addresses(
    hosts: Sequence[HostAddresses], probes: Mapping[str, Mapping[str, str]]
) -> dict[str, str]:
    """Return each host's best address that all others reach, or else its current address.

    `probes` maps each host's label to the addresses that it reaches, each with the source address
    that it uses. Firewalls and PostgreSQL recognize a client by its ring address, so a new host
    prefers the address from which it connects to the first host.
    """
    chosen: dict[str, str] = {}
    for host in sorted(hosts, key=lambda host: not host.first_choices):
        reachable = [
            address
            for address in list_candidates(host, hosts)
            if all(address in probes[other.label] for other in hosts if other is not host)
        ]
        source = probes[host.label].get(next(iter(chosen.values()), ""), "")
        ranked = (*host.first_choices, source, *reachable)
        chosen[host.label] = next((text for text in ranked if text in reachable), host.current)
    return chosen


PRIVATE_NETWORKS: Final = tuple(map(IPv4Network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16")))
VPN_NETWORK: Final = IPv4Network("100.64.0.0/10")  # Tailscale and similar VPNs use this range.


def is_private(address: str) -> bool:
    return bool(address) and any(ip_address(address) in network for network in PRIVATE_NETWORKS)
