"""Tests for how a gossip node detects failed members without accusing healthy ones.

`Node` is the state machine of the SWIM gossip protocol, and a ring is the cluster that the nodes
form. An announcement is a member's signed description of itself. Its generation increases with each
restart, and its incarnation increases when it refutes a suspicion. A claim says that another member
is suspect or dead. Lifeguard is a set of extensions to SWIM that reduce false suspicions.

The nodes run on an in-memory network. `cluster.views()` shows how each node sees its peers: `+`
alive, `?` suspect, `!` dead and `x` departed.
"""

import pytest
from msgspec.structs import replace

from supervisor.gossip.messages import (
    JournalNote,
    MemberChanged,
    MemberHealth,
    MessageKind,
    Packet,
    SendDatagram,
)
from supervisor.gossip.presets import LAN
from tests.support.ring.node_cluster import (
    PROBE_PERIOD_S,
    NodeCluster,
    address_of,
    extract_packets,
    get_member,
    key_of,
    make_claim,
    make_node,
    make_packet,
    make_settled_cluster,
)

# --- Probing


def test_idle_member_sends_one_ping_and_one_ack_per_period() -> None:
    cluster = make_settled_cluster("a", "b", "c", "d")
    cluster.run(10 * PROBE_PERIOD_S)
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
    cluster.run(20 * PROBE_PERIOD_S)
    assert cluster.views()["a"] == "b+ c+ d+"
    assert not [
        change
        for change in cluster.effects("c", MemberChanged)
        if change.health is not MemberHealth.ALIVE
    ]
    assert cluster["a"].counters["indirect probes"] > 3


def test_crash_is_detected_and_each_step_is_explained() -> None:
    cluster = make_settled_cluster("a", "b", "c", "d", "e", "f")
    del cluster.nodes["f"]
    cluster.run(8 * PROBE_PERIOD_S)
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
    cluster.run(9 * PROBE_PERIOD_S)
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


def test_ring_converges_after_a_partition_heals() -> None:
    """Dead members are retried, so neither permanent peers nor restarts are needed."""
    cluster = make_settled_cluster("a", "b", "c", "d", "e", "f")
    left = {address_of(name) for name in "abc"}
    cluster.is_blocked = lambda source, to: (source in left) != (to in left)
    cluster.run(60 * PROBE_PERIOD_S)
    assert cluster.views()["a"] == "b+ c+ d! e! f!"
    cluster.is_blocked = lambda *_: False
    cluster.run(LAN.retry_dead_s + 5 * PROBE_PERIOD_S)
    assert all("!" not in view and "?" not in view for view in cluster.views().values())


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
    cluster.run(6 * PROBE_PERIOD_S)
    assert cluster.views()["a"] == "b+ c+ d+"
    assert cluster["a"].local_health_score > 0
    cluster.run(150 * PROBE_PERIOD_S)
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
