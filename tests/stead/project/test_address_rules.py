"""The choice of ring addresses, and the table [addresses]."""

import pytest
from msgspec.structs import replace

from stead.project.address_rules import HostAddresses, choose_addresses
from stead.project.configuration.project_file import PRODUCTION, parse
from steadlib.errors import FormatError

PUBLIC, PRIVATE, VPN, NAT = "198.51.100.", "10.0.0.", "100.64.0.", "203.0.113."
ALL = (PUBLIC, PRIVATE, VPN, NAT)


def build_host(number: int, named: str = PRIVATE, stated: str = "", **flags) -> HostAddresses:
    """Return a host whose default route is public, and which SSH reaches in the network `named`."""
    return HostAddresses(
        label=str(number),
        current=f"{PUBLIC}{number}",
        assigned=[f"{network}{number}" for network in (PUBLIC, PRIVATE, VPN)],
        stated=f"{stated}{number}" if stated else "",
        ssh_server=f"{PRIVATE if named == NAT else named}{number}",
        ssh_target=f"{named}{number}",
        **flags,
    )


def choose_networks(hosts: list[HostAddresses], working=ALL) -> set[str]:
    probes = {
        host.label: {net + other.label: net + host.label for net in working for other in hosts}
        for host in hosts
    }
    return {address[:-1] for address in choose_addresses(hosts, probes).values()}


@pytest.mark.parametrize(
    ("options", "working", "expected"),
    [
        ({}, ALL, PRIVATE),
        ({}, [PUBLIC], PUBLIC),
        ({}, [], PUBLIC),
        ({"named": PUBLIC}, ALL, PUBLIC),
        ({"named": VPN}, ALL, PUBLIC),
        ({"named": VPN}, [VPN], VPN),
        ({"named": NAT}, ALL, PRIVATE),
        ({"named": NAT}, [NAT], NAT),
        ({"stated": VPN, "is_settled": True}, ALL, VPN),
        ({"stated": VPN}, [PRIVATE], PRIVATE),
        ({"has_services": True}, ALL, PUBLIC),
        ({"has_services": True}, [PRIVATE], PRIVATE),
        ({"stated": VPN, "has_other_peers": True}, ALL, PUBLIC),
        ({"is_settled": True}, [PRIVATE], PUBLIC),
    ],
)
def test_hosts_use_the_most_preferred_network_that_works(options, working, expected) -> None:
    assert choose_networks([build_host(n, **options) for n in (1, 2, 3)], working) == {expected}


def test_a_new_host_joins_the_network_of_the_existing_hosts() -> None:
    assert choose_networks([build_host(1), build_host(2, has_services=True)]) == {PUBLIC}


def test_a_single_host_takes_no_address_that_cannot_be_verified() -> None:
    assert choose_networks([build_host(1, stated=NAT)]) == {PRIVATE}


def test_an_address_that_two_hosts_have_is_not_chosen() -> None:
    shared = f"{PRIVATE}1"
    hosts = [
        HostAddresses(label=label, current=shared, assigned=[shared], ssh_target=NAT + label)
        for label in "12"
    ]
    assert choose_networks(hosts) == {NAT}


@pytest.mark.parametrize(
    "entries",
    [
        'a = "a.example"',
        'a = "127.0.0.1"',
        "a = 7",
        'a.b = "10.0.0.1"',
        'a = "fd00::1", b = "FD00::1"',
    ],
)
def test_unusable_addresses_are_refused(entries: str) -> None:
    with pytest.raises(FormatError):
        parse(f'name = "shop"\naddresses = {{ {entries} }}', PRODUCTION)


def test_addresses_belong_to_one_environment_and_ignore_the_user() -> None:
    text = 'name = "shop"\n[addresses]\n"deploy@a.example" = "10.0.0.1"\n[environments.staging]'
    assert parse(text, PRODUCTION).addresses == {"a.example": "10.0.0.1"}
    assert parse(text, "staging").addresses == {}


@pytest.mark.parametrize(("is_encrypted", "expected"), [(True, PUBLIC), (False, PRIVATE)])
def test_only_encrypted_traffic_leaves_a_private_network(is_encrypted, expected) -> None:
    hosts = [build_host(n, has_services=True, is_encrypted=is_encrypted) for n in (1, 2)]
    hosts = [replace(host, current=host.ssh_server) for host in hosts]
    assert choose_networks(hosts, [PUBLIC]) == {expected}
