"""Whole members among each other: what one believes, says and does, event by event."""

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
from tests.support.ring.member_group import RING, Company, address_of, key_of, node_of, words_of
from tests.support.sim.gossip.ring import Ring

PERIOD = LAN.period_s


def member(node: Node, name: str) -> RingMember:
    found = node.members.get(key_of(name).id)
    assert found is not None
    return found


def packet(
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


def doubt(
    subject: str,
    accuser: str,
    *,
    health: MemberHealth = MemberHealth.SUSPECT,
    incarnation: int = 0,
    generation: int = 1,
) -> MemberClaim:
    return MemberClaim(health, key_of(subject).id, generation, incarnation, key_of(accuser).id)


def sends(effects: list[Effect]) -> list[Packet]:
    # PlainCodec
    return [effect.data for effect in effects if isinstance(effect, SendDatagram)]  # type: ignore[misc]


def joined(*names: str) -> Company:
    """Members that know each other, with nothing to tell."""
    company = Company(*names)
    company.run(12 * PERIOD)
    assert all(node.broadcasts.idle for node in company.nodes.values())
    company.told.clear()
    return company


# --- joining


def test_three_that_know_addresses_only_become_one_ring() -> None:
    company = joined("a", "b", "c")
    assert company.views() == {"a": "b+ c+", "b": "a+ c+", "c": "a+ b+"}


def test_a_chain_of_introductions_is_enough() -> None:
    """Each knows one address; push/pull and gossip bring the rest."""
    company = Company()
    company.add("a")
    for name, peer in (("b", "a"), ("c", "b"), ("d", "c")):
        node = company.add(name)
        company.act(node, node.join([address_of(peer)], company.now))
        company.run(0.5)
    company.run(3)
    assert set(company.views().values()) == {"b+ c+ d+", "a+ c+ d+", "a+ b+ d+", "a+ b+ c+"}


def test_join_greets_nobody_whom_it_knows() -> None:
    """It is called again and again, with all addresses that there are."""
    company = joined("a", "b")
    assert company["a"].join([address_of("a"), address_of("b")], company.now) == []
    (greeting,) = sends(company["a"].join([address_of("c")], company.now))
    assert (greeting.kind, greeting.to, greeting.announcements) == (
        MessageKind.PING,
        ANY_RECEIVER,
        (company["a"].own_announcement,),
    )


def test_a_greeting_is_answered_with_nothing_but_our_own_words() -> None:
    """Its address may be forged: the answer is near the size of the question."""
    company = joined("a", "b")
    company.act(
        company["a"], company["a"].publish({"service/web.default": b"x" * 600}, company.now)
    )
    company.told.clear()
    stranger = packet("z", None, MessageKind.PING, announcements=(words_of("z"),))
    answer = sends(company["a"].receive(stranger, address_of("z"), company.now))[0]
    assert (answer.kind, answer.to, answer.announcements) == (
        MessageKind.ACK,
        key_of("z").id,
        (company["a"].own_announcement,),
    )
    assert not answer.records


def test_a_restart_greets_members_of_before_and_believes_in_none() -> None:
    known = [words_of(name) for name in "bcdefghijklmn"]
    node = node_of("a", generation=2, known=known)
    greetings = sends(node.start(0.0))
    assert len(greetings) == 8
    assert {each.kind for each in greetings} == {MessageKind.PING}
    assert node.members.live_count == 1


def test_a_restart_wins_over_its_own_past() -> None:
    company = joined("a", "b", "c")
    known = [company["a"].own_announcement, company["c"].own_announcement]
    del company.nodes["b"]
    company.add("b", node_of("b", generation=2, session=b"another.", known=known))
    company.run(2 * PERIOD)
    assert company.views() == {"a": "b+ c+", "b": "a+ c+", "c": "a+ b+"}
    assert member(company["a"], "b").generation == 2


# --- who is heard


def test_a_packet_for_another_member_is_dropped() -> None:
    """A stranger on a reused address never is the old member."""
    company = joined("a", "b")
    assert (
        company["a"].receive(packet("b", "c", MessageKind.PING), address_of("b"), company.now) == []
    )
    assert company["a"].counters["refused receiver"] == 1


def test_a_packet_is_not_taken_twice() -> None:
    company = joined("a", "b")
    again = packet("b", "a", MessageKind.PING)
    assert (
        sends(company["a"].receive(again, address_of("b"), company.now))[0].kind == MessageKind.ACK
    )
    assert company["a"].receive(again, address_of("b"), company.now) == []
    assert company["a"].counters["refused replay"] == 1


def test_a_greeting_is_not_taken_twice_after_its_sender_has_become_known() -> None:
    """The window of a stranger is handed over to the member."""
    node = node_of("a")
    node.start(0.0)
    greeting = packet("z", None, MessageKind.PING, announcements=(words_of("z"),))
    assert sends(node.receive(greeting, address_of("z"), 0.0))
    assert not sends(node.receive(greeting, address_of("z"), 0.0))
    assert node.counters["refused replay"] == 1


def test_a_packet_of_an_earlier_generation_is_dropped_and_its_sender_told() -> None:
    """It is a replay, or a copy of an old state directory, which has to hear that it has lost."""
    company = joined("a", "b")
    company.act(
        company["a"],
        company["a"].receive(
            packet(
                "b",
                None,
                MessageKind.PING,
                generation=3,
                announcements=(words_of("b", generation=3),),
            ),
            address_of("b"),
            company.now,
        ),
    )
    answers = sends(
        company["a"].receive(
            packet("b", "a", MessageKind.PING, counter=5000), address_of("b"), company.now
        )
    )
    assert [each.announcements for each in answers if each.kind != MessageKind.PING] == [
        (words_of("b", generation=3),)
    ]
    assert company["a"].counters["refused generation"] == 1


def test_a_stranger_that_speaks_to_us_is_asked_who_it_is_a_few_times_a_second() -> None:
    """An answer to each would be a mirror for forged addresses."""
    company = joined("a", "b")
    asked = 0
    for number in range(100):
        asked += len(
            sends(
                company["a"].receive(
                    packet("z", "a", MessageKind.PING, counter=number + 1),
                    address_of("z"),
                    company.now,
                )
            )
        )
    assert asked == 4


def test_a_forged_announcement_changes_nothing() -> None:
    company = joined("a", "b")
    forged = words_of("b", incarnation=7)._replace(host="10.9.9.9")
    company["a"].receive(
        packet("b", "a", MessageKind.GOSSIP, announcements=(forged,)), address_of("b"), company.now
    )
    assert member(company["a"], "b").incarnation == 0
    assert company["a"].counters["refused announcement"] == 1


# --- probing


def test_an_idle_member_sends_one_ping_and_one_ack_a_period_and_nobody_else_is_woken() -> None:
    company = joined("a", "b", "c", "d")
    company.run(10 * PERIOD)
    kinds = [each.kind for each in company.packets("a")]
    assert 9 <= kinds.count(MessageKind.PING) <= 12  # two of them may be a retry's
    assert 8 <= kinds.count(MessageKind.ACK) <= 12
    assert set(kinds) == {MessageKind.PING, MessageKind.ACK}
    assert company["a"].local_health_score == 0


def test_a_tick_before_its_time_does_nothing() -> None:
    company = joined("a", "b")
    assert company["a"].tick(company["a"].deadline() - 0.001) == []


def test_a_broken_line_is_no_death() -> None:
    """Others can reach it, and say so by passing its answer on."""
    company = joined("a", "b", "c", "d")
    company.cut = lambda source, to: {source, to} == {address_of("a"), address_of("b")}
    company.run(20 * PERIOD)
    assert company.views()["a"] == "b+ c+ d+"
    assert not [
        seen
        for seen in company.effects("c", MemberChanged)
        if seen.health is not MemberHealth.ALIVE
    ]
    assert company["a"].counters["indirect probes"] > 3


def test_a_member_that_is_reached_elsewhere_is_followed_by_all_and_held_dead_by_none() -> None:
    """Its old address answers nobody from that moment on."""
    company = joined("a", "b", "c", "d", "e")
    company.act(company["b"], company["b"].change_address("10.1.0.7", company.now))
    company.run(20 * PERIOD)
    assert company.views()["a"] == "b+ c+ d+ e+"
    assert {member(node, "b").address for node in company.nodes.values()} == {("10.1.0.7", 9638)}
    assert not [
        seen
        for name in company.nodes
        for seen in company.effects(name, MemberChanged)
        if seen.health is MemberHealth.DEAD
    ]


def test_a_member_that_has_left_says_nothing_when_it_is_reached_elsewhere() -> None:
    company = joined("a", "b")
    company.act(company["b"], company["b"].depart(company.now))
    company.act(company["b"], company["b"].change_address("10.1.0.7", company.now))
    company.run(PERIOD)
    assert company.views()["a"] == "bx"


def test_a_crash_is_found_and_every_step_says_why() -> None:
    company = joined("a", "b", "c", "d", "e", "f")
    del company.nodes["f"]
    company.run(8 * PERIOD)
    assert all("f!" in view for view in company.views().values())
    reasons = [
        effect.reason
        for _, effect in company.told
        if isinstance(effect, (MemberChanged, JournalNote))
    ]
    assert any(
        "no response to this host for" in because and "(3 confirmed)" in because
        for because in reasons
    )
    assert any("could not reach it" in because for because in reasons)
    assert any("confirm" in because for because in reasons)
    assert any(
        "no response to" in because and "no packets received for" in because for because in reasons
    )


def test_of_two_members_the_other_is_found_dead_too() -> None:
    """Nobody can confirm or vouch."""
    company = joined("a", "b")
    del company.nodes["b"]
    company.run(9 * PERIOD)
    assert company.views() == {"a": "b!"}


def test_a_relay_pings_at_the_known_address_and_says_when_it_hears_nothing() -> None:
    company = joined("a", "b", "c")
    node = company["a"]
    request = packet("b", "a", MessageKind.PING_REQ, seq=77, target="c")._replace(
        address=("10.66.66.66", 666)
    )
    effects = node.receive(request, address_of("b"), company.now)
    (ping,) = [effect for effect in effects if isinstance(effect, SendDatagram)]
    assert ping.to == address_of("c")
    nack = [each for each in sends(node.tick(company.now + 0.4)) if each.kind == MessageKind.NACK]
    assert [(each.to, each.seq) for each in nack] == [(key_of("b").id, 77)]


def test_a_relay_passes_an_answer_on() -> None:
    company = joined("a", "b", "c")
    effects = company["a"].receive(
        packet("b", "a", MessageKind.PING_REQ, seq=77, target="c"), address_of("b"), company.now
    )
    (ping,) = sends(effects)
    acks = sends(
        company["a"].receive(
            packet("c", "a", MessageKind.ACK, seq=ping.seq), address_of("c"), company.now
        )
    )
    assert [(each.kind, each.to, each.seq) for each in acks] == [
        (MessageKind.ACK, key_of("b").id, 77)
    ]


def test_nobody_is_relayed_to_third_parties() -> None:
    company = joined("a", "b")
    assert (
        sends(
            company["a"].receive(
                packet("b", "a", MessageKind.PING_REQ, target="z"), address_of("b"), company.now
            )
        )
        == []
    )
    assert company["a"].counters["refused relays"] == 1


def test_relays_are_budgeted() -> None:
    company = joined("a", "b", "c")
    pings = 0
    for number in range(200):
        pings += len(
            sends(
                company["a"].receive(
                    packet("b", "a", MessageKind.PING_REQ, counter=2000 + number, target="c"),
                    address_of("b"),
                    20.0,
                )
            )
        )
    assert pings == 32


def test_an_answer_that_nobody_asked_for_counts_for_nothing() -> None:
    company = joined("a", "b", "c")
    before = company["a"].counters["acks"]
    company["a"].receive(packet("b", "a", MessageKind.ACK, seq=12345), address_of("b"), company.now)
    assert company["a"].counters["acks"] == before


# --- Lifeguard


def test_who_has_slept_accuses_nobody() -> None:
    """The observer was the sick one: probes and suspicions go on where they were, whichever event
    comes first.
    """
    for first in ("tick", "receive"):
        company = joined("a", "b", "c", "d")
        node = company["a"]
        company.cut = lambda source, to: address_of("a") in (source, to)
        # a probe is under way, its answer never comes
        company.act(node, node.tick(node.deadline()))
        late = company.now + 60.0
        effects = (
            node.tick(late)
            if first == "tick"
            else node.receive(packet("b", "a", MessageKind.PING), address_of("b"), late)
        )
        assert any(
            isinstance(effect, JournalNote) and "was suspended" in effect.reason
            for effect in effects
        )
        assert not any(isinstance(effect, MemberChanged) for effect in effects)
        assert node.local_health_score == 1
        assert node.deadline() >= late


@pytest.mark.parametrize("ever", [True, False], ids=["has departed", "has not begun"])
def test_a_member_outside_its_ring_is_not_suspended(ever: bool) -> None:
    """Nothing calls it there but commands of its own host."""
    node = node_of("a")
    if ever:
        node.start(0.0)
        node.depart(1.0)
    for now in (60.0, 120.0):
        effects = node.adopt(
            node.draft("group/web.default/config", b"x", expect=None, now=now), now
        )
        assert not any(isinstance(effect, JournalNote) for effect in effects)


def test_a_suspicion_is_not_held_against_the_suspect_while_we_slept() -> None:
    company = joined("a", "b", "c", "d")
    node = company["a"]
    node.receive(
        packet("c", "a", MessageKind.GOSSIP, claims=(doubt("b", "c"),)),
        address_of("c"),
        company.now,
    )
    assert member(node, "b").health is MemberHealth.SUSPECT
    node.tick(company.now + 600.0)
    assert member(node, "b").health is MemberHealth.SUSPECT


def test_what_became_due_in_the_past_is_no_sleep() -> None:
    """A third confirmation may end a suspicion that has lasted longer already."""
    company = joined("a", "b", "c", "d", "e")
    node = company["a"]
    company.cut = lambda *_: True
    for number, accuser in enumerate(("c", "d", "e")):
        node.receive(
            packet(
                "c", "a", MessageKind.GOSSIP, counter=2000 + number, claims=(doubt("b", accuser),)
            ),
            address_of("c"),
            company.now,
        )
        company.run(1.9)
    company.run(1)
    assert "slept" not in node.counters


def test_a_member_that_hears_nobody_at_all_accuses_nobody_for_a_while() -> None:
    company = joined("a", "b", "c", "d")
    company.cut = lambda source, to: address_of("a") in (source, to)
    company.run(6 * PERIOD)
    assert company.views()["a"] == "b+ c+ d+"
    assert company["a"].local_health_score > 0
    company.run(150 * PERIOD)
    assert company.views()["a"] == "b! c! d!"


def test_a_suspect_hears_of_it_from_whoever_pings_it() -> None:
    """Lifeguard's buddy system: first of all, so that it can object."""
    company = joined("a", "b", "c")
    node = company["a"]
    node.receive(
        packet("c", "a", MessageKind.GOSSIP, claims=(doubt("b", "c"),)),
        address_of("c"),
        company.now,
    )
    told: list[Packet] = []
    while not told:
        told = [
            each
            for each in sends(node.tick(node.deadline()))
            if each.kind == MessageKind.PING and each.to == key_of("b").id
        ]
    assert told[0].claims[0] == doubt("b", "a")
    answers = [
        each
        for each in sends(company["b"].receive(told[0], address_of("a"), company.now))
        if each.kind == MessageKind.ACK
    ]
    assert answers[0].announcements[0].incarnation == 1
    node.receive(answers[0], address_of("b"), node.deadline() - 0.1)
    assert member(node, "b").health is MemberHealth.ALIVE


def test_an_accused_member_answers_with_a_greater_incarnation_and_a_worse_score() -> None:
    company = joined("a", "b", "c")
    node = company["a"]
    effects = node.receive(
        packet("b", "a", MessageKind.PING, claims=(doubt("a", "c", incarnation=4),)),
        address_of("b"),
        company.now,
    )
    assert node.own_announcement.incarnation == 5
    assert node.local_health_score == 1
    assert sends(effects)[0].announcements == (node.own_announcement,)
    assert any(
        isinstance(effect, MemberChanged) and "declared this host suspect" in effect.reason
        for effect in effects
    )
    stale = packet(
        "b", "a", MessageKind.PING, counter=1001, claims=(doubt("a", "c", incarnation=4),)
    )
    assert (
        node.own_announcement
        in sends(node.receive(stale, address_of("b"), company.now))[0].announcements
    )
    assert node.own_announcement.incarnation == 5


def test_nobody_is_pushed_to_the_end_of_the_numbers() -> None:
    company = joined("a", "b")
    node = company["a"]
    node.receive(
        packet("b", "a", MessageKind.PING, claims=(doubt("a", "b", incarnation=1 << 61),)),
        address_of("b"),
        company.now,
    )
    assert node.own_announcement.incarnation == 0
    node.receive(
        packet(
            "b", "a", MessageKind.PING, counter=2000, claims=(doubt("b", "b", incarnation=1 << 61),)
        ),
        address_of("b"),
        company.now,
    )
    assert member(node, "b").health is MemberHealth.ALIVE


def test_dead_is_taken_as_suspect_of_a_member_that_is_held_alive() -> None:
    """Nobody dies without a chance to object; without Lifeguard as SWIM says."""
    for preset, health in (
        (LAN, MemberHealth.SUSPECT),
        (replace(LAN, lifeguard=False), MemberHealth.DEAD),
    ):
        company = Company("a", "b", "c", preset=preset)
        company.run(2)
        company.cut = lambda *_: True
        gossip = packet(
            "c", "a", MessageKind.GOSSIP, claims=(doubt("b", "c", health=MemberHealth.DEAD),)
        )
        company["a"].receive(gossip, address_of("c"), company.now)
        assert member(company["a"], "b").health is health


def test_claims_about_strangers_and_older_lives_count_for_nothing() -> None:
    company = joined("a", "b")
    node = company["a"]
    claims = (doubt("z", "b"), doubt("b", "b", generation=0), doubt("b", "b", generation=9))
    node.receive(packet("b", "a", MessageKind.GOSSIP, claims=claims), address_of("b"), company.now)
    assert company.views()["a"] == "b+"
    assert len(node.members) == 2


def test_the_dead_are_retried_and_a_healed_partition_is_one_view_again() -> None:
    """Without permanent peers, and although nobody was restarted."""
    company = joined("a", "b", "c", "d", "e", "f")
    left = {address_of(name) for name in "abc"}
    company.cut = lambda source, to: (source in left) != (to in left)
    company.run(60 * PERIOD)
    assert company.views()["a"] == "b+ c+ d! e! f!"
    company.cut = lambda *_: False
    company.run(LAN.retry_dead_s + 5 * PERIOD)
    assert all("!" not in view and "?" not in view for view in company.views().values())


# --- copies


def test_of_two_processes_with_one_key_the_lesser_hears_that_it_has_lost() -> None:
    company = joined("a", "b", "c")
    later = words_of("a", generation=2, session=b"thecopy.")
    effects = company["a"].receive(
        packet("b", "a", MessageKind.GOSSIP, announcements=(later,)), address_of("b"), company.now
    )
    (cloned,) = [effect for effect in effects if isinstance(effect, IdentityLost)]
    assert "generation 2.0, local generation 1.0" in cloned.reason
    assert company["a"].tick(company.now + 100) == []
    assert (
        company["a"].receive(
            packet("b", "a", MessageKind.PING, counter=1001), address_of("b"), company.now
        )
        == []
    )


def test_who_was_here_first_counts_on_once() -> None:
    """A directory that was copied while its member runs counts one ahead: the member takes a later
    generation, and the copy has lost.
    """
    company = joined("a", "b", "c")
    company.run(40)
    company.act(company["a"], company["a"].publish({"service/web": b"up"}, company.now))
    node = company["a"]
    later = words_of("a", generation=2, session=b"thecopy.")
    effects = node.receive(
        packet("b", "a", MessageKind.GOSSIP, counter=9000, announcements=(later,)),
        address_of("b"),
        company.now,
    )
    assert [effect.generation for effect in effects if isinstance(effect, IdentityContested)] == [3]
    assert not any(isinstance(effect, IdentityLost) for effect in effects)
    company.act(node, node.advance_generation(3, company.now))
    company.run(5)
    assert member(company["b"], "a").announcement == node.own_announcement
    assert node.own_announcement.generation == 3
    (fact,) = company["b"].records.facts_of(key_of("a").id)
    assert fact.version.major == 3
    later = words_of("a", generation=4, session=b"thecopy.")
    effects = node.receive(
        packet("b", "a", MessageKind.GOSSIP, counter=9001, announcements=(later,)),
        address_of("b"),
        company.now,
    )
    assert any(isinstance(effect, IdentityLost) for effect in effects)


def test_a_copy_from_the_past_never_becomes_the_member() -> None:
    """A restored state directory: the members tell it what they know, and it has lost."""
    company = Company()
    company.add("a", node_of("a", generation=5))
    company.add("b")
    company.act(company["b"], company["b"].join([address_of("a")], 0.0))
    company.run(3)
    stale = node_of("a", generation=4, session=b"thecopy.")
    (greeting,) = sends([*stale.start(0.0), *stale.join([address_of("b")], 0.0)])
    answers = [
        each
        for each in sends(company["b"].receive(greeting, ("10.3.3.3", 9638), company.now))
        if each.to == key_of("a").id
    ]
    assert member(company["b"], "a").generation == 5
    effects = [
        effect for answer in answers for effect in stale.receive(answer, address_of("b"), 0.1)
    ]
    assert any(isinstance(effect, IdentityLost) for effect in effects)


def test_a_copy_at_another_address_with_the_same_numbers_is_told() -> None:
    company = joined("a", "b")
    copy = packet("b", "a", MessageKind.PING, counter=4000)
    answers = sends(company["a"].receive(copy, ("10.3.3.3", 9638), company.now))
    assert [each.announcements for each in answers if each.kind == MessageKind.GOSSIP] == [
        (company["b"].own_announcement,)
    ]


def test_our_own_words_from_before_are_answered_with_what_we_say_now() -> None:
    company = joined("a", "b")
    node = node_of("c", generation=3)
    company.add("c", node)
    company.act(node, node.join([address_of("a")], company.now))
    company.run(5)
    company.told.clear()
    old = words_of("c", generation=2, session=b"before..")
    company.act(
        node,
        node.receive(
            packet("a", "c", MessageKind.GOSSIP, counter=9000, announcements=(old,)),
            address_of("a"),
            company.now,
        ),
    )
    assert not company.effects("c", IdentityLost)
    assert any(node.own_announcement in each.announcements for each in company.packets("c"))


# --- leaving


def test_queued_records_never_crowd_out_a_departure(monkeypatch) -> None:
    company = joined("a", "b")
    monkeypatch.setattr(broadcast_queue, "RECORDS_FIRST_EVERY", 1)
    node, now = company["b"], company.now
    for name, length in (("small", 1), ("medium", 100), ("large", 900)):
        node.adopt(node.draft(f"group/{name}.g/config", bytes(length), expect=None, now=now), now)
    company.act(node, node.depart(now))
    del company.nodes["b"]
    company.run(PERIOD)
    assert company.views()["a"] == "bx"


def test_a_goodbye_is_heard_by_all_and_is_final_for_its_generation() -> None:
    company = joined("a", "b", "c", "d", "e")
    words = company["c"].own_announcement
    company.act(company["c"], company["c"].depart(company.now))
    company.run(PERIOD)
    assert company.views()["a"] == "b+ cx d+ e+"
    del company.nodes["c"]
    laggard = packet(
        "b",
        "a",
        MessageKind.GOSSIP,
        counter=9000,
        announcements=(words, words_of("c", incarnation=9)),
    )
    company["a"].receive(laggard, address_of("b"), company.now)
    company.run(5 * PERIOD)
    assert company.views()["a"] == "b+ cx d+ e+"
    company.add("c", node_of("c", generation=2, known=[company["a"].own_announcement]))
    company.run(5 * PERIOD)
    assert company.views()["a"] == "b+ c+ d+ e+"


def test_a_member_is_told_to_go_by_a_document() -> None:
    company = joined("a", "b", "c")
    record = company["a"].draft_removal(key_of("c").id, "the host is sold", company.now)
    assert company["a"].records.get(record.key) is None
    company.act(company["a"], company["a"].adopt(record, company.now))
    company.run(2 * PERIOD)
    assert company.views()["a"] == "b+ cx"
    assert company.views()["b"] == "a+ cx"
    because = {effect.reason for effect in company.effects("c", RemovedFromRing)}
    assert because
    assert all(
        "removed from the ring by a (" in each and "the host is sold" in each for each in because
    )
    with pytest.raises(NotFoundError):
        company["a"].draft_removal(b"?" * 16, "", company.now)


def test_a_dismissed_member_that_did_not_hear_it_hears_it_when_it_speaks() -> None:
    company = joined("a", "b", "c")
    company.cut = lambda source, to: address_of("c") in (source, to)
    company.act(
        company["a"],
        company["a"].adopt(
            company["a"].draft_removal(key_of("c").id, "gone", company.now), company.now
        ),
    )
    company.run(5 * PERIOD)
    company.cut = lambda *_: False
    company.run(30 * PERIOD)
    assert company.effects("c", RemovedFromRing)


def test_a_document_that_is_no_departure_dismisses_nobody() -> None:
    company = joined("a", "b")
    for body in (b"\xc1", b"\x80", None):
        revision = len(company["a"].records.history(departed_key(key_of("b").id))) + 1
        record = sign_record(
            key_of("b"),
            ring=RING,
            record_key=departed_key(key_of("b").id),
            version=RecordVersion(revision, 0),
            body=body,
        )
        company["a"].adopt(record, company.now)
    assert company.views()["a"] == "b+"


def test_the_dead_are_forgotten_with_their_facts_and_do_not_come_back() -> None:
    company = Company("a", "b", preset=replace(LAN, forget_s=30.0))
    company.act(company["b"], company["b"].publish({"service/web.default": b"up"}, company.now))
    company.run(3)
    words = company["b"].own_announcement
    assert company["a"].records.facts_of(key_of("b").id)
    del company.nodes["b"]
    company.run(120)
    assert company.views() == {"a": ""}
    assert company.effects("a", MemberExpired) == [MemberExpired(key_of("b").id)]
    assert company.effects("a", MemberChanged)[-1].health is None
    assert not company["a"].records.facts_of(key_of("b").id)
    company["a"].receive(
        packet("z", None, MessageKind.PING, announcements=(words_of("z"), words)),
        address_of("z"),
        company.now,
    )
    assert company.views() == {"a": "z+"}


@pytest.mark.parametrize("returns", [False, True])
def test_a_new_member_forgets_the_dead_when_its_peers_do(returns: bool) -> None:
    """The inherited deadline ends if the dead member returns."""
    company = Company("a", "b", preset=replace(LAN, forget_s=150.0))
    del company.nodes["b"]
    company.run(130)
    company.act(company.add("c"), company["c"].join([address_of("a")], company.now))
    company.run(2)
    assert company.views()["c"] == "a+ b!"
    if returns:
        node = company.add("b", node_of("b", generation=2))
        company.act(node, node.join([address_of("a")], company.now))
        company.run(2)
        del company.nodes["b"]
    company.run(70)
    assert company.views()["c"] == ("a+ b!" if returns else "a+")


def test_a_crowded_table_forgets_those_early_that_are_dead_the_longest(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Hosts that were lost in the last three days must not keep new ones out. One that was lost
    just now may only be cut off.
    """
    monkeypatch.setattr("supervisor.gossip.membership.member_state.EVICTION_THRESHOLD", 2)
    company = Company("a", "b", "c", preset=replace(LAN, forget_departed_s=70.0))
    company.run(3)
    for name in "cb":
        del company.nodes[name]
        company.run(40)
    assert company.effects("a", MemberExpired) == []
    company.run(120)
    assert company.effects("a", MemberExpired) == [MemberExpired(key_of("c").id)]


# --- records


def test_facts_reach_everybody_and_what_is_not_said_any_more_is_withdrawn() -> None:
    company = joined("a", "b", "c")
    company.act(
        company["a"], company["a"].publish({"service/web.default": b"1", "host": b"h"}, company.now)
    )
    company.run(1)
    key = f"member/{key_of('a').id.hex()}/service/web.default"
    held = company["c"].records.get(key)
    assert held is not None
    assert (held.body, held.version) == (b"1", RecordVersion(1, 1))
    assert any(
        isinstance(effect, RecordAccepted) and effect.record == held
        for effect in company.effects("c", RecordAccepted)
    )
    company.act(company["a"], company["a"].publish({"host": b"h"}, company.now))
    company.run(1)
    assert [record.body for record in company["c"].records.facts_of(key_of("a").id)] == [b"h"]


def test_a_fact_that_has_not_changed_is_not_told_again() -> None:
    company = joined("a", "b")
    company.act(company["a"], company["a"].publish({"host": b"h"}, company.now))
    company.run(3)
    assert not company["a"].publish({"host": b"h"}, company.now)


def test_facts_from_before_a_start_are_withdrawn_when_they_come_back() -> None:
    """Unloading a service while its supervisor is down must not leave it in the ring."""
    company = joined("a", "b")
    company.act(
        company["a"],
        company["a"].publish(
            {"service/web.default": b"1", "service/db.default": b"1"}, company.now
        ),
    )
    company.run(2)
    del company.nodes["a"]
    node = company.add(
        "a", node_of("a", generation=2, session=b"another.", known=[company["b"].own_announcement])
    )
    company.act(node, node.publish({"service/db.default": b"1"}, company.now))
    company.run(3)
    assert [
        record.key.rpartition("/")[2] for record in company["b"].records.facts_of(key_of("a").id)
    ] == ["db.default"]


def test_facts_that_nobody_would_take_are_refused_before_anything_changes() -> None:
    node = node_of("a")
    node.start(0.0)
    node.publish({"host": b"h"}, 0.0)
    with pytest.raises(LimitError):
        node.publish({"host": b"x" * 10_000}, 0.0)
    with pytest.raises(LimitError):
        node.publish({f"service/{number}": b"" for number in range(RING_FACTS + 1)}, 0.0)
    for name in ("../etc/passwd", "floor", ""):
        with pytest.raises(FormatError):
            node.publish({name: b""}, 0.0)
    assert [record.body for record in node.records.facts_of(key_of("a").id)] == [b"h"]


def test_a_document_larger_than_a_packet_is_fetched_from_whom_it_was_heard_of() -> None:
    company = joined("a", "b", "c", "d")
    key, body = "group/web.default/config", b"x" * 60_000
    record = company["a"].draft(key, body, expect=0, now=company.now)
    assert company["a"].records.get(key) is None
    company.act(company["a"], company["a"].adopt(record, company.now))
    company.run(2)
    assert all(node.records.get(key) == record for node in company.nodes.values())
    assert all(not each.records for name in "abcd" for each in company.packets(name))
    with pytest.raises(ConflictError):
        company["b"].draft(key, b"", expect=0, now=company.now)
    assert company["b"].draft(key, b"", expect=1, now=company.now).version == RecordVersion(2, 0)


def test_what_gossip_has_missed_push_pull_brings() -> None:
    company = joined("a", "b", "c")
    company.cut = lambda source, to: (
        address_of("c") in (source, to) and address_of("a") in (source, to)
    )
    node = company["a"]
    company.act(node, node.publish({"host": b"h"}, company.now))
    company.run(0.1)
    company.cut = lambda *_: False
    company.run(LAN.push_pull_interval_s * 3)
    assert company["c"].records.facts_of(key_of("a").id)
    assert len({each.records.digest for each in company.nodes.values()}) == 1
    assert len({each.members.digest for each in company.nodes.values()}) == 1


def test_streams_beyond_the_limit_are_refused_and_die_without_progress() -> None:
    company = joined("a", "b")
    node = company["a"]
    numbers = [node.accept_stream(address_of("b"), company.now)[0] for _ in range(10)]
    assert numbers.count(-1) == 2
    company.run(11)
    assert node.accept_stream(address_of("b"), company.now)[0] > 0
    assert node.counters["streams given up"] == 8


def test_a_frame_out_of_turn_or_replayed_ends_the_stream_and_is_counted() -> None:
    company = joined("a", "b")
    node = company["a"]
    for number, frame in enumerate(
        (["junk"], [b"n" * 8, b"o" * 8, 0, [8, b""]], [b"n" * 8, b"", 1, []], 7)
    ):
        stream, _ = node.accept_stream(address_of("b"), company.now)
        # PlainCodec
        assert node.receive_frame(stream, frame, company.now)  # type: ignore[arg-type]
        assert node.counters["refused replay"] == number + 1
        assert node.receive_frame(stream, frame, company.now) == []  # type: ignore[arg-type]


def test_a_departure_with_a_number_from_nowhere_bars_nobody_for_ever() -> None:
    """Any member may write it; who starts again often enough is back, and who is meant does not
    leave.
    """
    ring = Ring(seed=3)
    hosts = ring.grow(4)
    by, meant = hosts[0], hosts[3]
    meant.peers = {by.address}
    body = encode({"generation": 1 << 62, "by": by.id, "why": "a lie"})
    record = by.node.draft(departed_key(meant.id), body, expect=None, now=by.clock())
    by.act("adopt", record, by.node.adopt(record, by.clock()))
    ring.periods(5)
    assert meant.node.own_announcement.departing is False
    for _ in range(MISSED_RESTARTS_MAX + 1):
        meant.crash()
        meant.start()
    ring.periods(20)
    held = by.node.members.get(meant.id)
    assert held is not None
    assert held.health is MemberHealth.ALIVE


def test_what_a_member_said_before_it_was_away_is_over_and_what_it_said_before_a_restart_is_not() -> (  # noqa: E501
    None
):
    """A host that lost its power serves nothing yet; a supervisor that was replaced has left its
    services running.
    """
    company = joined("a", "b", "c")
    company.act(company["b"], company["b"].publish({"host": b"x"}, company.now))
    company.run(PERIOD)
    seen, b = company["a"].records, key_of("b").id
    said = seen.get(f"{fact_prefix(b)}host")
    assert said is not None
    company.add("b", node_of("b", generation=2))
    company.act(company["b"], company["b"].join([address_of("a")], company.now))
    assert (member(company["a"], "b").generation, seen.is_stale(said, b)) == (2, False)
    del company.nodes["b"]
    company.run(10 * PERIOD)
    assert member(company["a"], "b").health is MemberHealth.DEAD
    company.add("b", node_of("b", generation=3))
    company.act(company["b"], company["b"].join([address_of("a")], company.now))
    assert (member(company["a"], "b").health, seen.is_stale(said, b)) == (MemberHealth.ALIVE, True)
