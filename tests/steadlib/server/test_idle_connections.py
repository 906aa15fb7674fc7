"""Tests for selecting the idle and slow connections that a server closes."""

from __future__ import annotations

from dataclasses import dataclass

from steadlib import limits
from steadlib.limits import IDLE_CONNECTIONS_MAX, IDLE_GUARANTEED_S, KEEPALIVE_S
from steadlib.server.idle_connections import select_connections_to_close

SLOTS = 2 * IDLE_CONNECTIONS_MAX


@dataclass
class FakeConnection:
    awaiting_headers_since: float | None = None
    idle_since: float | None = None


def test_keepalive_outlasts_load_balancer_timeouts() -> None:
    """The load balancer must close first, or a request on a closed connection yields a 502.

    AWS and nginx wait 60 s, and Google waits 600 s.
    """
    assert KEEPALIVE_S > 600
    assert (
        select_connections_to_close(
            [FakeConnection(idle_since=0.0) for _ in range(IDLE_CONNECTIONS_MAX)],
            now=KEEPALIVE_S,
            max_connections=SLOTS,
        )
        == []
    )


def test_oldest_idle_connections_over_the_limit_are_closed() -> None:
    """No connection is closed before its guaranteed idle time has passed."""
    connections = [
        FakeConnection(idle_since=float(number)) for number in range(IDLE_CONNECTIONS_MAX + 3)
    ]
    now = IDLE_CONNECTIONS_MAX + 3 + IDLE_GUARANTEED_S
    assert select_connections_to_close(reversed(connections), now, SLOTS) == connections[:3]
    assert (
        select_connections_to_close(
            [FakeConnection(idle_since=1.0) for _ in range(IDLE_CONNECTIONS_MAX * 3)],
            now=IDLE_GUARANTEED_S,
            max_connections=SLOTS,
        )
        == []
    )


def test_idle_connections_may_use_only_half_of_the_slots() -> None:
    """Otherwise a small server would refuse new clients for minutes after a burst."""
    connections = [FakeConnection(idle_since=float(number)) for number in range(10)]
    # Six of the ten idle connections may stay, so the four oldest are closed.
    assert (
        select_connections_to_close(connections, now=1000.0, max_connections=12) == connections[:4]
    )


def test_only_connections_past_the_header_timeout_are_closed() -> None:
    """The timeout starts at the first byte of each request, and spares requests being handled."""
    slow, new, busy = (
        FakeConnection(awaiting_headers_since=0.0),
        FakeConnection(awaiting_headers_since=1.0, idle_since=0.0),
        FakeConnection(),
    )
    assert select_connections_to_close([slow, new, busy], limits.HEADER_TIMEOUT_S + 0.5, SLOTS) == [
        slow
    ]
