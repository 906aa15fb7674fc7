"""Determine from AWS responses whether security groups let ring members reach this host.

The members communicate over one TCP and UDP port.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from ipaddress import ip_address, ip_network
from typing import Any, Final

from msgspec import Struct

from supervisor.gossip.discovery.source import DEFAULT_PORT as RING_PORT

PROTOCOLS: Final = ("tcp", "udp")


class RingHost(Struct, frozen=True, kw_only=True):
    """An EC2 instance that has the ring's tag."""

    instance_id: str
    addresses: tuple[str, ...]
    security_groups: tuple[str, ...]  # The IDs of the instance's security groups.


def parse_ring_hosts(response: Mapping[str, Any]) -> Iterator[RingHost]:
    """Yield the hosts in a DescribeInstances response."""
    for reservation in response.get("Reservations", ()):
        for instance in reservation["Instances"]:
            addresses = (
                instance.get(key) for key in ("PrivateIpAddress", "PublicIpAddress", "Ipv6Address")
            )
            yield RingHost(
                instance_id=instance["InstanceId"],
                addresses=tuple(address for address in addresses if address),
                security_groups=tuple(
                    group["GroupId"] for group in instance.get("SecurityGroups", ())
                ),
            )


def find_blocked_hosts(
    rules: Iterable[Mapping[str, Any]], hosts: Iterable[RingHost], port: int = RING_PORT
) -> dict[str, list[RingHost]]:
    """Return the hosts that cannot reach the port, keyed by protocol.

    `rules` contains the IpPermissions of all security groups of this instance.
    """
    rules = list(rules)
    blocked_by_protocol: dict[str, list[RingHost]] = {}
    for protocol in PROTOCOLS:
        blocked_hosts = [
            host
            for host in hosts
            if not any(allows_host(rule, protocol, port, host) for rule in rules)
        ]
        if blocked_hosts:
            blocked_by_protocol[protocol] = blocked_hosts
    return blocked_by_protocol


def allows_host(rule: Mapping[str, Any], protocol: str, port: int, host: RingHost) -> bool:
    if rule["IpProtocol"] not in (protocol, "-1"):  # "-1" means all protocols.
        return False
    if not rule.get("FromPort", 0) <= port <= rule.get("ToPort", 65535):
        return False
    # The role is not allowed to read prefix lists, so assume that the host is included.
    if rule.get("PrefixListIds"):
        return True
    if any(
        pair.get("GroupId") in host.security_groups for pair in rule.get("UserIdGroupPairs", ())
    ):
        return True
    ranges = [entry["CidrIp"] for entry in rule.get("IpRanges", ())]
    ranges += [entry["CidrIpv6"] for entry in rule.get("Ipv6Ranges", ())]
    return any(
        ip_address(address) in ip_network(cidr, strict=False)
        for address in host.addresses
        for cidr in ranges
    )
