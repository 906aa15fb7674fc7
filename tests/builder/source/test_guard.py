"""Tests for the SSRF guard, which stops plans from downloading from non-public addresses."""

from __future__ import annotations

import ipaddress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from builder.source.guard import find_denial_reason


@pytest.mark.parametrize(
    "address",
    [
        "127.0.0.1",
        "127.8.8.8",
        "0.0.0.0",
        "10.0.0.1",
        "172.16.0.1",
        "172.31.255.255",
        "192.168.1.1",
        "169.254.169.254",
        "100.64.0.1",
        "224.0.0.1",
        "240.0.0.1",
        "255.255.255.255",
        "198.18.0.1",
        "::",
        "::1",
        "fe80::1",
        "fe80::1%eth0",
        "fc00::1",
        "fd00::1",
        "ff02::1",
        "2001:db8::1",
        "::ffff:127.0.0.1",
        "::ffff:10.0.0.1",
        "::ffff:169.254.169.254",
        "::127.0.0.1",
        # NAT64 (64:ff9b::) and 6to4 (2002::) forms of private IPv4 addresses.
        "64:ff9b::7f00:1",
        "64:ff9b::a9fe:a9fe",
        "2002:7f00:1::",
        "2002:a9fe:a9fe::1",
        "64:ff9b::a00:1",
        # Local-use NAT64, Teredo and IPv4-compatible forms are refused even for 8.8.8.8.
        "64:ff9b:1::808:808",
        "2001:0:808:808::1",
        "::8.8.8.8",
        "not an address",
    ],
)
def test_private_and_special_addresses_are_refused(address: str) -> None:
    """This includes private IPv4 addresses that are embedded in IPv6 addresses."""
    assert find_denial_reason(address) is not None


@pytest.mark.parametrize(
    "address",
    [
        "1.1.1.1",
        "8.8.8.8",
        "151.101.0.223",
        "2606:4700:4700::1111",
        "64:ff9b::8c52:7904",
        "64:ff9b::8.8.8.8",
        "::ffff:8.8.8.8",
        "2002:808:808::1",
    ],
)
def test_public_addresses_are_allowed(address: str) -> None:
    """A public IPv4 address is also allowed when it is embedded in IPv6, as with NAT64."""
    assert find_denial_reason(address) is None


@given(st.ip_addresses(v=4))
def test_guard_is_at_least_as_strict_as_the_ipaddress_module(
    address: ipaddress.IPv4Address,
) -> None:
    for spelling in (str(address), f"::ffff:{address}"):
        if (
            address.is_private
            or address.is_loopback
            or address.is_link_local
            or address.is_multicast
        ):
            assert find_denial_reason(spelling) is not None
