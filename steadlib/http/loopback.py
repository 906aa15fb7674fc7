"""Determine whether an address or host name refers to the local host.

Everything that is trusted or allowed only locally relies on these checks.
"""

from __future__ import annotations

from ipaddress import IPv4Address, IPv6Address, ip_address


def parse_ip_literal(host: str) -> IPv4Address | IPv6Address | None:
    """Parse an IP address, or return None for a host name.

    An IPv4-mapped IPv6 address is returned as IPv4.
    """
    try:
        address = ip_address(host)
    except ValueError:
        return None
    mapped = address.ipv4_mapped if isinstance(address, IPv6Address) else None
    return address if mapped is None else mapped


def is_loopback(host: str) -> bool:
    """Return whether the host is a loopback address or `localhost` (RFC 6761).

    Other names are not resolved.
    """
    address = parse_ip_literal(host)
    if address is None:
        return host.lower().rstrip(".") == "localhost"
    return address.is_loopback


def is_wildcard(host: str) -> bool:
    """Return whether the host is a wildcard address, such as 0.0.0.0."""
    address = parse_ip_literal(host)
    return address is not None and address.is_unspecified
