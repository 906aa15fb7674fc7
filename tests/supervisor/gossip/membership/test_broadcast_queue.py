"""Tests for `BroadcastQueue`, which selects the gossip items that ride on outgoing packets.

`fill(room, limit)` returns up to `room` bytes of items and drops each item after `limit` sends. A
claim says that a member is suspect or dead, and a notice advertises a new record version.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from supervisor.gossip.membership.broadcast_queue import EMPTY, BroadcastQueue, Urgency
from supervisor.gossip.messages import MemberClaim, MemberHealth, RecordNotice, RecordVersion
from supervisor.gossip.wire.codec import PACKET_ROOM, size_of
from tests.support.ring.node_cluster import make_announcement


def make_claim(
    subject: bytes, accuser: bytes = b"a" * 16, health: MemberHealth = MemberHealth.SUSPECT
) -> MemberClaim:
    return MemberClaim(health, subject, generation=1, incarnation=0, accuser=accuser)


def make_notice(number: int) -> RecordNotice:
    return RecordNotice(f"group/web.default/file/{number:04}", RecordVersion(1, 0), bytes(16))


def enqueue_suspicion(queue: BroadcastQueue, number: int) -> MemberClaim:
    item = make_claim(number.to_bytes(16, "big"))
    queue.enqueue(Urgency.SUSPICION, item.subject, item, size_of(item))
    return item


def enqueue_notice(queue: BroadcastQueue, number: int) -> RecordNotice:
    item = make_notice(number)
    queue.enqueue(Urgency.RECORD, item.key, item, size_of(item))
    return item


def test_item_is_sent_a_limited_number_of_times() -> None:
    queue = BroadcastQueue()
    assert queue.idle
    item = enqueue_suspicion(queue, 1)
    assert not queue.idle
    assert [queue.fill(free_bytes=1000, limit=4).claims for _ in range(6)] == [(item,)] * 4 + [
        ()
    ] * 2
    assert queue.idle
    assert queue.count == queue.size == 0


def test_least_sent_item_goes_first_and_ties_go_to_the_newest() -> None:
    queue = BroadcastQueue()
    old, new = enqueue_suspicion(queue, 1), enqueue_suspicion(queue, 2)
    room = size_of(old)
    assert queue.fill(room, limit=9).claims == (new,)
    assert queue.fill(room, limit=9).claims == (old,)
    third = enqueue_suspicion(queue, 3)
    # `third` catches up with one send. Among equal counts, the item that reached the count last
    # goes first.
    assert [queue.fill(room, limit=9).claims[0] for _ in range(4)] == [third, third, old, new]


def test_urgent_classes_go_first() -> None:
    queue = BroadcastQueue()
    announcement = make_announcement("b")
    enqueue_notice(queue, 1)
    queue.enqueue(Urgency.ARRIVAL, b"b", announcement, size_of(announcement))
    suspected = enqueue_suspicion(queue, 1)
    death = make_claim(b"d" * 16, health=MemberHealth.DEAD)
    queue.enqueue(Urgency.END, death.subject, death, size_of(death))
    refutation = make_announcement("me")
    queue.enqueue(Urgency.REFUTATION, b"me", refutation, size_of(refutation))
    assert queue.fill(size_of(refutation), limit=9).announcements == (refutation,)
    payload = queue.fill(PACKET_ROOM, limit=9)
    assert payload.announcements == (refutation, announcement)
    assert payload.claims == (death, suspected)


def test_a_flood_of_suspicions_leaves_records_a_quarter_of_the_packets() -> None:
    """With a single shared queue and 5% packet loss, a record reached only 56% of the members."""
    queue = BroadcastQueue()
    for number in range(2000):
        enqueue_suspicion(queue, number)
    for number in range(200):
        enqueue_notice(queue, number)
    loads = [queue.fill(PACKET_ROOM, limit=100) for _ in range(40)]
    assert sum(bool(payload.notices) for payload in loads) == 10
    assert sum(bool(payload.claims) for payload in loads) >= 30


def test_flood_of_records_does_not_starve_suspicions() -> None:
    queue = BroadcastQueue()
    for number in range(2000):
        enqueue_notice(queue, number)
    suspected = enqueue_suspicion(queue, 1)
    # Records go first in every fourth packet, which leaves six of eight.
    assert sum(suspected in queue.fill(PACKET_ROOM, limit=100).claims for _ in range(8)) >= 6


def test_new_item_replaces_older_items_about_a_member_unless_they_are_kept() -> None:
    """Suspicions from different accusers are kept side by side."""
    queue = BroadcastQueue()
    enqueue_suspicion(queue, 1)
    subject = (1).to_bytes(16, "big")
    second = make_claim(subject, b"z" * 16)
    queue.enqueue(Urgency.SUSPICION, subject, second, size_of(second), keep_older=True)
    assert queue.count == 2
    announcement = make_announcement("b")
    queue.enqueue(Urgency.ARRIVAL, subject, announcement, size_of(announcement))
    assert queue.count == 1
    # The payload has no claims, records or notices.
    assert queue.fill(PACKET_ROOM, limit=9) == ((announcement,), (), (), ())


def test_item_is_not_sent_to_the_same_receiver_twice_in_a_row() -> None:
    queue = BroadcastQueue()
    enqueue_suspicion(queue, 1)
    receiver = queue.new_receiver_token()
    assert queue.fill(PACKET_ROOM, limit=9, receiver_token=receiver).claims
    assert queue.fill(PACKET_ROOM, limit=9, receiver_token=receiver) == EMPTY
    assert queue.fill(PACKET_ROOM, limit=9, receiver_token=queue.new_receiver_token()).claims


def test_full_queue_evicts_the_most_sent_item_of_the_lowest_urgency(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("supervisor.gossip.membership.broadcast_queue.QUEUE_MAX", 3)
    queue = BroadcastQueue()
    first = enqueue_notice(queue, 1)
    assert queue.fill(PACKET_ROOM, limit=9).notices == (first,)
    second = enqueue_notice(queue, 2)
    suspected = [enqueue_suspicion(queue, number) for number in range(2)]
    assert queue.count == 3
    payload = queue.fill(PACKET_ROOM, limit=9)
    assert payload.notices == (second,)
    assert set(payload.claims) == set(suspected)


@given(
    st.lists(st.tuples(st.booleans(), st.integers(0, 30)), max_size=60),
    st.integers(0, PACKET_ROOM),
    st.integers(1, 5),
)
def test_payloads_fit_and_each_item_is_sent_exactly_limit_times(
    items: list[tuple[bool, int]], room: int, limit: int
) -> None:
    queue = BroadcastQueue()
    enqueued = {
        enqueue_notice(queue, number) if is_notice else enqueue_suspicion(queue, number)
        for is_notice, number in items
    }
    assert queue.count == len(enqueued)
    sent = []
    for _ in range(3000):
        payload = queue.fill(room, limit)
        carried = (*payload.claims, *payload.notices)
        assert sum(map(size_of, carried)) <= room
        sent += carried
        if queue.idle or not carried:
            break
    if room >= max(map(size_of, enqueued), default=0):
        assert queue.idle
        assert all(sent.count(item) == limit for item in enqueued)
