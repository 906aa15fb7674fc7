"""Close slow and idle client connections.

To defend against Slowloris attacks, a request's headers must arrive within a fixed time.

An idle connection stays open for longer than the idle timeouts of load balancers and proxies
(`limits.KEEPALIVE_S`). Otherwise, they could send a request on a connection that was just closed
and return a 502.

Every connection may be idle for `limits.IDLE_GUARANTEED_S`. The number that stay idle for longer is
limited to a fixed maximum and to half of the connection limit. The connections that have been idle
longest are closed first.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Protocol

from aiohttp import web

from steadlib import limits
from steadlib.server.connection import HttpConnection


class Activity(Protocol):
    """A connection's activity timestamps, which use the event loop's clock."""

    # When the connection opened, or when the first byte of incomplete headers arrived.
    awaiting_headers_since: float | None
    idle_since: float | None  # When the last request finished.


def select_connections_to_close[AnyConnection: Activity](
    connections: Iterable[AnyConnection], now: float, max_connections: int
) -> list[AnyConnection]:
    """Return the connections to close. `max_connections` is the server's connection limit."""
    connections = list(connections)
    slow = [
        connection
        for connection in connections
        if connection.awaiting_headers_since is not None
        and now - connection.awaiting_headers_since > limits.HEADER_TIMEOUT_S
    ]
    long_idle: list[tuple[float, AnyConnection]] = []
    for connection in connections:
        if connection.awaiting_headers_since is not None or connection.idle_since is None:
            continue
        if now - connection.idle_since > limits.IDLE_GUARANTEED_S:
            long_idle.append((connection.idle_since, connection))
    long_idle.sort(key=lambda pair: pair[0])  # The longest idle connection comes first.
    allowed_count = min(limits.IDLE_CONNECTIONS_MAX, max_connections // 2)
    excess_count = max(0, len(long_idle) - allowed_count)
    return slow + [connection for _, connection in long_idle[:excess_count]]


@contextmanager
def closing_idle_connections(server: web.Server, max_connections: int) -> Iterator[None]:
    """Periodically close the connections that exceed a limit, until the block exits."""
    loop = asyncio.get_running_loop()
    timers: list[asyncio.TimerHandle] = []  # This holds only the timer of the next check.

    def check() -> None:
        for connection in select_connections_to_close(
            [handler for handler in server.connections if isinstance(handler, HttpConnection)],
            loop.time(),
            max_connections,
        ):
            if connection.transport is not None:
                connection.transport.abort()
        timers[:] = [loop.call_later(limits.HEADER_TIMEOUT_S / 3, check)]

    check()
    try:
        yield
    finally:
        timers[0].cancel()
