"""HTTP connection handling for the gateway, which is the supervisor's HTTP server.

Each connection has a time limit that the client cannot extend. HTTP parser errors are reported in
Stead's error format.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from typing import Final

from aiohttp import web

from steadlib.errors import LimitError, SteadError
from steadlib.limits import GATEWAY_CONNECTIONS
from steadlib.server.connection import HttpConnection
from steadlib.server.connection_slots import ConnectionSlot
from steadlib.server.idle_connections import closing_idle_connections
from supervisor.features.gateway.responses import build_problem_response

# The maximum number of long-lived connections for logs, pages and commands. The rest are reserved
# for health checks and metrics scrapers.
LONG_LIVED_MAX: Final = 40
# The time limit of a connection, from accept to the last byte read. This lets a slow link transfer
# a few MiB, but keeps a slow client from holding a slot forever.
GATEWAY_CONNECTION_S: Final = 30.0


class Connections:
    """The open connections of a gateway, each of which carries a single request."""

    def __init__(self, handler: Callable[[web.BaseRequest], Awaitable[web.StreamResponse]]) -> None:
        # Cancel a handler when its client disconnects.
        self._server = web.Server(handler, handler_cancellation=True)
        self._long_lived: set[Connection] = set()
        self._closing = ExitStack()
        self._closing.enter_context(closing_idle_connections(self._server, GATEWAY_CONNECTIONS))

    def __len__(self) -> int:
        return len(self._server.connections)

    def create_connection(self, slot: ConnectionSlot) -> Connection:
        connection = Connection(
            self._server,
            slot,
            loop=asyncio.get_running_loop(),
            logger=SILENT_LOGGER,
            keepalive_timeout=GATEWAY_CONNECTION_S,
            lingering_time=0,
        )
        connection.long_lived = self._long_lived
        return connection

    async def close(self, timeout_s: float) -> None:
        """Close all connections, giving requests in progress `timeout_s` seconds to finish."""
        self._closing.close()
        await self._server.shutdown(timeout_s)


class Connection(HttpConnection):
    """A connection that is aborted after GATEWAY_CONNECTION_S seconds.

    The client cannot extend the limit, but the handler of an operator's request can lift it with
    `lift_time_limit`.
    """

    _end: asyncio.TimerHandle | None = None  # The timer that aborts the connection.
    long_lived: set[Connection]  # The long-lived connections of the same gateway.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        assert isinstance(transport, asyncio.Transport)
        self._end = asyncio.get_running_loop().call_later(GATEWAY_CONNECTION_S, transport.abort)

    def lift_time_limit(self) -> None:
        """Remove the time limit for a streaming response, which the handler must then end.

        Raise LimitError if the only remaining slots are those reserved for short requests.
        """
        if len(self.long_lived) >= LONG_LIVED_MAX:
            cause = (
                f"the limit of {LONG_LIVED_MAX} has been reached (followed logs, live pages and "
                "commands)"
            )
            raise LimitError(
                "streaming connections",
                cause,
                next="close some connections, or connect to another member of the ring",
                status=503,
            )
        self.long_lived.add(self)
        if self._end is not None:
            self._end.cancel()

    def connection_lost(self, exc: BaseException | None) -> None:
        self.long_lived.discard(self)
        if self._end is not None:
            self._end.cancel()
        super().connection_lost(exc)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Return an error response without the parser's message, which quotes the request."""
        if request.writer.output_size > 0:
            raise ConnectionError("the response has already started")
        return build_problem_response(
            SteadError(
                "request",
                "is not a valid HTTP request",
                status=status if 400 <= status < 500 else 500,
            )
        )


SILENT_LOGGER: Final = logging.getLogger("supervisor.features.gateway.connection")
SILENT_LOGGER.addHandler(logging.NullHandler())
SILENT_LOGGER.propagate = False  # aiohttp's log messages quote client input.
