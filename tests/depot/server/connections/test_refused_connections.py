"""Tests for logging and counting the connections that the depot refuses."""

from __future__ import annotations

from typing import Any

from depot.server.connections.refused_connections import LOG_INTERVAL_S, RefusedConnections
from steadlib.server.connection_slots import Refusal


def test_connection_limit_is_logged_at_most_once_a_minute() -> None:
    lines, times = (
        list[dict[str, Any]](),
        [0.0, 1.0, LOG_INTERVAL_S - 1, LOG_INTERVAL_S, LOG_INTERVAL_S + 1],
    )
    # Each iteration below adds two refusals, and each refusal reads the clock once.
    clock = iter([timestamp for timestamp in times for _ in range(2)])
    refused = RefusedConnections(
        lambda: next(clock), lambda event, **fields: lines.append({"event": event, **fields})
    )
    for _ in times:
        refused.add(Refusal.FULL)
        refused.add(Refusal.HANDSHAKE)
    # Only the first and fourth FULL refusals are logged, each with the total so far. Failed
    # handshakes are counted but never logged.
    assert lines == [
        {"event": "connections.refused", "cause": "too many connections", "refused": count}
        for count in (1, 4)
    ]
    assert refused.counts.total() == 10
