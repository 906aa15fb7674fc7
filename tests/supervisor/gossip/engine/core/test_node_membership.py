"""Tests for how members join a gossip ring, change their address and leave.

`Node` is the state machine of the SWIM gossip protocol, and a ring is the cluster that the nodes
form. An announcement is a member's signed description of itself. Its generation increases with each
restart, and its incarnation increases when it refutes a suspicion. Facts are records about one
member, and documents are shared records.

The nodes run on an in-memory network. `cluster.views()` shows how each node sees its peers: `+`
alive, `?` suspect, `!` dead and `x` departed.
"""

import pytest
from msgspec.structs import replace

from steadlib.errors import NotFoundError
from steadlib.wire import encode
from supervisor.gossip.keys.identity import sign_record
from supervisor.gossip.membership import broadcast_queue
from supervisor.gossip.membership.member_state import MISSED_RESTARTS_MAX
from supervisor.gossip.messages import (
    ANY_RECEIVER,
    MemberChanged,
    MemberExpired,
    MemberHealth,
    MessageKind,
    RecordVersion,
    RemovedFromRing,
)
from supervisor.gossip.presets import LAN
from supervisor.gossip.record_types import departed_key
from tests.support.ring.node_cluster import (
    PROBE_PERIOD_S,
    RING,
    NodeCluster,
    address_of,
    extract_packets,
    get_member,
    key_of,
    make_announcement,
    make_node,
    make_packet,
    make_settled_cluster,
)
from tests.support.sim.gossip.ring import Ring

# --- Joining


def test_three_nodes_form_a_ring_from_addresses() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    assert cluster.views() == {"a": "b+ c+", "b": "a+ c+", "c": "a+ b+"}


def test_chain_of_peer_addresses_forms_a_full_ring() -> None:
    """Each node knows one address and learns the rest through push/pull sync and gossip."""
    cluster = NodeCluster()
    cluster.add("a")
    for name, peer in (("b", "a"), ("c", "b"), ("d", "c")):
        node = cluster.add(name)
        cluster.execute(node, node.join([address_of(peer)], cluster.now))
        cluster.run(0.5)
    cluster.run(3)
    assert set(cluster.views().values()) == {"b+ c+ d+", "a+ c+ d+", "a+ b+ d+", "a+ b+ c+"}


def test_join_pings_only_unknown_addresses() -> None:
    """Discovery calls `join` repeatedly with all addresses."""
    cluster = make_settled_cluster("a", "b")
    assert cluster["a"].join([address_of("a"), address_of("b")], cluster.now) == []
    (join_ping,) = extract_packets(cluster["a"].join([address_of("c")], cluster.now))
    assert (join_ping.kind, join_ping.to, join_ping.announcements) == (
        MessageKind.PING,
        ANY_RECEIVER,
        (cluster["a"].own_announcement,),
    )


def test_join_ping_is_acknowledged_with_only_the_own_announcement() -> None:
    """The source address may be spoofed, so the response must not amplify traffic."""
    cluster = make_settled_cluster("a", "b")
    cluster.execute(
        cluster["a"], cluster["a"].publish({"service/web.default": b"x" * 600}, cluster.now)
    )
    cluster.effect_log.clear()
    stranger = make_packet("z", None, MessageKind.PING, announcements=(make_announcement("z"),))
    response = extract_packets(cluster["a"].receive(stranger, address_of("z"), cluster.now))[0]
    assert (response.kind, response.to, response.announcements) == (
        MessageKind.ACK,
        key_of("z").id,
        (cluster["a"].own_announcement,),
    )
    assert not response.records


def test_restarted_node_pings_previous_peers_without_assuming_they_are_alive() -> None:
    known = [make_announcement(name) for name in "bcdefghijklmn"]
    node = make_node("a", generation=2, known=known)
    join_pings = extract_packets(node.start(0.0))
    # Previous peers are contacted in batches of eight. Only the node itself counts as live.
    assert len(join_pings) == 8
    assert {packet.kind for packet in join_pings} == {MessageKind.PING}
    assert node.members.live_count == 1


def test_restarted_node_supersedes_its_previous_generation() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    known = [cluster["a"].own_announcement, cluster["c"].own_announcement]
    del cluster.nodes["b"]
    cluster.add("b", make_node("b", generation=2, session=b"another.", known=known))
    cluster.run(2 * PROBE_PERIOD_S)
    assert cluster.views() == {"a": "b+ c+", "b": "a+ c+", "c": "a+ b+"}
    assert get_member(cluster["a"], "b").generation == 2


# --- Address changes


def test_address_change_propagates_without_the_member_being_declared_dead() -> None:
    """The old address stops responding immediately."""
    cluster = make_settled_cluster("a", "b", "c", "d", "e")
    cluster.execute(cluster["b"], cluster["b"].change_address("10.1.0.7", cluster.now))
    cluster.run(20 * PROBE_PERIOD_S)
    assert cluster.views()["a"] == "b+ c+ d+ e+"
    assert {get_member(node, "b").address for node in cluster.nodes.values()} == {
        ("10.1.0.7", 9638)
    }
    assert not [
        change
        for name in cluster.nodes
        for change in cluster.effects(name, MemberChanged)
        if change.health is MemberHealth.DEAD
    ]


def test_departed_member_does_not_announce_an_address_change() -> None:
    cluster = make_settled_cluster("a", "b")
    cluster.execute(cluster["b"], cluster["b"].depart(cluster.now))
    cluster.execute(cluster["b"], cluster["b"].change_address("10.1.0.7", cluster.now))
    cluster.run(PROBE_PERIOD_S)
    assert cluster.views()["a"] == "bx"


# --- Departure and removal


def test_queued_records_never_crowd_out_a_departure(monkeypatch) -> None:
    cluster = make_settled_cluster("a", "b")
    monkeypatch.setattr(broadcast_queue, "RECORDS_FIRST_EVERY", 1)
    node, now = cluster["b"], cluster.now
    for name, length in (("small", 1), ("medium", 100), ("large", 900)):
        node.adopt(node.draft(f"group/{name}.g/config", bytes(length), expect=None, now=now), now)
    cluster.execute(node, node.depart(now))
    del cluster.nodes["b"]
    cluster.run(PROBE_PERIOD_S)
    assert cluster.views()["a"] == "bx"


def test_departure_propagates_and_is_final_for_its_generation() -> None:
    cluster = make_settled_cluster("a", "b", "c", "d", "e")
    announcement = cluster["c"].own_announcement
    cluster.execute(cluster["c"], cluster["c"].depart(cluster.now))
    cluster.run(PROBE_PERIOD_S)
    assert cluster.views()["a"] == "b+ cx d+ e+"
    del cluster.nodes["c"]
    # Gossip from the same generation cannot revive c, even with a higher incarnation.
    stale_gossip = make_packet(
        "b",
        "a",
        MessageKind.GOSSIP,
        counter=9000,
        announcements=(announcement, make_announcement("c", incarnation=9)),
    )
    cluster["a"].receive(stale_gossip, address_of("b"), cluster.now)
    cluster.run(5 * PROBE_PERIOD_S)
    assert cluster.views()["a"] == "b+ cx d+ e+"
    # A restart begins a new generation, which may join again.
    cluster.add("c", make_node("c", generation=2, known=[cluster["a"].own_announcement]))
    cluster.run(5 * PROBE_PERIOD_S)
    assert cluster.views()["a"] == "b+ c+ d+ e+"


def test_member_is_removed_by_a_removal_document() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    record = cluster["a"].draft_removal(key_of("c").id, "the host is sold", cluster.now)
    assert cluster["a"].records.get(record.key) is None
    cluster.execute(cluster["a"], cluster["a"].adopt(record, cluster.now))
    cluster.run(2 * PROBE_PERIOD_S)
    assert cluster.views()["a"] == "b+ cx"
    assert cluster.views()["b"] == "a+ cx"
    reasons = {effect.reason for effect in cluster.effects("c", RemovedFromRing)}
    assert reasons
    assert all(
        "removed from the ring by a (" in reason and "the host is sold" in reason
        for reason in reasons
    )
    with pytest.raises(NotFoundError):
        cluster["a"].draft_removal(b"?" * 16, "", cluster.now)


def test_removed_member_learns_of_its_removal_after_a_partition() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    cluster.is_blocked = lambda source, to: address_of("c") in (source, to)
    cluster.execute(
        cluster["a"],
        cluster["a"].adopt(
            cluster["a"].draft_removal(key_of("c").id, "gone", cluster.now), cluster.now
        ),
    )
    cluster.run(5 * PROBE_PERIOD_S)
    cluster.is_blocked = lambda *_: False
    cluster.run(30 * PROBE_PERIOD_S)
    assert cluster.effects("c", RemovedFromRing)


def test_invalid_removal_document_removes_no_member() -> None:
    cluster = make_settled_cluster("a", "b")
    for body in (b"\xc1", b"\x80", None):
        revision = len(cluster["a"].records.history(departed_key(key_of("b").id))) + 1
        record = sign_record(
            key_of("b"),
            ring=RING,
            record_key=departed_key(key_of("b").id),
            version=RecordVersion(revision, 0),
            body=body,
        )
        cluster["a"].adopt(record, cluster.now)
    assert cluster.views()["a"] == "b+"


def test_removal_with_a_huge_generation_does_not_ban_a_member_forever() -> None:
    """Any member can write such a document.

    Its target does not leave, and is accepted again after enough restarts.
    """
    ring = Ring(seed=3)
    hosts = ring.grow(4)
    author, victim = hosts[0], hosts[3]
    victim.peers = {author.address}
    body = encode({"generation": 1 << 62, "by": author.id, "why": "a lie"})
    record = author.node.draft(departed_key(victim.id), body, expect=None, now=author.clock())
    author.execute_effects("adopt", record, author.node.adopt(record, author.clock()))
    ring.periods(5)
    assert victim.node.own_announcement.departing is False
    for _ in range(MISSED_RESTARTS_MAX + 1):
        victim.crash()
        victim.start()
    ring.periods(20)
    entry = author.node.members.get(victim.id)
    assert entry is not None
    assert entry.health is MemberHealth.ALIVE


# --- Expiry of dead members


def test_dead_member_expires_with_its_facts_and_is_not_readmitted() -> None:
    cluster = NodeCluster("a", "b", preset=replace(LAN, forget_s=30.0))
    cluster.execute(cluster["b"], cluster["b"].publish({"service/web.default": b"up"}, cluster.now))
    cluster.run(3)
    announcement = cluster["b"].own_announcement
    assert cluster["a"].records.facts_of(key_of("b").id)
    del cluster.nodes["b"]
    cluster.run(120)
    assert cluster.views() == {"a": ""}
    assert cluster.effects("a", MemberExpired) == [MemberExpired(key_of("b").id)]
    assert cluster.effects("a", MemberChanged)[-1].health is None
    assert not cluster["a"].records.facts_of(key_of("b").id)
    cluster["a"].receive(
        make_packet(
            "z", None, MessageKind.PING, announcements=(make_announcement("z"), announcement)
        ),
        address_of("z"),
        cluster.now,
    )
    assert cluster.views() == {"a": "z+"}


@pytest.mark.parametrize("returns", [False, True])
def test_new_member_expires_dead_members_at_the_same_time_as_its_peers(returns: bool) -> None:
    """The inherited expiry time is discarded if the dead member returns."""
    cluster = NodeCluster("a", "b", preset=replace(LAN, forget_s=150.0))
    del cluster.nodes["b"]
    cluster.run(130)
    cluster.execute(cluster.add("c"), cluster["c"].join([address_of("a")], cluster.now))
    cluster.run(2)
    assert cluster.views()["c"] == "a+ b!"
    if returns:
        node = cluster.add("b", make_node("b", generation=2))
        cluster.execute(node, node.join([address_of("a")], cluster.now))
        cluster.run(2)
        del cluster.nodes["b"]
    cluster.run(70)
    # b first died more than 150 s ago, but its second death was only 70 s ago.
    assert cluster.views()["c"] == ("a+ b!" if returns else "a+")


def test_crowded_member_table_evicts_the_longest_dead_member_first(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Dead hosts must not keep new hosts out. A recently lost host may only be partitioned."""
    monkeypatch.setattr("supervisor.gossip.membership.member_state.EVICTION_THRESHOLD", 2)
    cluster = NodeCluster("a", "b", "c", preset=replace(LAN, forget_departed_s=70.0))
    cluster.run(3)
    for name in "cb":
        del cluster.nodes[name]
        cluster.run(40)
    assert cluster.effects("a", MemberExpired) == []
    cluster.run(120)
    assert cluster.effects("a", MemberExpired) == [MemberExpired(key_of("c").id)]
