"""What is told, how often, and in which order."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from supervisor.gossip.membership.broadcast_queue import EMPTY, BroadcastQueue, Urgency
from supervisor.gossip.messages import MemberClaim, MemberHealth, RecordNotice, RecordVersion
from supervisor.gossip.wire.codec import PACKET_ROOM, size_of
from tests.support.ring.member_group import words_of


def claim(
    subject: bytes, accuser: bytes = b"a" * 16, health: MemberHealth = MemberHealth.SUSPECT
) -> MemberClaim:
    return MemberClaim(health, subject, 1, 0, accuser)


def notice(number: int) -> RecordNotice:
    return RecordNotice(f"group/web.default/file/{number:04}", RecordVersion(1, 0), bytes(16))


def doubt(queue: BroadcastQueue, number: int) -> MemberClaim:
    said = claim(number.to_bytes(16, "big"))
    queue.enqueue(Urgency.SUSPICION, said.subject, said, size_of(said))
    return said


def file(queue: BroadcastQueue, number: int) -> RecordNotice:
    said = notice(number)
    queue.enqueue(Urgency.RECORD, said.key, said, size_of(said))
    return said


def test_an_item_is_told_a_bounded_number_of_times() -> None:
    queue = BroadcastQueue()
    assert queue.idle
    said = doubt(queue, 1)
    assert not queue.idle
    assert [queue.fill(1000, 4).claims for _ in range(6)] == [(said,)] * 4 + [()] * 2
    assert queue.idle
    assert queue.count == queue.size == 0


def test_the_least_sent_goes_first_and_among_those_the_newest() -> None:
    queue = BroadcastQueue()
    old, new = doubt(queue, 1), doubt(queue, 2)
    room = size_of(old)
    assert queue.fill(room, 9).claims == (new,)
    assert queue.fill(room, 9).claims == (old,)
    third = doubt(queue, 3)
    assert [queue.fill(room, 9).claims[0] for _ in range(4)] == [third, third, old, new]


def test_urgent_classes_go_first() -> None:
    queue = BroadcastQueue()
    words = words_of("b")
    file(queue, 1)
    queue.enqueue(Urgency.ARRIVAL, b"b", words, size_of(words))
    doubted = doubt(queue, 1)
    death = claim(b"d" * 16, health=MemberHealth.DEAD)
    queue.enqueue(Urgency.END, death.subject, death, size_of(death))
    mine = words_of("me")
    queue.enqueue(Urgency.REFUTATION, b"me", mine, size_of(mine))
    assert queue.fill(size_of(mine), 9).announcements == (mine,)
    load = queue.fill(PACKET_ROOM, 9)
    assert load.announcements == (mine, words)
    assert load.claims == (death, doubted)


def test_a_flood_of_suspicions_leaves_records_a_quarter_of_the_packets() -> None:
    """With one queue a ring with 5 % loss delivered a record to 56 % of its members."""
    queue = BroadcastQueue()
    for number in range(2000):
        doubt(queue, number)
    for number in range(200):
        file(queue, number)
    loads = [queue.fill(PACKET_ROOM, 100) for _ in range(40)]
    assert sum(bool(load.notices) for load in loads) == 10
    assert sum(bool(load.claims) for load in loads) >= 30


def test_a_flood_of_records_leaves_suspicions_their_place() -> None:
    queue = BroadcastQueue()
    for number in range(2000):
        file(queue, number)
    doubted = doubt(queue, 1)
    assert sum(doubted in queue.fill(PACKET_ROOM, 100).claims for _ in range(8)) >= 6


def test_news_of_a_member_replaces_older_news_of_it_but_accusers_stand_beside_each_other() -> None:
    queue = BroadcastQueue()
    doubt(queue, 1)
    subject = (1).to_bytes(16, "big")
    second = claim(subject, b"z" * 16)
    queue.enqueue(Urgency.SUSPICION, subject, second, size_of(second), keep_older=True)
    assert queue.count == 2
    words = words_of("b")
    queue.enqueue(Urgency.ARRIVAL, subject, words, size_of(words))
    assert queue.count == 1
    assert queue.fill(PACKET_ROOM, 9) == ((words,), (), (), ())


def test_nobody_is_told_the_same_twice_in_a_row() -> None:
    queue = BroadcastQueue()
    doubt(queue, 1)
    listener = queue.new_receiver_token()
    assert queue.fill(PACKET_ROOM, 9, listener).claims
    assert queue.fill(PACKET_ROOM, 9, listener) == EMPTY
    assert queue.fill(PACKET_ROOM, 9, queue.new_receiver_token()).claims


def test_the_queue_is_bounded_and_loses_the_most_sent_of_the_least_urgent(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("supervisor.gossip.membership.broadcast_queue.QUEUE_MAX", 3)
    queue = BroadcastQueue()
    first = file(queue, 1)
    assert queue.fill(PACKET_ROOM, 9).notices == (first,)
    second = file(queue, 2)
    doubted = [doubt(queue, number) for number in range(2)]
    assert queue.count == 3
    load = queue.fill(PACKET_ROOM, 9)
    assert load.notices == (second,)
    assert set(load.claims) == set(doubted)


@given(
    st.lists(st.tuples(st.booleans(), st.integers(0, 30)), max_size=60),
    st.integers(0, PACKET_ROOM),
    st.integers(1, 5),
)
def test_whatever_waits_fits_the_room_and_the_count_is_right(
    items: list[tuple[bool, int]], room: int, limit: int
) -> None:
    """Everything is told exactly `limit` times in the end."""
    queue = BroadcastQueue()
    said = {file(queue, number) if is_file else doubt(queue, number) for is_file, number in items}
    assert queue.count == len(said)
    told = []
    for _ in range(3000):
        load = queue.fill(room, limit)
        carried = (*load.claims, *load.notices)
        assert sum(map(size_of, carried)) <= room
        told += carried
        if queue.idle or not carried:
            break
    if room >= max(map(size_of, said), default=0):
        assert queue.idle
        assert all(told.count(each) == limit for each in said)
