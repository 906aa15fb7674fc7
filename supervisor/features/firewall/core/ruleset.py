"""Derive the host's nftables rules from its services and their peers.

- The `input` chain drops packets to closed ports, unless they come from an admitted host. It does
  not reject them, so that a client whose host is admitted a moment later succeeds with a
  retransmission.
- The `output` chain knows the user of a packet. It rejects local users who may not connect to a
  closed port, whether that port is on this host or on a peer.
- The `output` chain also applies the rules of `input` to a service's SYN-ACKs. This closes an
  undeclared TCP port to other hosts before the supervisor has noticed it.
- The `input` chain drops every packet to a port that is reserved for the ring's members, unless it
  comes from one. A host that leaves the ring thus loses its open connections too.

Of any other TCP connection, only the handshake is examined, so that it survives any change.
The rules use no connection tracking, because that would be turned on for all of the host's traffic.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from hashlib import blake2b
from ipaddress import IPv4Network, IPv6Network, collapse_addresses, ip_address
from typing import Final, NamedTuple

from msgspec import Struct

from supervisor.features.firewall.core.peers import Peer
from supervisor.features.firewall.core.ports import LocalService
from supervisor.features.firewall.core.rejections import (
    INBOUND,
    METADATA,
    build_recording_rules,
    declare_sets,
)
from supervisor.model.groups.exposure import Exposure, Port
from supervisor.model.spec.publication import ALL_PORTS, ANY_SOURCE, Publication

METADATA_ADDRESSES: Final = ("169.254.169.254", "fd00:ec2::254")
ALL_NETWORKS: Final = ("0.0.0.0/0", "::/0")
SYN: Final = "tcp flags & (syn | ack) == syn"
SYN_ACK: Final = "tcp flags & (syn | ack) == (syn | ack)"
# Maps a port number, or ALL_PORTS, to the users or the networks that may use it.
UserGrants = dict[int, set[int]]
NetworkGrants = dict[int, set[str]]


class MemberPorts(Struct, frozen=True):
    """The TCP ports that only the ring's members may use, and the addresses of those members."""

    numbers: tuple[int, ...] = ()
    addresses: tuple[str, ...] = ()


class Inputs(Struct, frozen=True, kw_only=True):
    """Everything from which the rules are derived.

    `ports` holds the ports of each isolated service. `trusted_uids` may use every closed port.
    `supervisor_ports` reveal the configuration of all services without authentication.
    `is_behind_nat` is true if the host advertises an address that none of its interfaces has.
    """

    services: tuple[LocalService, ...] = ()
    ports: Mapping[str, tuple[Port, ...]]
    peers: tuple[Peer, ...] = ()
    own_addresses: tuple[str, ...] = ()
    is_behind_nat: bool = False
    trusted_uids: tuple[int, ...] = (0,)
    supervisor_ports: tuple[Port, ...] = ()
    member_ports: MemberPorts = MemberPorts()


class Ruleset(NamedTuple):
    """The chains of a table. The table contains a chain named `version`, which identifies them."""

    text: str
    version: str


def build_exposure(service: LocalService, ports: Iterable[Port]) -> Exposure:
    """Return who may use the ports of a service. A reverse proxy's declared ports are public."""
    publications = set(service.publications)
    if service.receives_routes:
        publications |= {Publication(port.number, ANY_SOURCE) for port in service.declared_ports}
    # The fact may be cut off, so the ports that clients are meant to use come first.
    declared = {*service.web_ports, *(port.number for port in service.declared_ports)}
    ordered = sorted(ports, key=lambda port: port.number not in declared)
    return Exposure(
        ports=tuple(ordered), publications=tuple(sorted(publications)), web_ports=service.web_ports
    )


def build_ruleset(inputs: Inputs) -> Ruleset | None:
    """Return the rules, or None if this host has nothing to enforce."""
    chains: dict[str, list[str]] = {"inbound": [], "outbound": [], "handshakes": []}
    isolated = [service for service in inputs.services if service.is_isolated]
    if uids := {service.own_uid for service in isolated if service.own_uid is not None}:
        chains["outbound"].append(f"meta skuid {format_set(uids)} jump isolated")
        chains["isolated"] = list(_protect_host(inputs.supervisor_ports))
        chains["metadata"] = [*_record_metadata_requests(isolated), "goto refuse"]
    for number, service in enumerate(isolated):
        _close_local_ports(chains, number, service, inputs)
    for number, (group, exposure, addresses) in enumerate(_list_remote_servers(inputs)):
        name = f"remote_{number}"
        chains[name] = [*_accept_users(group, exposure, inputs), "goto refuse"]
        chains["outbound"] += [
            f"{destination} {match} jump {name}"
            for destination in match_networks("daddr", addresses)
            for match in match_ports(exposure.ports)
        ]
    reserved = inputs.member_ports
    if not chains["outbound"] and not reserved.numbers:
        return None
    chains["refuse"] = ["meta l4proto tcp reject with tcp reset", "reject"]
    chains["input"] = [
        "type filter hook input priority 0; policy accept;",
        'iif "lo" accept',
        f"{SYN} jump inbound",
        "meta l4proto udp jump inbound",
    ]
    if reserved.numbers:
        members = match_networks("saddr", reserved.addresses)
        chains["members"] = [*(f"{match} return" for match in members), "drop"]
        chains["input"].append(f"tcp dport {format_set(reserved.numbers)} jump members")
    chains["output"] = [
        "type filter hook output priority 0; policy accept;",
        f"{SYN} jump outbound",
        "meta l4proto udp jump outbound",
        f'{SYN_ACK} oif != "lo" jump handshakes',
    ]
    text = "".join(map(declare_sets, range(len(isolated))))
    text += "".join(format_chain(name, rules) for name, rules in chains.items())
    version = f"version_{blake2b(text.encode(), digest_size=8).hexdigest()}"
    return Ruleset(text + format_chain(version, ["return"]), version)


def _protect_host(supervisor_ports: Iterable[Port]) -> Iterator[str]:
    for destination in match_networks("daddr", METADATA_ADDRESSES):
        # Some clouds also serve DNS and NTP at this address.
        yield f"{destination} tcp dport != 53 goto metadata"
    for match in match_ports(supervisor_ports):
        yield f'oif "lo" {match} goto refuse'


def _record_metadata_requests(isolated: Sequence[LocalService]) -> Iterator[str]:
    for number, service in enumerate(isolated):
        if service.own_uid is not None:
            for rule in build_recording_rules(number, METADATA):
                yield f"meta skuid {service.own_uid} {rule}"


def _close_local_ports(
    chains: dict[str, list[str]], number: int, service: LocalService, inputs: Inputs
) -> None:
    """Add the rules for the isolated service with this index."""
    name = f"local_{number}"
    exposure = build_exposure(service, inputs.ports.get(service.name, ()))
    published = _list_published_networks(exposure)
    clients: NetworkGrants = defaultdict(set)
    for peer in inputs.peers:
        for port in _find_open_ports(service.group, exposure, peer):
            clients[port].update(peer.addresses)
    # A client's host filters its users only for the addresses that this host advertises.
    local_addresses = ALL_NETWORKS if inputs.is_behind_nat else inputs.own_addresses

    def add_host_filter(
        chain: str, port_field: str, remote_field: str, local_field: str, *recording: str
    ) -> None:
        chains[f"{chain}_clients"] = list(_accept_networks(clients, port_field, remote_field))
        local_matches = match_networks(local_field, local_addresses)
        chains[chain] = [
            *_accept_networks(published, port_field, remote_field),
            *(f"{match} jump {chain}_clients" for match in local_matches),
            *recording,
            "drop",
        ]

    recording = build_recording_rules(number, INBOUND, is_remote=True)
    add_host_filter(f"{name}_hosts", "dport", "saddr", "daddr", *recording)
    chains[f"{name}_users"] = [
        *_accept_users(service.group, exposure, inputs),
        *build_recording_rules(number, INBOUND),
        "goto refuse",
    ]
    for match in match_ports(exposure.ports):
        chains["inbound"].append(f"{match} jump {name}_hosts")
        chains["outbound"].append(f'oif "lo" {match} jump {name}_users')
    if service.own_uid is not None:
        add_host_filter(f"{name}_handshakes", "sport", "daddr", "saddr")
        chains["handshakes"].append(f"meta skuid {service.own_uid} jump {name}_handshakes")


def _list_remote_servers(inputs: Inputs) -> list[tuple[str, Exposure, list[str]]]:
    """Return the group, exposure and addresses of the peers that admit this host."""
    addresses: dict[tuple[str, Exposure], set[str]] = defaultdict(set)
    for peer in inputs.peers:
        if peer.exposure is not None and peer.exposure.ports:
            addresses[peer.group, peer.exposure].update(peer.addresses)
    servers = [
        # A second supervisor on this machine has the same addresses, and a table of its own.
        (group, exposure, sorted(hosts.difference(inputs.own_addresses)))
        for (group, exposure), hosts in addresses.items()
        if Publication(ALL_PORTS, ANY_SOURCE) not in exposure.publications
        and any(_find_open_ports(group, exposure, service) for service in inputs.services)
    ]
    return sorted(servers, key=lambda server: (server[0], server[2]))


def list_clients(inputs: Inputs) -> list[LocalService]:
    """Return the local services that may use a closed port on another host."""
    servers = {(peer.group, peer.exposure) for peer in inputs.peers if peer.exposure is not None}
    return [
        service
        for service in inputs.services
        if any(_find_open_ports(group, exposure, service) for group, exposure in servers)
    ]


def _find_open_ports(group: str, exposure: Exposure, client: LocalService | Peer) -> set[int]:
    return exposure.find_open_ports(
        group, group=client.group, binds=client.binds, receives_routes=client.receives_routes
    )


def _list_published_networks(exposure: Exposure) -> NetworkGrants:
    networks: NetworkGrants = defaultdict(set)
    for publication in exposure.publications:
        if publication.source == ANY_SOURCE:
            networks[publication.port].update(ALL_NETWORKS)
        elif not publication.is_group:
            networks[publication.port].add(publication.source)
    return networks


def _accept_users(group: str, exposure: Exposure, inputs: Inputs) -> Iterator[str]:
    """Yield the rules that accept the local users who may connect to a service."""
    users: UserGrants = defaultdict(set, {ALL_PORTS: set(inputs.trusted_uids)})
    for service in inputs.services:
        for port in _find_open_ports(group, exposure, service):
            users[port].update(service.uids)
    for port, uids in sorted(users.items()):
        if uids:  # A service that has never started has no user yet.
            yield f"{match_port_number('dport', port)}meta skuid {format_set(uids)} accept"
    yield from _accept_networks(_list_published_networks(exposure), "dport", "saddr")


def _accept_networks(grants: NetworkGrants, port_field: str, address_field: str) -> Iterator[str]:
    for port, networks in sorted(grants.items()):
        for match in match_networks(address_field, networks):
            yield f"{match_port_number(port_field, port)}{match} accept"


# The syntax of nft.


def match_port_number(field: str, number: int) -> str:
    return "" if number == ALL_PORTS else f"th {field} {number} "


def match_networks(field: str, networks: Iterable[str]) -> list[str]:
    """Return one match for each IP version that occurs in `networks`."""
    sets = _format_networks(frozenset(networks))
    return [f"{protocol} {field} {elements}" for protocol, elements in sets]


@lru_cache(maxsize=256)  # Parsing the addresses of a large group is most of the work.
def _format_networks(networks: frozenset[str]) -> tuple[tuple[str, str], ...]:
    """Return the set for `ip` and for `ip6`. Networks are merged, because nft rejects overlaps."""
    ipv4 = collapse_addresses(IPv4Network(text) for text in networks if ":" not in text)
    ipv6 = collapse_addresses(IPv6Network(text) for text in networks if ":" in text)
    merged = {"ip": list(map(str, ipv4)), "ip6": list(map(str, ipv6))}
    return tuple((protocol, format_set(items)) for protocol, items in merged.items() if items)


def match_ports(ports: Iterable[Port]) -> Iterator[str]:
    """Yield the matches for packets that are sent to any of the ports."""
    numbers: dict[tuple[str, str], set[int]] = defaultdict(set)
    for port in ports:
        numbers[port.protocol, port.address].add(port.number)
    for (protocol, address), group in sorted(numbers.items()):
        prefix = ""
        if address and ip_address(address).is_unspecified:
            prefix = f"meta nfproto ipv{ip_address(address).version} "
        elif address:
            prefix = f"{match_networks('daddr', [address])[0]} "
        yield f"{prefix}{protocol} dport {format_set(group)}"


def format_set(items: Iterable[int] | Iterable[str]) -> str:
    return f"{{ {', '.join(sorted(map(str, items)))} }}"


def format_chain(name: str, rules: Sequence[str]) -> str:
    body = "".join(f"    {rule}\n" for rule in rules)
    return f"  chain {name} {{\n{body}  }}\n"
