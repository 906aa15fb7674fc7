"""Tests for `Node`, the state machine of the SWIM gossip protocol, on an in-memory network.

An announcement is a member's signed description of itself. Its generation increases with each
restart, and its incarnation increases when it refutes a suspicion. A claim says that another member
is suspect or dead. Facts are records about one member, and documents are shared records.

`cluster.views()` shows how each node sees its peers: `+` alive, `?` suspect, `!` dead and `x`
departed.
"""

import pytest
from msgspec.structs import replace

from steadlib.errors import ConflictError, FormatError, LimitError, NotFoundError
from steadlib.limits import RING_FACTS
from steadlib.wire import encode
from supervisor.gossip.engine.core.node import Node
from supervisor.gossip.keys.identity import sign_record
from supervisor.gossip.membership import broadcast_queue
from supervisor.gossip.membership.member_state import MISSED_RESTARTS_MAX
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import (
    ANY_RECEIVER,
    Effect,
    IdentityContested,
    IdentityLost,
    JournalNote,
    MemberChanged,
    MemberClaim,
    MemberExpired,
    MemberHealth,
    MessageKind,
    Packet,
    RecordAccepted,
    RecordVersion,
    RemovedFromRing,
    SendDatagram,
)
from supervisor.gossip.presets import LAN
from supervisor.gossip.record_types import departed_key, fact_prefix
from tests.support.ring.node_cluster import (
    RING,
    NodeCluster,
    address_of,
    key_of,
    make_announcement,
    make_node,
)
from tests.support.sim.gossip.ring import Ring

PERIOD = LAN.period_s


def get_member(node: Node, name: str) -> RingMember:
    member = node.members.get(key_of(name).id)
    assert member is not None
    return member


def make_packet(
    sender: str,
    to: str | None,
    kind: MessageKind,
    *,
    counter: int = 1000,
    seq: int = 1,
    generation: int = 1,
    target: str = "",
    announcements: tuple[object, ...] = (),
    claims: tuple[MemberClaim, ...] = (),
) -> Packet:
    """Build a packet. `to` is None in a join ping, whose sender knows only an address.

    A receiver drops a repeated `counter` as a replay, so later packets use higher values. `seq`
    identifies a probe, and `target` is the member that a relay is asked to ping.
    """
    return Packet(
        key_of(sender).id,
        generation,
        counter,
        key_of(to).id if to else ANY_RECEIVER,
        0,
        kind,
        seq,
        key_of(target).id if target else b"",
        address_of(target) if target else None,
        announcements,  # type: ignore[arg-type]
        claims,
        (),
        (),
    )


def make_claim(
    subject: str,
    accuser: str,
    *,
    health: MemberHealth = MemberHealth.SUSPECT,
    incarnation: int = 0,
    generation: int = 1,
) -> MemberClaim:
    return MemberClaim(health, key_of(subject).id, generation, incarnation, key_of(accuser).id)


def extract_packets(effects: list[Effect]) -> list[Packet]:
    # The test codec passes objects instead of bytes.
    return [effect.data for effect in effects if isinstance(effect, SendDatagram)]  # type: ignore[misc]


def make_settled_cluster(*names: str) -> NodeCluster:
    """Return a cluster whose members know each other and have no pending broadcasts."""
    cluster = NodeCluster(*names)
    cluster.run(12 * PERIOD)
    assert all(node.broadcasts.idle for node in cluster.nodes.values())
    cluster.effect_log.clear()
    return cluster


# --- joining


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
    cluster.run(2 * PERIOD)
    assert cluster.views() == {"a": "b+ c+", "b": "a+ c+", "c": "a+ b+"}
    assert get_member(cluster["a"], "b").generation == 2


# --- packet validation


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


# --- probing


def test_idle_member_sends_one_ping_and_one_ack_per_period() -> None:
    cluster = make_settled_cluster("a", "b", "c", "d")
    cluster.run(10 * PERIOD)
    kinds = [packet.kind for packet in cluster.packets("a")]
    assert 9 <= kinds.count(MessageKind.PING) <= 12  # Up to two pings may be retries.
    assert 8 <= kinds.count(MessageKind.ACK) <= 12
    assert set(kinds) == {MessageKind.PING, MessageKind.ACK}
    assert cluster["a"].local_health_score == 0


def test_early_tick_does_nothing() -> None:
    cluster = make_settled_cluster("a", "b")
    assert cluster["a"].tick(cluster["a"].deadline() - 0.001) == []


def test_indirect_probes_keep_a_member_alive_across_a_broken_link() -> None:
    cluster = make_settled_cluster("a", "b", "c", "d")
    cluster.is_blocked = lambda source, to: {source, to} == {address_of("a"), address_of("b")}
    cluster.run(20 * PERIOD)
    assert cluster.views()["a"] == "b+ c+ d+"
    assert not [
        change
        for change in cluster.effects("c", MemberChanged)
        if change.health is not MemberHealth.ALIVE
    ]
    assert cluster["a"].counters["indirect probes"] > 3


def test_address_change_propagates_without_the_member_being_declared_dead() -> None:
    """The old address stops responding immediately."""
    cluster = make_settled_cluster("a", "b", "c", "d", "e")
    cluster.execute(cluster["b"], cluster["b"].change_address("10.1.0.7", cluster.now))
    cluster.run(20 * PERIOD)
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
    cluster.run(PERIOD)
    assert cluster.views()["a"] == "bx"


def test_crash_is_detected_and_each_step_is_explained() -> None:
    cluster = make_settled_cluster("a", "b", "c", "d", "e", "f")
    del cluster.nodes["f"]
    cluster.run(8 * PERIOD)
    assert all("f!" in view for view in cluster.views().values())
    reasons = [
        effect.reason
        for _, effect in cluster.effect_log
        if isinstance(effect, (MemberChanged, JournalNote))
    ]
    assert any(
        "no response to this host for" in reason and "(3 confirmed)" in reason for reason in reasons
    )
    assert any("could not reach it" in reason for reason in reasons)
    assert any("confirm" in reason for reason in reasons)
    assert any(
        "no response to" in reason and "no packets received for" in reason for reason in reasons
    )


def test_crash_is_detected_in_a_ring_of_two() -> None:
    """No third member can confirm or refute the suspicion."""
    cluster = make_settled_cluster("a", "b")
    del cluster.nodes["b"]
    cluster.run(9 * PERIOD)
    assert cluster.views() == {"a": "b!"}


def test_relay_pings_the_known_address_and_sends_a_nack_on_timeout() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    node = cluster["a"]
    # The request gives a false address for c, which the relay must ignore.
    request = make_packet("b", "a", MessageKind.PING_REQ, seq=77, target="c")._replace(
        address=("10.66.66.66", 666)
    )
    effects = node.receive(request, address_of("b"), cluster.now)
    (ping,) = [effect for effect in effects if isinstance(effect, SendDatagram)]
    assert ping.to == address_of("c")
    nack = [
        packet
        for packet in extract_packets(node.tick(cluster.now + 0.4))
        if packet.kind == MessageKind.NACK
    ]
    assert [(packet.to, packet.seq) for packet in nack] == [(key_of("b").id, 77)]


def test_relay_forwards_the_ack() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    effects = cluster["a"].receive(
        make_packet("b", "a", MessageKind.PING_REQ, seq=77, target="c"),
        address_of("b"),
        cluster.now,
    )
    (ping,) = extract_packets(effects)
    acks = extract_packets(
        cluster["a"].receive(
            make_packet("c", "a", MessageKind.ACK, seq=ping.seq), address_of("c"), cluster.now
        )
    )
    assert [(packet.kind, packet.to, packet.seq) for packet in acks] == [
        (MessageKind.ACK, key_of("b").id, 77)
    ]


def test_relay_request_for_an_unknown_target_is_refused() -> None:
    cluster = make_settled_cluster("a", "b")
    assert (
        extract_packets(
            cluster["a"].receive(
                make_packet("b", "a", MessageKind.PING_REQ, target="z"),
                address_of("b"),
                cluster.now,
            )
        )
        == []
    )
    assert cluster["a"].counters["refused relays"] == 1


def test_relay_requests_are_rate_limited() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    pings = 0
    for number in range(200):
        pings += len(
            extract_packets(
                cluster["a"].receive(
                    make_packet("b", "a", MessageKind.PING_REQ, counter=2000 + number, target="c"),
                    address_of("b"),
                    20.0,
                )
            )
        )
    # The limit is 32 relayed pings per second, and all requests arrive at the same time.
    assert pings == 32


def test_unsolicited_ack_is_ignored() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    before = cluster["a"].counters["acks"]
    cluster["a"].receive(
        make_packet("b", "a", MessageKind.ACK, seq=12345), address_of("b"), cluster.now
    )
    assert cluster["a"].counters["acks"] == before


# --- Lifeguard


def test_node_does_not_suspect_peers_after_being_suspended() -> None:
    """The local node caused the delay, so its probes and suspicions resume where they were.

    Its local health score, which is 0 for a healthy node, worsens by one.
    """
    for first_event in ("tick", "receive"):
        cluster = make_settled_cluster("a", "b", "c", "d")
        node = cluster["a"]
        cluster.is_blocked = lambda source, to: address_of("a") in (source, to)
        # Start a probe that never gets a response.
        cluster.execute(node, node.tick(node.deadline()))
        resumed_at = cluster.now + 60.0
        effects = (
            node.tick(resumed_at)
            if first_event == "tick"
            else node.receive(make_packet("b", "a", MessageKind.PING), address_of("b"), resumed_at)
        )
        assert any(
            isinstance(effect, JournalNote) and "was suspended" in effect.reason
            for effect in effects
        )
        assert not any(isinstance(effect, MemberChanged) for effect in effects)
        assert node.local_health_score == 1
        assert node.deadline() >= resumed_at


@pytest.mark.parametrize("has_departed", [True, False], ids=["has departed", "has not begun"])
def test_inactive_node_does_not_report_a_suspension(has_departed: bool) -> None:
    """Only local commands call an inactive node, so long gaps between calls are normal."""
    node = make_node("a")
    if has_departed:
        node.start(0.0)
        node.depart(1.0)
    for now in (60.0, 120.0):
        effects = node.adopt(
            node.draft("group/web.default/config", b"x", expect=None, now=now), now
        )
        assert not any(isinstance(effect, JournalNote) for effect in effects)


def test_suspicion_does_not_expire_while_the_local_node_is_suspended() -> None:
    cluster = make_settled_cluster("a", "b", "c", "d")
    node = cluster["a"]
    node.receive(
        make_packet("c", "a", MessageKind.GOSSIP, claims=(make_claim("b", accuser="c"),)),
        address_of("c"),
        cluster.now,
    )
    assert get_member(node, "b").health is MemberHealth.SUSPECT
    node.tick(cluster.now + 600.0)
    assert get_member(node, "b").health is MemberHealth.SUSPECT


def test_deadline_that_moves_into_the_past_is_not_treated_as_a_suspension() -> None:
    """A third confirmation can shorten a suspicion to less than its current age."""
    cluster = make_settled_cluster("a", "b", "c", "d", "e")
    node = cluster["a"]
    cluster.is_blocked = lambda *_: True
    for number, accuser in enumerate(("c", "d", "e")):
        node.receive(
            make_packet(
                "c",
                "a",
                MessageKind.GOSSIP,
                counter=2000 + number,
                claims=(make_claim("b", accuser),),
            ),
            address_of("c"),
            cluster.now,
        )
        cluster.run(1.9)
    cluster.run(1)
    assert "slept" not in node.counters


def test_isolated_member_delays_suspecting_its_peers() -> None:
    cluster = make_settled_cluster("a", "b", "c", "d")
    cluster.is_blocked = lambda source, to: address_of("a") in (source, to)
    cluster.run(6 * PERIOD)
    assert cluster.views()["a"] == "b+ c+ d+"
    assert cluster["a"].local_health_score > 0
    cluster.run(150 * PERIOD)
    assert cluster.views()["a"] == "b! c! d!"


def test_ping_tells_a_suspect_about_the_suspicion() -> None:
    """This is Lifeguard's buddy system: the claim comes first, so that the suspect can refute
    it.
    """
    cluster = make_settled_cluster("a", "b", "c")
    node = cluster["a"]
    node.receive(
        make_packet("c", "a", MessageKind.GOSSIP, claims=(make_claim("b", accuser="c"),)),
        address_of("c"),
        cluster.now,
    )
    pings: list[Packet] = []
    while not pings:
        pings = [
            packet
            for packet in extract_packets(node.tick(node.deadline()))
            if packet.kind == MessageKind.PING and packet.to == key_of("b").id
        ]
    assert pings[0].claims[0] == make_claim("b", accuser="a")
    responses = [
        packet
        for packet in extract_packets(cluster["b"].receive(pings[0], address_of("a"), cluster.now))
        if packet.kind == MessageKind.ACK
    ]
    assert responses[0].announcements[0].incarnation == 1
    node.receive(responses[0], address_of("b"), node.deadline() - 0.1)
    assert get_member(node, "b").health is MemberHealth.ALIVE


def test_suspect_refutes_with_a_higher_incarnation_and_a_worse_health_score() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    node = cluster["a"]
    effects = node.receive(
        make_packet(
            "b", "a", MessageKind.PING, claims=(make_claim("a", accuser="c", incarnation=4),)
        ),
        address_of("b"),
        cluster.now,
    )
    assert node.own_announcement.incarnation == 5
    assert node.local_health_score == 1
    assert extract_packets(effects)[0].announcements == (node.own_announcement,)
    assert any(
        isinstance(effect, MemberChanged) and "declared this host suspect" in effect.reason
        for effect in effects
    )
    # Repeating the refuted claim does not raise the incarnation again.
    stale = make_packet(
        "b",
        "a",
        MessageKind.PING,
        counter=1001,
        claims=(make_claim("a", accuser="c", incarnation=4),),
    )
    assert (
        node.own_announcement
        in extract_packets(node.receive(stale, address_of("b"), cluster.now))[0].announcements
    )
    assert node.own_announcement.incarnation == 5


def test_claim_with_a_huge_incarnation_is_ignored() -> None:
    cluster = make_settled_cluster("a", "b")
    node = cluster["a"]
    node.receive(
        make_packet(
            "b", "a", MessageKind.PING, claims=(make_claim("a", accuser="b", incarnation=1 << 61),)
        ),
        address_of("b"),
        cluster.now,
    )
    assert node.own_announcement.incarnation == 0
    node.receive(
        make_packet(
            "b",
            "a",
            MessageKind.PING,
            counter=2000,
            claims=(make_claim("b", accuser="b", incarnation=1 << 61),),
        ),
        address_of("b"),
        cluster.now,
    )
    assert get_member(node, "b").health is MemberHealth.ALIVE


def test_dead_claim_about_a_live_member_is_downgraded_to_suspect() -> None:
    """The member gets a chance to refute the claim. Plain SWIM, without Lifeguard, accepts it."""
    for preset, health in (
        (LAN, MemberHealth.SUSPECT),
        (replace(LAN, lifeguard=False), MemberHealth.DEAD),
    ):
        cluster = NodeCluster("a", "b", "c", preset=preset)
        cluster.run(2)
        cluster.is_blocked = lambda *_: True
        gossip = make_packet(
            "c",
            "a",
            MessageKind.GOSSIP,
            claims=(make_claim("b", accuser="c", health=MemberHealth.DEAD),),
        )
        cluster["a"].receive(gossip, address_of("c"), cluster.now)
        assert get_member(cluster["a"], "b").health is health


def test_claims_about_unknown_members_or_other_generations_are_ignored() -> None:
    cluster = make_settled_cluster("a", "b")
    node = cluster["a"]
    claims = (
        make_claim("z", accuser="b"),
        make_claim("b", accuser="b", generation=0),
        make_claim("b", accuser="b", generation=9),
    )
    node.receive(
        make_packet("b", "a", MessageKind.GOSSIP, claims=claims), address_of("b"), cluster.now
    )
    assert cluster.views()["a"] == "b+"
    assert len(node.members) == 2


def test_ring_converges_after_a_partition_heals() -> None:
    """Dead members are retried, so neither permanent peers nor restarts are needed."""
    cluster = make_settled_cluster("a", "b", "c", "d", "e", "f")
    left = {address_of(name) for name in "abc"}
    cluster.is_blocked = lambda source, to: (source in left) != (to in left)
    cluster.run(60 * PERIOD)
    assert cluster.views()["a"] == "b+ c+ d! e! f!"
    cluster.is_blocked = lambda *_: False
    cluster.run(LAN.retry_dead_s + 5 * PERIOD)
    assert all("!" not in view and "?" not in view for view in cluster.views().values())


# --- duplicated identities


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


# --- leaving


def test_queued_records_never_crowd_out_a_departure(monkeypatch) -> None:
    cluster = make_settled_cluster("a", "b")
    monkeypatch.setattr(broadcast_queue, "RECORDS_FIRST_EVERY", 1)
    node, now = cluster["b"], cluster.now
    for name, length in (("small", 1), ("medium", 100), ("large", 900)):
        node.adopt(node.draft(f"group/{name}.g/config", bytes(length), expect=None, now=now), now)
    cluster.execute(node, node.depart(now))
    del cluster.nodes["b"]
    cluster.run(PERIOD)
    assert cluster.views()["a"] == "bx"


def test_departure_propagates_and_is_final_for_its_generation() -> None:
    cluster = make_settled_cluster("a", "b", "c", "d", "e")
    announcement = cluster["c"].own_announcement
    cluster.execute(cluster["c"], cluster["c"].depart(cluster.now))
    cluster.run(PERIOD)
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
    cluster.run(5 * PERIOD)
    assert cluster.views()["a"] == "b+ cx d+ e+"
    # A restart begins a new generation, which may join again.
    cluster.add("c", make_node("c", generation=2, known=[cluster["a"].own_announcement]))
    cluster.run(5 * PERIOD)
    assert cluster.views()["a"] == "b+ c+ d+ e+"


def test_member_is_removed_by_a_removal_document() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    record = cluster["a"].draft_removal(key_of("c").id, "the host is sold", cluster.now)
    assert cluster["a"].records.get(record.key) is None
    cluster.execute(cluster["a"], cluster["a"].adopt(record, cluster.now))
    cluster.run(2 * PERIOD)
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
    cluster.run(5 * PERIOD)
    cluster.is_blocked = lambda *_: False
    cluster.run(30 * PERIOD)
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


# --- records


def test_facts_propagate_and_omitted_facts_are_withdrawn() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    cluster.execute(
        cluster["a"], cluster["a"].publish({"service/web.default": b"1", "host": b"h"}, cluster.now)
    )
    cluster.run(1)
    key = f"member/{key_of('a').id.hex()}/service/web.default"
    fact = cluster["c"].records.get(key)
    assert fact is not None
    assert (fact.body, fact.version) == (b"1", RecordVersion(1, 1))
    assert any(
        isinstance(effect, RecordAccepted) and effect.record == fact
        for effect in cluster.effects("c", RecordAccepted)
    )
    cluster.execute(cluster["a"], cluster["a"].publish({"host": b"h"}, cluster.now))
    cluster.run(1)
    assert [record.body for record in cluster["c"].records.facts_of(key_of("a").id)] == [b"h"]


def test_unchanged_fact_is_not_republished() -> None:
    cluster = make_settled_cluster("a", "b")
    cluster.execute(cluster["a"], cluster["a"].publish({"host": b"h"}, cluster.now))
    cluster.run(3)
    assert not cluster["a"].publish({"host": b"h"}, cluster.now)


def test_facts_from_before_a_restart_are_withdrawn() -> None:
    """Unloading a service while its supervisor is down must not leave it in the ring."""
    cluster = make_settled_cluster("a", "b")
    cluster.execute(
        cluster["a"],
        cluster["a"].publish(
            {"service/web.default": b"1", "service/db.default": b"1"}, cluster.now
        ),
    )
    cluster.run(2)
    del cluster.nodes["a"]
    node = cluster.add(
        "a",
        make_node("a", generation=2, session=b"another.", known=[cluster["b"].own_announcement]),
    )
    cluster.execute(node, node.publish({"service/db.default": b"1"}, cluster.now))
    cluster.run(3)
    assert [
        record.key.rpartition("/")[2] for record in cluster["b"].records.facts_of(key_of("a").id)
    ] == ["db.default"]


def test_invalid_facts_are_rejected_without_changing_published_facts() -> None:
    node = make_node("a")
    node.start(0.0)
    node.publish({"host": b"h"}, 0.0)
    with pytest.raises(LimitError):
        node.publish({"host": b"x" * 10_000}, 0.0)
    with pytest.raises(LimitError):
        node.publish({f"service/{number}": b"" for number in range(RING_FACTS + 1)}, 0.0)
    # The name "floor" is reserved for the protocol.
    for name in ("../etc/passwd", "floor", ""):
        with pytest.raises(FormatError):
            node.publish({name: b""}, 0.0)
    assert [record.body for record in node.records.facts_of(key_of("a").id)] == [b"h"]


def test_document_larger_than_a_packet_is_fetched_over_a_stream() -> None:
    cluster = make_settled_cluster("a", "b", "c", "d")
    key, body = "group/web.default/config", b"x" * 60_000
    # `draft` only signs a record, and `adopt` stores it. `expect` is the required current revision,
    # or 0 for a new document.
    record = cluster["a"].draft(key, body, expect=0, now=cluster.now)
    assert cluster["a"].records.get(key) is None
    cluster.execute(cluster["a"], cluster["a"].adopt(record, cluster.now))
    cluster.run(2)
    assert all(node.records.get(key) == record for node in cluster.nodes.values())
    assert all(not packet.records for name in "abcd" for packet in cluster.packets(name))
    with pytest.raises(ConflictError):
        cluster["b"].draft(key, b"", expect=0, now=cluster.now)
    assert cluster["b"].draft(key, b"", expect=1, now=cluster.now).version == RecordVersion(2, 0)


def test_push_pull_sync_delivers_records_that_gossip_missed() -> None:
    cluster = make_settled_cluster("a", "b", "c")
    cluster.is_blocked = lambda source, to: (
        address_of("c") in (source, to) and address_of("a") in (source, to)
    )
    node = cluster["a"]
    cluster.execute(node, node.publish({"host": b"h"}, cluster.now))
    cluster.run(0.1)
    cluster.is_blocked = lambda *_: False
    cluster.run(LAN.push_pull_interval_s * 3)
    assert cluster["c"].records.facts_of(key_of("a").id)
    assert len({peer.records.digest for peer in cluster.nodes.values()}) == 1
    assert len({peer.members.digest for peer in cluster.nodes.values()}) == 1


def test_excess_streams_are_refused_and_idle_streams_time_out() -> None:
    cluster = make_settled_cluster("a", "b")
    node = cluster["a"]
    numbers = [node.accept_stream(address_of("b"), cluster.now)[0] for _ in range(10)]
    # Eight streams are allowed, and -1 means refused. They time out after 10 idle seconds.
    assert numbers.count(-1) == 2
    cluster.run(11)
    assert node.accept_stream(address_of("b"), cluster.now)[0] > 0
    assert node.counters["streams given up"] == 8


def test_out_of_order_or_replayed_frame_closes_the_stream_and_is_counted() -> None:
    cluster = make_settled_cluster("a", "b")
    node = cluster["a"]
    for number, frame in enumerate(
        (["junk"], [b"n" * 8, b"o" * 8, 0, [8, b""]], [b"n" * 8, b"", 1, []], 7)
    ):
        stream, _ = node.accept_stream(address_of("b"), cluster.now)
        # The test codec passes objects instead of bytes.
        assert node.receive_frame(stream, frame, cluster.now)  # type: ignore[arg-type]
        assert node.counters["refused replay"] == number + 1
        assert node.receive_frame(stream, frame, cluster.now) == []  # type: ignore[arg-type]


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


def test_facts_become_stale_after_a_death_but_not_after_a_restart() -> None:
    """A host that lost power has no running services, but a supervisor restart keeps them
    running.
    """
    cluster = make_settled_cluster("a", "b", "c")
    cluster.execute(cluster["b"], cluster["b"].publish({"host": b"x"}, cluster.now))
    cluster.run(PERIOD)
    records, member_id = cluster["a"].records, key_of("b").id
    fact = records.get(f"{fact_prefix(member_id)}host")
    assert fact is not None
    cluster.add("b", make_node("b", generation=2))
    cluster.execute(cluster["b"], cluster["b"].join([address_of("a")], cluster.now))
    assert (get_member(cluster["a"], "b").generation, records.is_stale(fact, member_id)) == (
        2,
        False,
    )
    del cluster.nodes["b"]
    cluster.run(10 * PERIOD)
    assert get_member(cluster["a"], "b").health is MemberHealth.DEAD
    cluster.add("b", make_node("b", generation=3))
    cluster.execute(cluster["b"], cluster["b"].join([address_of("a")], cluster.now))
    assert (get_member(cluster["a"], "b").health, records.is_stale(fact, member_id)) == (
        MemberHealth.ALIVE,
        True,
    )
