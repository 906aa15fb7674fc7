"""Tests for generating nftables rules from local services and the census.

The census lists the members of every service group in the cluster. An exposure describes a
service's firewalled ports and who may reach them. test_driver.py tests the effect of the rules.
"""

import dataclasses

import pytest
from msgspec.structs import replace

from hart.ident import Ident
from supervisor.features.firewall.core.peers import (
    Peer,
    PeerIndex,
    describe_peer,
    drop_reused_addresses,
)
from supervisor.features.firewall.core.ports import LocalService
from supervisor.features.firewall.core.ruleset import (
    Inputs,
    build_exposure,
    build_ruleset,
    list_clients,
)
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import (
    GroupMember,
    Sys,
    build_census,
    index_members,
    update_census,
    with_service_address,
)
from supervisor.model.groups.exposure import TCP, UDP, Exposure, Port
from supervisor.model.private_network import NO_NETWORK
from supervisor.model.spec.publication import Publication
from supervisor.model.spec.spec import ServiceGroup

DB = LocalService(name="db", group="db.default", uids=(901,), is_isolated=True, own_uid=901)
APP = LocalService(name="app", group="app.default", uids=(902,))
CLOSED = Exposure(ports=(Port(TCP, 5432),))
ADDRESS = "10.0.0.2"


def make_member(name: str, ip: str = ADDRESS, host: str = "other", **fields) -> GroupMember:
    return GroupMember(
        group=ServiceGroup(name, "default"),
        pkg=Ident("t", name, "1", "20260101000000"),
        sys=Sys(version="1", member_id=host, hostname=host, ip=ip, gossip_ip=ADDRESS),
        **fields,
    )


def build_rules(service: LocalService, *members: GroupMember):
    """Return the rules of the host "own", which runs `service`, or None if it needs no table."""
    index = PeerIndex("own")
    index.refresh(build_census(members), needs_clients=service.is_isolated)
    ports = {service.name: CLOSED.ports} if service.is_isolated else {}
    return build_ruleset(Inputs(services=(service,), ports=ports, peers=index.peers))


def parse_publications(*texts: str) -> tuple[Publication, ...]:
    """Parse `[PORT=]CLIENT` entries, which open a service to a group, a network or `any`."""
    return tuple(map(Publication.parse, texts))


@pytest.mark.parametrize(
    ("service", "client", "is_admitted"),
    [
        (DB, make_member("app", binds=("db.default",)), True),  # A bind declares a dependency.
        (DB, make_member("db"), True),  # A member of the same group.
        (replace(DB, publications=parse_publications("app.default")), make_member("app"), True),
        # Only a reverse proxy is admitted to web ports, and only if the service has some.
        (replace(DB, web_ports=(5432,)), make_member("proxy", receives_routes=True), True),
        (DB, make_member("proxy", receives_routes=True), False),
        (replace(DB, web_ports=(5432,)), make_member("app"), False),
        (DB, make_member("app", binds=("db.staging",)), False),
        (DB, make_member("db", host_health=MemberHealth.DEPARTED), False),
    ],
)
def test_a_host_is_admitted_only_for_an_allowed_client(service, client, is_admitted):
    assert (ADDRESS in build_rules(service, client).text) == is_admitted


def test_both_addresses_of_a_host_are_admitted():
    text = build_rules(DB, make_member("db", ip="fd00::2%eth0")).text
    assert ADDRESS in text
    assert "fd00::2/128" in text


@pytest.mark.parametrize(
    ("client", "exposure", "has_table"),
    [
        (APP, CLOSED, False),  # The application is not a client of db.
        (replace(APP, binds=("db.default",)), None, False),  # db is not firewalled.
        (replace(APP, binds=("db.default",)), CLOSED, True),
        (APP, replace(CLOSED, publications=parse_publications("app.default")), True),
        (
            replace(APP, binds=("db.default",)),
            # db is open to everyone.
            replace(CLOSED, publications=parse_publications("any")),
            False,
        ),
    ],
)
def test_a_host_without_isolated_services_has_a_table_only_as_a_client(client, exposure, has_table):
    """The server admits the whole host, so the client's table must filter its local users."""
    assert (build_rules(client, make_member("db", exposure=exposure)) is not None) == has_table


@pytest.mark.parametrize(
    "change",
    [
        {"serving": True, "state": "ready"},
        {"pkg": Ident("t", "db", "2", "20260101000000")},
        {"host_health": MemberHealth.SUSPECT},
        {"host_health": MemberHealth.DEAD},
    ],
)
def test_member_state_changes_do_not_rebuild_peers(change):
    members = [make_member("db", host=f"h{number}", exposure=CLOSED) for number in range(10)]
    census, index = build_census(members), PeerIndex("own")
    index.refresh(census, needs_clients=True)
    peers = index.peers
    changes = index_members([dataclasses.replace(members[3], **change)])
    index.refresh(update_census(census, changes), needs_clients=True)
    assert index.peers is peers


def test_peers_follow_a_new_address_and_a_removed_group():
    index = PeerIndex("own")
    for members, addresses in (
        ([make_member("db")], [(ADDRESS,)]),
        ([make_member("db", ip="10.9.0.2")], [(ADDRESS, "10.9.0.2")]),
        ([make_member("db", host="own")], []),
        ([make_member("app")], [(ADDRESS,)]),
        ([], []),
    ):
        index.refresh(build_census(members), needs_clients=True)
        assert [peer.addresses for peer in index.peers] == addresses


def test_the_order_of_members_does_not_change_the_rules():
    members = [make_member("db", f"10.0.1.{host}", str(host), exposure=CLOSED) for host in range(5)]
    index = PeerIndex("own")
    index.refresh(build_census(members), needs_clients=True)
    inputs = Inputs(services=(DB,), ports={"db": CLOSED.ports}, peers=index.peers)
    assert build_ruleset(inputs) == build_ruleset(replace(inputs, peers=index.peers[::-1]))


def test_exposure_round_trips_through_wire_format():
    exposure = Exposure(
        ports=(Port(TCP, 80), Port(UDP, 443)),
        publications=parse_publications("10.0.0.0/8", "80=any", "443=app.default"),
        web_ports=(80,),
    )
    assert Exposure.from_wire(exposure.to_wire(), "fact") == exposure


def test_clients_are_peers_only_while_this_host_has_isolated_services():
    census, index = (
        build_census([make_member("app"), make_member("db", exposure=CLOSED)]),
        PeerIndex("own"),
    )
    # The firewalled db is always a peer. The application is the second one.
    for needs_clients, count in ((False, 1), (True, 2), (False, 1)):
        index.refresh(census, needs_clients=needs_clients)
        assert len(index.peers) == count


def test_only_services_that_may_use_a_remote_closed_port_are_published_as_clients():
    app = replace(APP, binds=("db.default",))
    peer = Peer(member_id="other", group="db.default", addresses=(ADDRESS,))
    inputs = Inputs(services=(app, APP), ports={}, peers=(peer,))
    assert not list_clients(inputs)
    assert list_clients(replace(inputs, peers=(replace(peer, exposure=CLOSED),))) == [app]


def test_a_client_without_a_user_yields_no_empty_set():
    """An empty set is a syntax error in nftables."""
    exposure = replace(CLOSED, publications=parse_publications("5432=app.default"))
    assert (
        "{  }" not in build_rules(replace(APP, uids=()), make_member("db", exposure=exposure)).text
    )


@pytest.mark.parametrize(("new_address", "is_kept"), [(ADDRESS, False), ("10.0.0.3", True)])
def test_dead_host_keeps_its_address_until_live_host_reuses_it(new_address, is_kept):
    lost = make_member("db", exposure=CLOSED, host_health=MemberHealth.DEAD)
    live = make_member("cache", new_address, host="new")
    census = build_census(
        [lost, dataclasses.replace(live, sys=dataclasses.replace(live.sys, gossip_ip=new_address))]
    )
    index = PeerIndex("own")
    index.refresh(census, needs_clients=False)
    (peer,) = drop_reused_addresses(index.peers, {"other"}, census)
    assert (ADDRESS in peer.addresses) == is_kept


def test_a_peer_in_the_private_network_keeps_its_advertised_address():
    network = replace(NO_NETWORK, addresses={"other": "10.9.0.2"}, users={"db.default": {"other"}})
    peer = describe_peer(with_service_address(make_member("db", "10.0.0.7"), network), network)
    # These are the gossip address, the advertised address and the private network address.
    assert peer.addresses == (ADDRESS, "10.0.0.7", "10.9.0.2")


def test_declared_and_web_ports_are_published_before_others():
    """The published list is limited in size, and 100 other ports compete for it."""
    service = replace(DB, declared_ports=CLOSED.ports, web_ports=(8080,))
    ports = [Port(TCP, number) for number in (*range(1000, 1100), 5432, 8080)]
    published = Exposure.from_wire(build_exposure(service, ports).to_wire(), "fact")
    assert {*ports[-2:]} <= {*published.ports}
