"""Which of a host's addresses others are told, and what happens when they change."""

from __future__ import annotations

from random import Random

import pytest
from msgspec.structs import replace

from supervisor.ring.addresses import (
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

LO, LAN, ULA, LINK = "127.0.0.1", "10.9.8.7", "fd00::7", "fe80::1"


def network(*hosts: str, out: tuple[str, ...] = ()) -> Network:
    """Interfaces with these addresses; packets leave by those in `out`."""
    return Network(tuple(map(InterfaceAddress, hosts)), tuple(map(InterfaceAddress, out)))


@pytest.mark.parametrize(
    ("host", "good"),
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
def test_what_other_hosts_can_use(host: str, good: bool) -> None:
    """Not the IPv4 address that every IPv6-only host has for its translator."""
    assert is_usable(host) is good


@pytest.mark.parametrize(
    ("listening", "has", "told"),
    [
        (get_ip_versions("0.0.0.0"), network(LO, LAN, ULA), LAN),
        (get_ip_versions("0.0.0.0"), network(LO, ULA), None),
        (get_ip_versions("::"), network(LO, LAN), LAN),
        (get_ip_versions("::"), network(LAN, ULA), ULA),
        (get_ip_versions("::", is_explicit=False), network(LAN, ULA), LAN),
        (get_ip_versions("::", is_explicit=False), network(LO, "::1", LINK, ULA), ULA),
        (get_ip_versions("::", is_explicit=False), network(LO, "::1", LINK), None),
        (get_ip_versions("::", is_explicit=False), network("172.17.0.1", LAN, out=(LAN,)), LAN),
        (get_ip_versions("::", is_explicit=False), network("172.17.0.1", ULA, out=(ULA,)), ULA),
        (
            get_ip_versions("::", is_explicit=False),
            network("192.0.0.4", ULA, out=("192.0.0.4", ULA)),
            ULA,
        ),
    ],
)
def test_the_address_by_which_the_host_leaves_its_network_comes_first(
    listening: tuple[int, ...], has: Network, told: str | None
) -> None:
    """A network without a default route is one too, and its hosts are to find each other."""
    found = choose_address(has, listening)
    assert (found.host if found is not None else None) == told


def test_an_address_that_the_kernel_replaces_every_day_is_the_last_choice() -> None:
    passing, lasting = (
        InterfaceAddress("2001:db8::aaaa", interface=2, is_stable=False),
        InterfaceAddress("2001:db8::7", interface=2),
    )
    other = InterfaceAddress("fd00::9", interface=3)
    assert choose_address(Network((other, passing, lasting), (passing,)), (4, 6)) == AddressChoice(
        "2001:db8::7", is_on_default_route=True
    )
    assert choose_address(Network((passing,), (passing,)), (4, 6)) == AddressChoice(
        "2001:db8::aaaa", is_on_default_route=True
    )


def test_a_first_address_that_comes_late_is_taken_at_once() -> None:
    own = AddressTracker((4, 6), network(LO))
    assert own.host == ""
    assert not own.refresh(network(LO, "::1", LINK), 1.0)
    assert own.refresh(network(LO, LAN, out=(LAN,)), 2.0)
    assert own.host == LAN


def test_a_better_address_than_a_bridge_s_is_taken_when_it_comes() -> None:
    """A host whose lease comes late has only what its containers' bridge has."""
    own = AddressTracker((4, 6), network(LO, "172.17.0.1"))
    assert own.host == "172.17.0.1"
    assert own.refresh(network(LO, "172.17.0.1", LAN, out=(LAN,)), 2.0)
    assert own.host == LAN


def test_an_address_that_the_host_still_has_stays() -> None:
    """A tunnel that takes the default route over changes nothing for the ring."""
    own = AddressTracker((4, 6), network(LAN, out=(LAN,)))
    assert not any(
        own.refresh(network(LAN, "10.0.0.9", out=("10.0.0.9",)), float(now))
        for now in range(0, 10_000, 2)
    )


def test_an_address_that_is_gone_is_replaced_when_it_stays_away() -> None:
    own = AddressTracker((4, 6), network(LAN, out=(LAN,)))
    new = network("10.9.8.9", out=("10.9.8.9",))
    # nothing better is there
    assert not any(own.refresh(network(LO), float(now)) for now in range(0, 10_000, 2))
    assert not own.refresh(new, 10_000.0)
    assert not own.refresh(network(LAN, out=(LAN,)), 10_000 + SETTLE_S / 2)  # it is back
    assert not own.refresh(new, 20_000.0)
    assert not own.refresh(new, 20_000 + SETTLE_S / 2)
    assert own.refresh(new, 20_000 + SETTLE_S)
    assert own.host == "10.9.8.9"


@pytest.mark.parametrize("period_s", [15, 60, 600, 4000])
def test_an_address_that_flaps_changes_a_few_times_a_day(period_s: int) -> None:
    """Each change may restart services."""
    chance, hosts = (
        Random(period_s),
        [network(host, out=(host,)) for host in (LAN, "10.9.8.9", "10.9.8.10")],
    )
    own, changes = AddressTracker((4,), hosts[0]), 0
    now = hosts[0]
    for at in range(0, 86_400, 5):
        if at % period_s < 5:
            now = chance.choice(hosts)
        changes += own.refresh(now, float(at))
    assert changes <= 30


@pytest.mark.parametrize(
    ("changes", "wait_s"),
    [(0, SETTLE_S), (1, 2 * SETTLE_S), (3, 8 * SETTLE_S), (9, SETTLE_MAX_S), (5000, SETTLE_MAX_S)],
)
def test_each_change_makes_the_next_one_slower(changes: int, wait_s: float) -> None:
    assert compute_settle_delay(changes) == wait_s


def test_the_kernel_says_which_addresses_this_host_has() -> None:
    assert read_network().has(LO)


def test_a_supervisor_that_starts_again_goes_on_with_the_address_that_it_had() -> None:
    """Also where the host would leave by another one now: services have the first in their
    files.
    """
    tunnel = "10.0.0.9"
    both = network(LAN, tunnel, out=(tunnel,))
    assert AddressTracker((4, 6), both).host == tunnel
    assert (
        AddressTracker((4, 6), both, last=AddressChoice(LAN, is_on_default_route=True)).host == LAN
    )
    assert (
        AddressTracker((4, 6), both, last=AddressChoice(LAN, is_on_default_route=False)).host
        == tunnel
    )
    assert (
        AddressTracker(
            (4, 6),
            network(tunnel, out=(tunnel,)),
            last=AddressChoice(LAN, is_on_default_route=True),
        ).host
        == tunnel
    )


def test_a_preferred_address_is_used_whenever_the_host_has_it() -> None:
    public = "198.51.100.1"
    tracker = AddressTracker((4,), network(public, LAN, out=(public,)))
    present = replace(network(public, LAN, out=(public,)), preferred=LAN)
    missing = replace(network(public, out=(public,)), preferred=LAN)
    assert AddressTracker((4,), present, tracker.choice).host == LAN
    assert AddressTracker((4,), replace(missing, is_behind_nat=True)).host == LAN
    steps = [(present, LAN), (missing, LAN), (missing, public), (present, public), (present, LAN)]
    for number, (state, expected) in enumerate(steps):
        tracker.refresh(state, number * SETTLE_MAX_S)
        assert tracker.host == expected
    tracker = AddressTracker((4,), missing)
    assert tracker.refresh(replace(present, preferred_at=1), 0)  # A repeated request has no delay.
