"""Tests of choosing addresses and endpoints for the WireGuard tunnel between hosts.

Several projects can share the tunnel. A host's ring address is the address that it uses for cluster
traffic outside the tunnel. An empty endpoint stands for that address.
"""

from ipaddress import IPv4Address, IPv4Network

from msgspec.structs import replace

from stead.hosts import network_rules
from supervisor.features.private_network.rules import Link, NetworkConfig, TunnelStatus

EMPTY_CONFIG = NetworkConfig()


def build_statuses(*names: str) -> dict[str, TunnelStatus]:
    return {name: TunnelStatus(f"key of {name}") for name in names}


def test_the_range_avoids_the_routes_of_all_hosts_but_not_their_default_routes() -> None:
    vpn = TunnelStatus("a", routes=("0.0.0.0/0", "0.0.0.0/1", "128.0.0.0/1"))
    assert network_rules.choose_range(EMPTY_CONFIG, {"a": vpn}) == network_rules.RANGES[0]
    # This host's networks overlap every candidate range except the last.
    crowded = TunnelStatus("b", routes=("10.0.0.0/8",), addresses=("192.168.208.7",))
    assert (
        network_rules.choose_range(EMPTY_CONFIG, {"a": vpn, "b": crowded})
        == network_rules.RANGES[-1]
    )
    unused = NetworkConfig(range=network_rules.RANGES[0])
    assert network_rules.choose_range(unused, {"b": crowded}) == network_rules.RANGES[-1]


def test_addresses_are_unique_and_survive_new_hosts_and_new_keys() -> None:
    small = NetworkConfig(range="10.1.0.0/29")
    first = network_rules.with_peers(small, "shop", build_statuses(*"def"))
    statuses = build_statuses(*"abcdef") | {"d": TunnelStatus("new key")}
    second = network_rules.with_peers(first, "shop", statuses)
    assert all(second.hosts[name].address == first.hosts[name].address for name in "def")
    assert second.hosts["d"].public_key == "new key"
    addresses = {IPv4Address(host.address) for host in second.hosts.values()}
    assert addresses == set(IPv4Network(small.range).hosts())
    # All six addresses of the range are taken.
    assert network_rules.choose_address(second, "g") == ""


def test_a_reverted_host_replaces_only_an_absent_member_with_its_key() -> None:
    config = network_rules.with_peers(EMPTY_CONFIG, "shop", build_statuses("a", "b", "lost"))
    config = network_rules.with_peers(config, "blog", build_statuses("a", "b"))
    statuses = build_statuses("a") | {"reverted": TunnelStatus("key of b")}
    config = network_rules.with_peers(config, "shop", statuses)

    replaced = network_rules.without_former_identities(config, statuses, {"b", "lost"})

    assert replaced.hosts.keys() == {"a", "lost", "reverted"}
    assert replaced.networks["blog"].peers == ("a",)
    # If both members run, one disk is a clone of the other.
    assert network_rules.without_former_identities(config, statuses, {"lost"}) == config


def test_the_ring_address_is_preferred_and_a_vpn_is_the_last_fallback() -> None:
    """The hosts have a VPN, a public address, Docker's bridge, and their provider's network."""
    routes = ("0.0.0.0/0", "8.1.0.0/20", "172.17.0.0/16", "10.10.0.0/16", "100.64.0.0/10")
    statuses = {
        str(n): TunnelStatus(
            "key",
            routes=routes,
            addresses=(f"100.64.0.{n}", f"8.1.0.{n}", "172.17.0.1", f"10.10.0.{n}"),
        )
        for n in (1, 2)
    } | {"elsewhere": TunnelStatus("key", addresses=("192.168.0.4",))}
    hosts = network_rules.with_peers(EMPTY_CONFIG, "shop", statuses).hosts
    assert not any(host.endpoint for host in hosts.values())
    assert hosts["1"].fallbacks == ("10.10.0.1", "8.1.0.1", "100.64.0.1")
    assert hosts["elsewhere"].fallbacks == ()


def test_an_endpoint_from_an_interrupted_test_is_chosen_again() -> None:
    """An endpoint is kept only once the hosts use the tunnel, which `with_users` records."""
    statuses = build_statuses("a", "b")
    interrupted = network_rules.with_peers(EMPTY_CONFIG, "shop", statuses)
    interrupted.hosts["a"] = replace(interrupted.hosts["a"], endpoint="10.0.0.1")
    assert network_rules.with_peers(interrupted, "shop", statuses).hosts["a"].endpoint == ""
    in_use = network_rules.with_users(interrupted, "shop", statuses, groups=())
    assert network_rules.with_peers(in_use, "shop", statuses) == in_use


def test_failed_endpoint_is_replaced_by_private_address_or_cleared() -> None:
    statuses = build_statuses("a", "b")
    config = network_rules.with_peers(EMPTY_CONFIG, "shop", statuses)
    config = network_rules.with_users(config, "shop", statuses, groups=())
    # A Link has the endpoint in use and its state. `preferred` is an endpoint that has failed.
    for current, link, expected in (
        # The VPN address has failed, and the link fell back to the ring address.
        ("100.64.0.1", Link("192.0.2.1", "up", preferred="100.64.0.1"), ""),
        # No path works, so nothing changes.
        ("10.0.0.1", Link("10.0.0.1", "unreachable"), "10.0.0.1"),
        # The ring address has failed, and the link fell back to a private address.
        ("", Link("10.0.0.1", "up", preferred="192.0.2.1"), "10.0.0.1"),
    ):
        config.hosts["a"] = replace(config.hosts["a"], endpoint=current)
        statuses["b"].links["a"] = link
        failed = network_rules.list_failed_peers(statuses)
        assert (
            network_rules.with_peers(config, "shop", statuses, failed).hosts["a"].endpoint
            == expected
        )


def test_a_project_that_leaves_keeps_the_hosts_of_other_projects_connected() -> None:
    blog = network_rules.with_peers(EMPTY_CONFIG, "blog", build_statuses("b", "c"))
    both = network_rules.with_peers(blog, "shop", build_statuses("a", "b"))
    assert network_rules.without_peers(both, "shop", ["a", "b"]) == blog
    # The difference consists of the changed values and the removed keys.
    assert network_rules.diff_configs(both, blog) == ({}, ["hosts.a", "networks.shop"])
    assert network_rules.without_peers(blog, "blog", ["b", "c"]) == NetworkConfig(range=blog.range)


def test_fallbacks_are_unset_when_a_host_has_none_left():
    first = TunnelStatus("key", routes=("10.1.0.0/16",), addresses=("10.1.0.1",))
    statuses = {"a": first, "b": replace(first, addresses=("10.1.0.2",))}
    before = network_rules.with_peers(EMPTY_CONFIG, "shop", statuses)
    before = network_rules.with_users(before, "shop", statuses, groups=())
    hosts = {key: replace(host, fallbacks=()) for key, host in before.hosts.items()}
    after = replace(before, hosts=hosts)
    _, removed = network_rules.diff_configs(before, after)
    assert removed == ["hosts.a.fallbacks", "hosts.b.fallbacks"]
