"""Tests for how a gossip node handles replays, forgeries and two hosts with one identity.

`Node` is the state machine of the SWIM gossip protocol, and a ring is the cluster that the nodes
form. An announcement is a member's signed description of itself. Its generation increases with each
restart, and its incarnation increases when it refutes a suspicion. The nodes run on an in-memory
network.
"""

from supervisor.gossip.messages import IdentityContested, IdentityLost, MessageKind
from tests.support.ring.node_cluster import (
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

# --- Packet validation


def test_a_packet_for_another_member_is_dropped() -> None:
    """A new host on a reused address must not be mistaken for the old member."""
    cluster = make_settled_cluster("a", "b")
    assert (
        cluster["a"].receive(make_packet("b", "c", MessageKind.PING), address_of("b"), cluster.now)
        == []
    )
    assert cluster["a"].counters["refused receiver"] == 1


def test_replayed_packet_is_dropped() -> None:
    cluster = make_settled_cluster("a", "b")
    ping = make_packet("b", "a", MessageKind.PING)
    assert (
        extract_packets(cluster["a"].receive(ping, address_of("b"), cluster.now))[0].kind
        == MessageKind.ACK
    )
    assert cluster["a"].receive(ping, address_of("b"), cluster.now) == []
    assert cluster["a"].counters["refused replay"] == 1


def test_replayed_join_ping_is_dropped_after_its_sender_becomes_a_member() -> None:
    """The sender's replay window carries over when it becomes a member."""
    node = make_node("a")
    node.start(0.0)
    join_ping = make_packet("z", None, MessageKind.PING, announcements=(make_announcement("z"),))
    assert extract_packets(node.receive(join_ping, address_of("z"), 0.0))
    assert not extract_packets(node.receive(join_ping, address_of("z"), 0.0))
    assert node.counters["refused replay"] == 1


def test_packet_from_an_earlier_generation_is_dropped_and_its_sender_notified() -> None:
    """It is either a replay or from a copy of an old state directory, which must give up the
    identity.
    """
    cluster = make_settled_cluster("a", "b")
    cluster.execute(
        cluster["a"],
        cluster["a"].receive(
            make_packet(
                "b",
                None,
                MessageKind.PING,
                generation=3,
                announcements=(make_announcement("b", generation=3),),
            ),
            address_of("b"),
            cluster.now,
        ),
    )
    responses = extract_packets(
        cluster["a"].receive(
            make_packet("b", "a", MessageKind.PING, counter=5000), address_of("b"), cluster.now
        )
    )
    assert [packet.announcements for packet in responses if packet.kind != MessageKind.PING] == [
        (make_announcement("b", generation=3),)
    ]
    assert cluster["a"].counters["refused generation"] == 1


def test_identity_requests_to_an_unknown_sender_are_rate_limited() -> None:
    """Responding to every packet would allow reflection attacks."""
    cluster = make_settled_cluster("a", "b")
    request_count = 0
    for number in range(100):
        request_count += len(
            extract_packets(
                cluster["a"].receive(
                    make_packet("z", "a", MessageKind.PING, counter=number + 1),
                    address_of("z"),
                    cluster.now,
                )
            )
        )
    # The limit is four responses per second, and no time has passed.
    assert request_count == 4


def test_a_forged_announcement_changes_nothing() -> None:
    cluster = make_settled_cluster("a", "b")
    forged = make_announcement("b", incarnation=7)._replace(host="10.9.9.9")
    cluster["a"].receive(
        make_packet("b", "a", MessageKind.GOSSIP, announcements=(forged,)),
        address_of("b"),
        cluster.now,
    )
    assert get_member(cluster["a"], "b").incarnation == 0
    assert cluster["a"].counters["refused announcement"] == 1


# --- Duplicated identities


def test_process_with_the_lower_generation_loses_a_duplicated_identity() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    copy_announcement = make_announcement("a", generation=2, session=b"thecopy.")
    effects = cluster["a"].receive(
        make_packet("b", "a", MessageKind.GOSSIP, announcements=(copy_announcement,)),
        address_of("b"),
        cluster.now,
    )
    (cloned,) = [effect for effect in effects if isinstance(effect, IdentityLost)]
    assert "generation 2.0, local generation 1.0" in cloned.reason
    assert cluster["a"].tick(cluster.now + 100) == []
    assert (
        cluster["a"].receive(
            make_packet("b", "a", MessageKind.PING, counter=1001), address_of("b"), cluster.now
        )
        == []
    )


def test_established_member_defends_its_identity_once() -> None:
    """A copy of a running member's state directory starts one generation ahead.

    The original then advances its own generation, so that the copy loses.
    """
    cluster = make_settled_cluster("a", "b", "c")
    cluster.run(40)
    cluster.execute(cluster["a"], cluster["a"].publish({"service/web": b"up"}, cluster.now))
    node = cluster["a"]
    copy_announcement = make_announcement("a", generation=2, session=b"thecopy.")
    effects = node.receive(
        make_packet("b", "a", MessageKind.GOSSIP, counter=9000, announcements=(copy_announcement,)),
        address_of("b"),
        cluster.now,
    )
    assert [effect.generation for effect in effects if isinstance(effect, IdentityContested)] == [3]
    assert not any(isinstance(effect, IdentityLost) for effect in effects)
    cluster.execute(node, node.advance_generation(3, cluster.now))
    cluster.run(5)
    assert get_member(cluster["b"], "a").announcement == node.own_announcement
    assert node.own_announcement.generation == 3
    (fact,) = cluster["b"].records.facts_of(key_of("a").id)
    assert fact.version.major == 3
    # If the copy overtakes the original a second time, the original gives up.
    copy_announcement = make_announcement("a", generation=4, session=b"thecopy.")
    effects = node.receive(
        make_packet("b", "a", MessageKind.GOSSIP, counter=9001, announcements=(copy_announcement,)),
        address_of("b"),
        cluster.now,
    )
    assert any(isinstance(effect, IdentityLost) for effect in effects)


def test_outdated_copy_never_takes_over_an_identity() -> None:
    """A node with a restored state directory learns the current generation from its peers."""
    cluster = NodeCluster()
    cluster.add("a", make_node("a", generation=5))
    cluster.add("b")
    cluster.execute(cluster["b"], cluster["b"].join([address_of("a")], 0.0))
    cluster.run(3)
    stale = make_node("a", generation=4, session=b"thecopy.")
    (join_ping,) = extract_packets([*stale.start(0.0), *stale.join([address_of("b")], 0.0)])
    responses = [
        packet
        for packet in extract_packets(
            cluster["b"].receive(join_ping, ("10.3.3.3", 9638), cluster.now)
        )
        if packet.to == key_of("a").id
    ]
    assert get_member(cluster["b"], "a").generation == 5
    effects = [
        effect for response in responses for effect in stale.receive(response, address_of("b"), 0.1)
    ]
    assert any(isinstance(effect, IdentityLost) for effect in effects)


def test_copy_at_another_address_receives_the_original_announcement() -> None:
    cluster = make_settled_cluster("a", "b")
    copy = make_packet("b", "a", MessageKind.PING, counter=4000)
    responses = extract_packets(cluster["a"].receive(copy, ("10.3.3.3", 9638), cluster.now))
    assert [packet.announcements for packet in responses if packet.kind == MessageKind.GOSSIP] == [
        (cluster["b"].own_announcement,)
    ]


def test_stale_own_announcement_is_corrected_with_the_current_one() -> None:
    cluster = make_settled_cluster("a", "b")
    node = make_node("c", generation=3)
    cluster.add("c", node)
    cluster.execute(node, node.join([address_of("a")], cluster.now))
    cluster.run(5)
    cluster.effect_log.clear()
    old = make_announcement("c", generation=2, session=b"before..")
    cluster.execute(
        node,
        node.receive(
            make_packet("a", "c", MessageKind.GOSSIP, counter=9000, announcements=(old,)),
            address_of("a"),
            cluster.now,
        ),
    )
    assert not cluster.effects("c", IdentityLost)
    assert any(node.own_announcement in packet.announcements for packet in cluster.packets("c"))
