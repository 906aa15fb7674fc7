"""Tests for the timeout after which a suspected member is declared dead.

As in Lifeguard, each independent confirmation shortens the timeout toward its minimum. With ten
members on a LAN, the minimum is 2.6 s and the maximum is six times that. A `short` suspicion uses
the minimum from the start.
"""

import pytest
from msgspec.structs import replace

from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.membership.suspicion import MAX_EXTENSION_FACTOR, Suspicion
from supervisor.gossip.membership.suspicion_timer import NEVER, Suspicions
from supervisor.gossip.messages import MemberHealth
from supervisor.gossip.presets import LAN
from tests.support.ring.node_cluster import key_of, make_announcement


def make_suspect(name: str = "b") -> RingMember:
    return RingMember(key_of(name).id, make_announcement(name), MemberHealth.SUSPECT, 0.0)


def test_each_distinct_accuser_shortens_the_timeout_once() -> None:
    suspicion = Suspicion(
        since=100.0, min_s=4.0, max_s=24.0, expected_confirmations=3, accuser=b"a"
    )
    assert suspicion.expires_at == 124.0
    assert suspicion.confirm(b"b")
    # The first of three confirmations halves the distance to the minimum.
    assert suspicion.expires_at == pytest.approx(114.0)
    assert not suspicion.confirm(b"a")
    assert not suspicion.confirm(b"b")
    assert suspicion.confirm(b"c")
    assert suspicion.confirm(b"d")
    assert suspicion.expires_at == 104.0
    assert suspicion.is_fully_confirmed
    assert not suspicion.confirm(b"e")
    assert suspicion.confirmation_count == 3


def test_poor_local_health_extends_the_timeout_up_to_a_limit() -> None:
    """Healthy members will confirm a true suspicion.

    It must still expire if no member is healthy.
    """
    suspicion = Suspicion(since=0.0, min_s=4.0, max_s=24.0, expected_confirmations=3, accuser=b"a")
    assert suspicion.postpone(now=24.0, local_health_score=1, last_packet_at=-1.0)
    # The timeout is multiplied by one plus the score.
    assert suspicion.expires_at == 48.0
    assert suspicion.postpone(now=48.0, local_health_score=8, last_packet_at=-1.0)
    assert suspicion.expires_at == MAX_EXTENSION_FACTOR * 24.0
    assert not suspicion.postpone(
        now=MAX_EXTENSION_FACTOR * 24.0, local_health_score=8, last_packet_at=-1.0
    )


def test_fully_confirmed_suspicion_ignores_local_health() -> None:
    suspicion = Suspicion(since=0.0, min_s=4.0, max_s=24.0, expected_confirmations=1, accuser=b"a")
    suspicion.confirm(b"b")
    assert not suspicion.postpone(now=4.0, local_health_score=8, last_packet_at=-1.0)


def test_recent_packet_from_the_suspect_extends_the_timeout_up_to_a_limit() -> None:
    """The suspect is alive, but it has not learned of the suspicion or cannot receive packets."""
    suspicion = Suspicion(since=0.0, min_s=4.0, max_s=24.0, expected_confirmations=1, accuser=b"a")
    suspicion.confirm(b"b")
    assert suspicion.postpone(now=4.0, local_health_score=0, last_packet_at=3.0)
    # The minimum timeout of 4 s restarts at the last packet.
    assert suspicion.expires_at == 7.0
    assert suspicion.postpone(now=7.0, local_health_score=0, last_packet_at=6.9)
    assert suspicion.postpone(now=22.0, local_health_score=0, last_packet_at=21.0)
    assert suspicion.expires_at == 24.0
    assert not suspicion.postpone(now=24.0, local_health_score=0, last_packet_at=23.9)


def test_suspicions_expire_once_in_deadline_order() -> None:
    suspicions = Suspicions(LAN)
    assert suspicions.next_deadline == NEVER
    b, c = make_suspect("b"), make_suspect("c")
    suspicions.begin(b, accuser=b"a", member_count=10, now=0.0)
    suspicion = suspicions.begin(c, accuser=b"a", member_count=10, now=1.0, short=True)
    assert suspicions.next_deadline == pytest.approx(1.0 + 2.6)
    suspicions.schedule(c, suspicion)  # Schedule the same deadline again.
    assert suspicions.pop_expired(3.7) == [c]
    assert suspicions.pop_expired(3.7) == []
    assert suspicions.next_deadline == pytest.approx(6 * 2.6)


def test_cleared_suspicion_does_not_expire() -> None:
    suspicions = Suspicions(LAN)
    b = make_suspect()
    suspicions.begin(b, accuser=b"a", member_count=10, now=0.0)
    b.suspicion = None
    assert suspicions.pop_expired(100.0) == []
    assert suspicions.next_deadline == NEVER


def test_confirmations_bring_the_deadline_forward() -> None:
    suspicions = Suspicions(LAN)
    b = make_suspect()
    suspicion = suspicions.begin(b, accuser=b"a", member_count=10, now=0.0)
    for accuser in (b"b", b"c", b"d"):
        suspicion.confirm(accuser)
        suspicions.schedule(b, suspicion)
    assert suspicions.next_deadline == pytest.approx(2.6)
    assert suspicions.pop_expired(2.6) == [b]


def test_local_suspension_shifts_each_deadline_once() -> None:
    suspicions = Suspicions(LAN)
    b = make_suspect()
    suspicion = suspicions.begin(b, accuser=b"a", member_count=10, now=0.0, short=True)
    suspicions.schedule(b, suspicion)
    suspicions.extend_deadlines(50.0, now=51.0)
    assert suspicion.started_at == 50.0
    # The suspect gets at least the minimum timeout after the suspension: 51 + 2.6.
    assert suspicions.next_deadline == pytest.approx(53.6)


def test_suspect_has_time_to_refute_after_a_local_suspension() -> None:
    suspicions = Suspicions(LAN)
    suspicion = suspicions.begin(make_suspect(), accuser=b"a", member_count=10, now=0.0, short=True)
    suspicions.extend_deadlines(50.0, now=52.5)
    assert suspicion.expires_at == pytest.approx(52.5 + 2.6)


def test_timeout_is_fixed_without_lifeguard() -> None:
    suspicions = Suspicions(replace(LAN, lifeguard=False))
    suspicion = suspicions.begin(make_suspect(), accuser=b"a", member_count=10, now=0.0)
    assert suspicion.expires_at == pytest.approx(2.6)
    assert not suspicion.confirm(b"b")


def test_ring_of_two_uses_twice_the_minimum_timeout() -> None:
    """No third member could confirm the suspicion. The minimum for two members is 2.18 s."""
    suspicions = Suspicions(LAN)
    assert suspicions.begin(
        make_suspect(), accuser=b"a", member_count=2, now=0.0
    ).expires_at == pytest.approx(2 * 2.18, abs=0.01)
