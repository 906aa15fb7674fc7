"""Tests for the gossip sockets and the rate limits on incoming datagrams and streams.

A stranger is a source address that does not belong to a known member.
"""

from __future__ import annotations

import heapq
import random
import socket

import pytest

from steadlib.errors import UnavailableError
from steadlib.limits import RING_STREAMS_MAX
from supervisor.gossip.discovery.follow import JOIN_BACKOFF_S
from supervisor.gossip.wire.receive_budget import (
    RING_MEMBER_BURST,
    RING_STRANGER_BURST,
    RING_STRANGER_RATE,
    RING_STRANGER_SHARE,
    RING_STRANGER_STREAMS,
    ReceiveBudget,
    StreamSlots,
)
from supervisor.gossip.wire.sockets import normalize_address, open_sockets
from tests.support.errors import raises_error
from tests.support.waiting import DEADLINE_S

MEMBER, STRANGER = ("192.0.2.1", 9638), ("192.0.2.2", 9638)


def test_both_protocols_get_the_same_free_port() -> None:
    sockets = open_sockets(("127.0.0.1", 0), is_encrypted=False)
    assert sockets.udp_socket.getsockname() == sockets.tcp_socket.getsockname() == sockets.address
    sockets.close()


def test_port_in_use_error_suggests_the_listen_option() -> None:
    """The port may be in use for either UDP or TCP."""
    for kind in (socket.SOCK_DGRAM, socket.SOCK_STREAM):
        with socket.socket(socket.AF_INET, kind) as taken:
            taken.bind(("127.0.0.1", 0))
            if kind == socket.SOCK_STREAM:
                taken.listen()
            with pytest.raises(UnavailableError) as caught:
                open_sockets(("127.0.0.1", taken.getsockname()[1]), is_encrypted=True)
            # An error's `next` is the step that it suggests to the user.
            assert "--listen-gossip" in caught.value.next


def test_plain_text_is_for_loopback_only() -> None:
    with raises_error("usage", thing="ring at 0.0.0.0"):
        open_sockets(("0.0.0.0", 0), is_encrypted=False)


def test_dual_stack_socket_reports_ipv4_sources_as_ipv4() -> None:
    sockets = open_sockets(("::", 0), is_encrypted=True)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        sender.bind(("127.0.0.1", 0))
        sender.sendto(b"x", ("127.0.0.1", sockets.address[1]))
        sockets.udp_socket.setblocking(True)
        _, source = sockets.udp_socket.recvfrom(10)
        assert normalize_address(source) == sender.getsockname()
        sender.settimeout(DEADLINE_S)
        sockets.udp_socket.sendto(b"y", sockets.to_socket_address(normalize_address(source)))
        assert sender.recv(10) == b"y"
    sockets.close()


def test_strangers_cannot_exhaust_the_budget_of_members() -> None:
    budget = ReceiveBudget(now=0.0)
    accepted = sum(
        budget.take((f"10.0.{number // 250}.{number % 250}", 9638), known={MEMBER}, now=0.0)
        for number in range(10_000)
    )
    assert accepted == RING_STRANGER_BURST
    assert budget.take(MEMBER, known={MEMBER}, now=0.0)


def test_a_host_that_floods_leaves_room_for_others_to_join() -> None:
    """Changing the source port does not help the host.

    Only strangers in its bucket are affected.
    """
    budget = ReceiveBudget(now=0.0)
    assert (
        sum(budget.take(("192.0.2.3", port), known=frozenset(), now=0.0) for port in range(10_000))
        == RING_STRANGER_BURST * RING_STRANGER_SHARE
    )
    accepted = sum(
        budget.take((f"10.0.0.{number}", 9638), known=frozenset(), now=0.0) for number in range(250)
    )
    # Hosts are hashed into buckets, so a few of the 250 share the flooding host's bucket.
    assert accepted >= 200


def test_thousand_simultaneous_joins_are_accepted_within_seconds() -> None:
    """Each host retries with backoff until it is accepted, as peer discovery does."""
    budget, rng = ReceiveBudget(now=0.0), random.Random(1)
    min_backoff_s, max_backoff_s = JOIN_BACKOFF_S
    waiting = [
        (rng.random(), f"10.0.{number // 250}.{number % 250}", min_backoff_s)
        for number in range(1000)
    ]
    heapq.heapify(waiting)
    now = 0.0
    while waiting:
        now, host, wait_s = heapq.heappop(waiting)
        if not budget.take((host, 9638), known=frozenset(), now=now):
            heapq.heappush(
                waiting,
                (now + wait_s * rng.uniform(0.8, 1.2), host, min(wait_s * 2, max_backoff_s)),
            )
    assert now < 5


def test_idle_connections_leave_stream_slots_for_members() -> None:
    """Strangers together get half of the slots, as does any single host. Loopback is exempt."""
    slots = StreamSlots(0.0)
    assert (
        sum(slots.take(f"10.0.0.{number}", now=0.0, known=False) for number in range(20))
        == RING_STREAMS_MAX // 2
    )
    assert slots.take(MEMBER[0], now=0.0, known=True)
    slots.release("10.0.0.0", known=False)
    assert slots.take("10.0.0.9", now=0.0, known=False)
    # One member gets half of the slots, and loopback takes the rest.
    crowded = StreamSlots(0.0)
    assert (
        sum(crowded.take(MEMBER[0], now=0.0, known=True) for _ in range(20))
        == RING_STREAMS_MAX // 2
    )
    assert (
        sum(crowded.take("127.0.0.1", now=0.0, known=True) for _ in range(20))
        == RING_STREAMS_MAX // 2
    )
    assert not crowded.take("10.0.0.1", now=0.0, known=True)


def test_new_streams_from_strangers_are_rate_limited() -> None:
    """A recorded stream can be replayed without the key, and each replay costs a response.

    The limit does not affect members.
    """
    slots, (rate, burst) = StreamSlots(0.0), RING_STRANGER_STREAMS
    accepted = 0
    for millisecond in range(10_000):
        if slots.take("10.0.0.1", millisecond / 1000, known=False):
            slots.release("10.0.0.1", known=False)
            accepted += 1
    assert accepted <= burst + 10 * rate
    assert slots.take(MEMBER[0], 10.0, known=True)


def test_flooding_member_exhausts_only_its_own_budget() -> None:
    budget = ReceiveBudget(now=0.0)
    assert (
        sum(budget.take(MEMBER, known={MEMBER}, now=0.0) for _ in range(10_000))
        == RING_MEMBER_BURST
    )
    assert budget.take(STRANGER, known={MEMBER, STRANGER}, now=0.0)


def test_budget_refills_over_time() -> None:
    budget = ReceiveBudget(now=0.0)
    for port in range(10_000):
        budget.take((STRANGER[0], port), known=frozenset(), now=0.0)
    share = RING_STRANGER_RATE * RING_STRANGER_SHARE
    assert sum(
        budget.take(STRANGER, known=frozenset(), now=0.2) for _ in range(10_000)
    ) == pytest.approx(share * 0.2, abs=1)


def test_receive_queue_overflows_are_counted() -> None:
    sockets = open_sockets(("127.0.0.1", 0), is_encrypted=True)
    # Use the smallest possible buffer.
    sockets.udp_socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1)
    assert sockets.count_overflows() == 0
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        for _ in range(100):
            sender.sendto(bytes(1000), sockets.address)
    assert 50 < sockets.count_overflows() < 100
    sockets.close()


def test_receive_buffer_is_larger_than_the_default() -> None:
    """The default buffer holds only about 300 datagrams, which is too few for a burst."""
    sockets = open_sockets(("127.0.0.1", 0), is_encrypted=True)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        assert sockets.udp_socket.getsockopt(
            socket.SOL_SOCKET, socket.SO_RCVBUF
        ) > other.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF)
    sockets.close()
