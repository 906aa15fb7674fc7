"""Restrict the IP addresses from which sources are downloaded, to prevent SSRF attacks.

By default, only globally routable unicast addresses are allowed. This excludes loopback, link-local
(cloud metadata), private, shared, multicast and reserved addresses. If an IPv6 address embeds an
IPv4 address, the IPv4 address is checked. The check applies to the address that the connection
actually uses, so DNS rebinding cannot bypass it.

See RFC 6052 (NAT64), RFC 4291 (IPv4-mapped addresses), RFC 3056 (6to4) and the special-purpose
address registries.
"""

from __future__ import annotations

import ipaddress
from typing import Final

Address = ipaddress.IPv4Address | ipaddress.IPv6Address

NAT64: Final = ipaddress.IPv6Network("64:ff9b::/96")
# Teredo is a tunnelling protocol whose addresses are not used for servers.
TEREDO: Final = ipaddress.IPv6Network("2001::/32")


def find_denial_reason(address: str) -> str | None:
    """Return the reason why connecting to an address is forbidden, or None if it is allowed."""
    try:
        parsed = ipaddress.ip_address(address.partition("%")[0])
    except ValueError:
        return f"{address} is not an IP address"
    effective = extract_ipv4(parsed) or parsed
    if (
        not effective.is_global
        or effective.is_multicast
        or effective.is_reserved
        or effective.is_unspecified
        or effective in TEREDO
    ):
        return f"{address} is not a public address"
    return None


def extract_ipv4(address: Address) -> ipaddress.IPv4Address | None:
    """Return the IPv4 address that is embedded in an IPv6 address, or None."""
    if isinstance(address, ipaddress.IPv4Address):
        return None
    if address in NAT64:
        return ipaddress.IPv4Address(int(address) & 0xFFFF_FFFF)
    return address.ipv4_mapped or address.sixtofour
