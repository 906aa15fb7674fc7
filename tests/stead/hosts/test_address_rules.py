"""Tests of choosing the addresses at which a project's hosts contact each other.

Each test host has an address in several networks. `stated` is an address from the [addresses] table
in stead.toml.
"""

import pytest
from msgspec.structs import replace

from stead.environments import PRODUCTION
from stead.files.project_file import parse
from stead.hosts.address_rules import HostAddresses, choose_addresses
from steadlib.errors import FormatError

PUBLIC, PRIVATE, VPN, NAT = "198.51.100.", "10.0.0.", "100.64.0.", "203.0.113."
ALL_NETWORKS = (PUBLIC, PRIVATE, VPN, NAT)


def build_host(number: int, ssh_network: str = PRIVATE, stated: str = "", **flags) -> HostAddresses:
    """Return a host that has a public default route and that SSH reaches in `ssh_network`."""
    return HostAddresses(
        label=str(number),
        current=f"{PUBLIC}{number}",
        assigned=[f"{network}{number}" for network in (PUBLIC, PRIVATE, VPN)],
        stated=f"{stated}{number}" if stated else "",
        ssh_server=f"{PRIVATE if ssh_network == NAT else ssh_network}{number}",
        ssh_target=f"{ssh_network}{number}",
        **flags,
    )


def choose_networks(hosts: list[HostAddresses], working=ALL_NETWORKS) -> set[str]:
    """Return the prefixes of the chosen addresses if only the `working` networks are reachable."""
    probes = {
        host.label: {net + other.label: net + host.label for net in working for other in hosts}
        for host in hosts
    }
    return {address[:-1] for address in choose_addresses(hosts, probes).values()}


@pytest.mark.parametrize(
    ("options", "working", "expected"),
    [
        # A private network that SSH uses is preferred. The current, public address is the fallback.
        ({}, ALL_NETWORKS, PRIVATE),
        ({}, [PUBLIC], PUBLIC),
        ({}, [], PUBLIC),
        ({"ssh_network": PUBLIC}, ALL_NETWORKS, PUBLIC),
        # A VPN or NAT address is used only if nothing else works.
        ({"ssh_network": VPN}, ALL_NETWORKS, PUBLIC),
        ({"ssh_network": VPN}, [VPN], VPN),
        ({"ssh_network": NAT}, ALL_NETWORKS, PRIVATE),
        ({"ssh_network": NAT}, [NAT], NAT),
        # A configured address takes precedence if it works.
        ({"stated": VPN, "is_settled": True}, ALL_NETWORKS, VPN),
        ({"stated": VPN}, [PRIVATE], PRIVATE),
        # A host that already runs services keeps its address as long as it works.
        ({"has_services": True}, ALL_NETWORKS, PUBLIC),
        ({"has_services": True}, [PRIVATE], PRIVATE),
        # A host keeps its address if it has peers that cannot test a new one.
        ({"stated": VPN, "has_other_peers": True}, ALL_NETWORKS, PUBLIC),
        # `is_settled` means that the cluster already works with the current address.
        ({"is_settled": True}, [PRIVATE], PUBLIC),
    ],
)
def test_hosts_use_the_most_preferred_network_that_works(options, working, expected) -> None:
    assert choose_networks([build_host(n, **options) for n in (1, 2, 3)], working) == {expected}


def test_a_new_host_joins_the_network_of_the_existing_hosts() -> None:
    assert choose_networks([build_host(1), build_host(2, has_services=True)]) == {PUBLIC}


def test_single_host_ignores_unverifiable_address() -> None:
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
        # Two hosts have the same address.
        'a = "fd00::1", b = "FD00::1"',
    ],
)
def test_unusable_addresses_are_refused(entries: str) -> None:
    with pytest.raises(FormatError):
        parse(f'name = "shop"\naddresses = {{ {entries} }}', PRODUCTION)


def test_addresses_are_not_inherited_and_ignore_ssh_user_name() -> None:
    text = 'name = "shop"\n[addresses]\n"deploy@a.example" = "10.0.0.1"\n[environments.staging]'
    assert parse(text, PRODUCTION).addresses == {"a.example": "10.0.0.1"}
    assert parse(text, "staging").addresses == {}


@pytest.mark.parametrize(("is_encrypted", "expected"), [(True, PUBLIC), (False, PRIVATE)])
def test_only_encrypted_traffic_leaves_a_private_network(is_encrypted, expected) -> None:
    hosts = [build_host(n, has_services=True, is_encrypted=is_encrypted) for n in (1, 2)]
    hosts = [replace(host, current=host.ssh_server) for host in hosts]
    assert choose_networks(hosts, [PUBLIC]) == {expected}
