"""Define the nftables sets in which the kernel records rejected TCP connections.

Entries expire, and any change of the rules empties the sets. A client that has been admitted since
its rejection is therefore not reported.
"""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_address
from typing import Final

from supervisor.model.groups.exposure import Rejection
from supervisor.model.private_network import INTERFACE

# Public sources are not recorded, because port scans from the internet never cease.
PRIVATE_SOURCES: Final = {
    "ip": "10.0.0.0/8, 100.64.0.0/10, 172.16.0.0/12, 192.168.0.0/16",
    "ip6": "fc00::/7",
}
ADDRESS_TYPES: Final = {"ip": "ipv4_addr", "ip6": "ipv6_addr"}
INBOUND: Final = "clients"
METADATA: Final = "metadata"
# An application may need its cloud credentials only now and then, whereas clients retry.
LIFETIMES_S: Final = {INBOUND: 600, METADATA: 3600}
ENTRIES_MAX: Final = 64  # A full set records nothing more, and the connections are still rejected.


def list_sets(number: int) -> Iterator[tuple[str, str, str]]:
    """Yield the name, kind and protocol of each set of the isolated service with this index."""
    for kind in LIFETIMES_S:
        for protocol in ADDRESS_TYPES:
            yield f"rejected_{number}_{kind}_{protocol}", kind, protocol


def declare_sets(number: int) -> str:
    return "".join(
        f"  set {name} {{ type {ADDRESS_TYPES[protocol]} . inet_service; size {ENTRIES_MAX}; "
        f"flags dynamic, timeout; timeout {LIFETIMES_S[kind]}s; }}\n"
        for name, kind, protocol in list_sets(number)
    )


def build_recording_rules(number: int, kind: str, *, is_remote: bool = False) -> Iterator[str]:
    """Yield rules that record a packet. They have no verdict, because a full set ends a rule."""
    field = "daddr" if kind == METADATA else "saddr"
    for name, set_kind, protocol in list_sets(number):
        if set_kind != kind:
            continue
        rule = f"update @{name} {{ {protocol} {field} . tcp dport }}"
        if is_remote:  # Hosts in the tunnel are rejected briefly while they join or leave.
            sources = PRIVATE_SOURCES[protocol]
            rule = f'iifname != "{INTERFACE}" {protocol} saddr {{ {sources} }} {rule}'
        yield rule


def parse_key(key: bytes, kind: str) -> Rejection:
    """Parse the key of a set element: an address, and a port that is padded to four bytes."""
    return Rejection(str(ip_address(key[:-4])), int.from_bytes(key[-4:-2]), kind == METADATA)
