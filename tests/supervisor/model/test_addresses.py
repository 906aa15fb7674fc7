"""Tests for choosing the IP address that a host advertises to the ring, and for tracking
changes.
"""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from supervisor.model.addresses import (
    SETTLE_MAX_S,
    SETTLE_S,
    AddressChoice,
    AddressTracker,
    InterfaceAddress,
    Network,
    choose_address,
    compute_settle_delay,
    get_ip_versions,
    is_usable,
)
from supervisor.ring.netlink import read_network

# A loopback, a private IPv4, a unique local IPv6 and a link-local address.
LO, LAN, ULA, LINK = "127.0.0.1", "10.9.8.7", "fd00::7", "fe80::1"
# The IP versions that a host may advertise, in order of preference.
IPV4_THEN_IPV6 = 4, 6
IPV4_ONLY = (4,)


def make_network(*hosts: str, routed: tuple[str, ...] = ()) -> Network:
    """Return a network with these addresses, of which `routed` are on a default route."""
    return Network(tuple(map(InterfaceAddress, hosts)), tuple(map(InterfaceAddress, routed)))


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        (LAN, True),
        (ULA, True),
        ("2001:db8::7", True),
        (LO, False),
        ("::1", False),
        ("169.254.1.2", False),
        ("fe80::1%eth0", False),
        ("0.0.0.0", False),
        ("192.0.0.4", False),
    ],
)
def test_only_addresses_that_other_hosts_can_reach_are_usable(host: str, expected: bool) -> None:
    """192.0.0.4 is the address that IPv6-only hosts use for their local IPv4 translator."""
    assert is_usable(host) is expected


@pytest.mark.parametrize(
    ("ip_versions", "network", "expected"),
    [
        (get_ip_versions("0.0.0.0"), make_network(LO, LAN, ULA), LAN),
        (get_ip_versions("0.0.0.0"), make_network(LO, ULA), None),
        (get_ip_versions("::"), make_network(LO, LAN), LAN),
        # Listening on "::" prefers IPv6 only if the user chose that address explicitly.
        (get_ip_versions("::"), make_network(LAN, ULA), ULA),
        (get_ip_versions("::", is_explicit=False), make_network(LAN, ULA), LAN),
        (get_ip_versions("::", is_explicit=False), make_network(LO, "::1", LINK, ULA), ULA),
        (get_ip_versions("::", is_explicit=False), make_network(LO, "::1", LINK), None),
        (
            get_ip_versions("::", is_explicit=False),
            make_network("172.17.0.1", LAN, routed=(LAN,)),
            LAN,
        ),
        (
            get_ip_versions("::", is_explicit=False),
            make_network("172.17.0.1", ULA, routed=(ULA,)),
            ULA,
        ),
        (
            get_ip_versions("::", is_explicit=False),
            make_network("192.0.0.4", ULA, routed=("192.0.0.4", ULA)),
            ULA,
        ),
    ],
)
def test_address_on_the_default_route_is_preferred(
    ip_versions: tuple[int, ...], network: Network, expected: str | None
) -> None:
    """Without a default route, another usable address is chosen, so that hosts can still
    connect.
    """
    choice = choose_address(network, ip_versions)
    assert (choice.host if choice is not None else None) == expected


def test_temporary_ipv6_address_is_the_last_choice() -> None:
    temporary, stable = (
        InterfaceAddress("2001:db8::aaaa", interface=2, is_stable=False),
        InterfaceAddress("2001:db8::7", interface=2),
    )
    other = InterfaceAddress("fd00::9", interface=3)
    assert choose_address(
        Network((other, temporary, stable), (temporary,)), IPV4_THEN_IPV6
    ) == AddressChoice("2001:db8::7", is_on_default_route=True)
    assert choose_address(Network((temporary,), (temporary,)), IPV4_THEN_IPV6) == AddressChoice(
        "2001:db8::aaaa", is_on_default_route=True
    )


def test_first_usable_address_is_adopted_immediately() -> None:
    tracker = AddressTracker(IPV4_THEN_IPV6, make_network(LO))
    assert tracker.host == ""
    assert not tracker.refresh(make_network(LO, "::1", LINK), 1.0)
    assert tracker.refresh(make_network(LO, LAN, routed=(LAN,)), 2.0)
    assert tracker.host == LAN


def test_bridge_address_is_replaced_when_a_routed_address_appears() -> None:
    """Until its DHCP lease arrives, a host may only have the address of its container bridge."""
    tracker = AddressTracker(IPV4_THEN_IPV6, make_network(LO, "172.17.0.1"))
    assert tracker.host == "172.17.0.1"
    assert tracker.refresh(make_network(LO, "172.17.0.1", LAN, routed=(LAN,)), 2.0)
    assert tracker.host == LAN


def test_current_address_is_kept_while_the_host_has_it() -> None:
    """A tunnel that takes over the default route must not affect the ring."""
    tracker = AddressTracker(IPV4_THEN_IPV6, make_network(LAN, routed=(LAN,)))
    assert not any(
        tracker.refresh(make_network(LAN, "10.0.0.9", routed=("10.0.0.9",)), float(now))
        for now in range(0, 10_000, 2)
    )


def test_lost_address_is_replaced_after_the_settle_delay() -> None:
    tracker = AddressTracker(IPV4_THEN_IPV6, make_network(LAN, routed=(LAN,)))
    new = make_network("10.9.8.9", routed=("10.9.8.9",))
    # The address is kept while there is no alternative.
    assert not any(tracker.refresh(make_network(LO), float(now)) for now in range(0, 10_000, 2))
    assert not tracker.refresh(new, 10_000.0)
    # The old address returns, which resets the delay.
    assert not tracker.refresh(make_network(LAN, routed=(LAN,)), 10_000 + SETTLE_S / 2)
    assert not tracker.refresh(new, 20_000.0)
    assert not tracker.refresh(new, 20_000 + SETTLE_S / 2)
    assert tracker.refresh(new, 20_000 + SETTLE_S)
    assert tracker.host == "10.9.8.9"


@pytest.mark.parametrize("period_s", [15, 60, 600, 4000])
def test_changes_of_a_flapping_address_are_rate_limited(period_s: int) -> None:
    """Each change may restart services."""
    rng, networks = (
        Random(period_s),
        [make_network(host, routed=(host,)) for host in (LAN, "10.9.8.9", "10.9.8.10")],
    )
    tracker, changes = AddressTracker(IPV4_ONLY, networks[0]), 0
    current = networks[0]
    for second in range(0, 86_400, 5):
        if second % period_s < 5:
            current = rng.choice(networks)
        changes += tracker.refresh(current, float(second))
    # The delay doubles up to an hour, which allows roughly one change per hour of the day.
    assert changes <= 30


@pytest.mark.parametrize(
    ("changes", "wait_s"),
    [(0, SETTLE_S), (1, 2 * SETTLE_S), (3, 8 * SETTLE_S), (9, SETTLE_MAX_S), (5000, SETTLE_MAX_S)],
)
def test_settle_delay_doubles_with_each_change(changes: int, wait_s: float) -> None:
    assert compute_settle_delay(changes) == wait_s


def test_read_network_finds_the_loopback_address() -> None:
    assert read_network().has(LO)


def test_restarted_supervisor_keeps_its_previous_address() -> None:
    """This holds even if the default route has changed, because service files contain the
    address.
    """
    tunnel = "10.0.0.9"
    both = make_network(LAN, tunnel, routed=(tunnel,))
    assert AddressTracker(IPV4_THEN_IPV6, both).host == tunnel
    assert (
        AddressTracker(IPV4_THEN_IPV6, both, last=AddressChoice(LAN, is_on_default_route=True)).host
        == LAN
    )
    assert (
        AddressTracker(
            IPV4_THEN_IPV6, both, last=AddressChoice(LAN, is_on_default_route=False)
        ).host
        == tunnel
    )
    assert (
        AddressTracker(
            IPV4_THEN_IPV6,
            make_network(tunnel, routed=(tunnel,)),
            last=AddressChoice(LAN, is_on_default_route=True),
        ).host
        == tunnel
    )


def test_a_preferred_address_is_used_whenever_the_host_has_it() -> None:
    public = "198.51.100.1"
    tracker = AddressTracker(IPV4_ONLY, make_network(public, LAN, routed=(public,)))
    present = replace(make_network(public, LAN, routed=(public,)), preferred=LAN)
    missing = replace(make_network(public, routed=(public,)), preferred=LAN)
    assert AddressTracker(IPV4_ONLY, present, tracker.choice).host == LAN
    # Behind NAT, the preferred address need not be on an interface.
    assert AddressTracker(IPV4_ONLY, replace(missing, is_behind_nat=True)).host == LAN
    # The first request applies at once. Each later change takes a second refresh, after a delay.
    steps = [(present, LAN), (missing, LAN), (missing, public), (present, public), (present, LAN)]
    for number, (state, expected) in enumerate(steps):
        tracker.refresh(state, number * SETTLE_MAX_S)
        assert tracker.host == expected
    tracker = AddressTracker(IPV4_ONLY, missing)
    assert tracker.refresh(replace(present, preferred_at=1), 0)  # A repeated request has no delay.
