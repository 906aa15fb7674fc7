"""Tests for routing traffic between hosts through the private network's tunnel.

A network's "users" are the hosts whose traffic has been switched to the tunnel.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from hart.toml import dumps
from supervisor.features.firewall.core.peers import PeerIndex
from supervisor.features.private_network.rules import (
    Link,
    TunnelStatus,
    list_broken_links,
    read_private_network,
)
from supervisor.features.private_network.tunnel import GROUP, NetworkCache
from supervisor.model.groups.census import build_census
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.lifecycle.order import describe_unmet_dependency, stop_order, uses_tunnel
from supervisor.model.private_network import FLEET_NETWORK, NETWORK_SERVICE
from tests.support.ring.census_cache import CensusHarness, make_service_fact
from tests.support.ring.records import ME, PEER, THIRD, config, member
from tests.support.supervisor.start_order import make_dependency_state, make_spec

IDS = [key.id.hex() for key in (ME, PEER, THIRD)]
ADDRESSES = ["10.213.0.1", "10.213.0.2", "10.213.0.3"]


def build_table(users: list[str], group: str = "web.default") -> dict[str, object]:
    return {
        "range": "10.213.0.0/20",
        "hosts": {
            member_id: {"address": address, "public-key": "key"}
            for member_id, address in zip(IDS, ADDRESSES, strict=True)
        },
        "networks": {"web": {"peers": IDS, "users": users, "groups": [group]}},
    }


def list_tunnel_addresses(*versions: dict[str, object]) -> list[str]:
    """Apply the configuration versions, and return the tunnel addresses that host ME uses."""
    ring, own, networks = CensusHarness(), member(ME), NetworkCache()
    for key in (PEER, THIRD):
        ring.records.merge(make_service_fact(member(key), key))
    census = ring.census(own)
    for table in versions:
        config(ring.records, dumps(table), group=GROUP)
        network = networks.refresh(ring.records, IDS[0])
        census = ring.cache.refresh([own], ME.id, ring.records, ring.healths.get, network=network)
    return sorted({entry.sys.ip for entry in census.members("web.default")} & {*ADDRESSES})


def test_tunnel_is_used_only_between_users_and_for_listed_groups() -> None:
    assert list_tunnel_addresses(build_table(IDS)) == ADDRESSES
    assert list_tunnel_addresses(build_table(IDS[:2])) == ADDRESSES[:2]
    assert list_tunnel_addresses(build_table(IDS[1:])) == []  # The local host is not a user.
    assert list_tunnel_addresses(build_table(IDS, "other.default")) == []
    # A later, empty version removes the network.
    assert list_tunnel_addresses(build_table(IDS), {}) == []


@pytest.mark.parametrize(
    ("name", "users", "groups", "has_tunnel_address", "expected"),
    [
        (FLEET_NETWORK, IDS, [], True, ADDRESSES[1:2]),
        (FLEET_NETWORK, IDS, ["web.default"], False, ADDRESSES[2:]),
        (FLEET_NETWORK, IDS[1:], [], True, []),  # The links of this host are untested.
        (FLEET_NETWORK, IDS[:1], [], True, []),  # So are those of the member's host.
        ("web", IDS, [], True, ADDRESSES[1:2]),  # A project's network counts like the fleet's.
        ("web", IDS[1:], [], True, []),
    ],
)
def test_a_member_of_a_fleet_is_reached_at_the_address_that_its_process_has(
    name, users, groups, has_tunnel_address, expected
) -> None:
    ring, table = CensusHarness(), build_table([])
    table["networks"] = {name: {"peers": IDS, "users": users, "groups": groups}}
    peer = replace(member(PEER), has_tunnel_address=has_tunnel_address)
    ring.records.merge(make_service_fact(peer, PEER))
    ring.records.merge(make_service_fact(member(THIRD), THIRD))
    network = read_private_network(table, IDS[0])
    census = ring.cache.refresh([], ME.id, ring.records, ring.healths.get, network=network)
    assert [item.sys.ip for item in census.members("web.default") if item.advertised_ip] == expected


@pytest.mark.parametrize("mistake", [{"range": "10.9.0.0/24"}, {"range": ""}, {"hosts": 3}])
def test_invalid_config_version_keeps_traffic_in_the_tunnel(mistake: dict[str, object]) -> None:
    assert list_tunnel_addresses(build_table(IDS), build_table(IDS) | mistake) == ADDRESSES


def test_a_link_is_broken_only_if_traffic_needs_it_and_its_host_is_alive() -> None:
    network = read_private_network(build_table(IDS[:2]), IDS[0])
    status = TunnelStatus("key", links=dict.fromkeys(IDS[1:], Link(state="unreachable")))
    # The last argument lists the live hosts. Both links are down, but THIRD is not a user.
    assert list_broken_links(network, status, IDS[1:]) == [IDS[1]]
    assert list_broken_links(network, status, IDS[2:]) == []


def test_the_tunnel_starts_before_its_users_and_stops_last() -> None:
    network = read_private_network(build_table(IDS), IDS[0])
    specs = {
        service_spec.name: service_spec
        for service_spec in (
            make_spec("web"),
            make_spec("ui", "web"),  # ui depends on web.
            make_spec("other"),
            make_spec(NETWORK_SERVICE),
        )
    }
    assert [name for name in specs if uses_tunnel(specs[name], network)] == ["web", "ui"]
    assert stop_order(specs)[-1] == [NETWORK_SERVICE]
    # web waits for the tunnel only while the tunnel is starting.
    for state in (ServiceState.STARTING, ServiceState.READY, ServiceState.CRASH_LOOPING):
        reason = describe_unmet_dependency(
            specs["web"], {NETWORK_SERVICE: make_dependency_state(state)}
        )
        assert bool(reason) == (state is ServiceState.STARTING)


def test_the_firewall_admits_a_peer_under_both_addresses_before_traffic_moves() -> None:
    index, census = PeerIndex(IDS[0]), build_census([member(PEER, "web-server")])
    index.refresh(census, needs_clients=True)
    network = read_private_network(build_table([]), IDS[0])
    index.refresh(replace(census, network=network), needs_clients=True)
    # The peer's ordinary address and its tunnel address.
    assert [peer.addresses for peer in index.peers] == [("10.0.0.1", ADDRESSES[1])]
