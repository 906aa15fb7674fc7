"""Connect a service's clients to the current leader of a group.

- Only the relay's own user and root may connect. The firewall sees the relay's user, so any other
  client would gain that user's access.
- When the server changes, the connections to the former one are closed. If it only gets another
  address, as in the private network, they first get time to finish.
- A new connection waits during an election, and while the server refuses connections. If the
  election takes long, the last leader is tried, because only this host may have lost sight of it.
"""

from __future__ import annotations

import os
import socket
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final

from hart.relay.forwarding import create_socket, forward
from hart.relay.route import Route
from steadlib.linux.peer_user import find_peer_uid

ELECTION_WAIT_S: Final = 5.0  # A planned handover takes less than half of this time.
CONNECT_TIMEOUT_S: Final = 10.0  # The total time for which a new connection waits.
RETRY_S: Final = 0.1
FORMER_ADDRESS_S: Final = 10.0  # Most requests end in this time, after which that path may be gone.


class Router:
    """The current route, and the open connections to its server. All methods are thread-safe."""

    def __init__(self, route: Route, *, timeout_s: float = CONNECT_TIMEOUT_S) -> None:
        self._route, self._timeout_s = route, timeout_s
        self._changed = threading.Condition()
        self._connections: set[socket.socket] = set()
        self._election_ends_at = 0.0

    def update(self, route: Route) -> None:
        with self._changed:
            if route == self._route:
                return
            if route.is_leader:
                self._election_ends_at = 0.0
            elif self._route.is_leader:
                self._election_ends_at = time.monotonic() + ELECTION_WAIT_S
            is_same_member = bool(route.member_id) and route.member_id == self._route.member_id
            if route.server != self._route.server and is_same_member:
                timer = threading.Timer(FORMER_ADDRESS_S, self._close, [set(self._connections)])
                timer.daemon = True
                timer.start()
            elif route.server != self._route.server:
                self._close(self._connections)
            self._route = route
            self._changed.notify_all()

    def _close(self, connections: set[socket.socket]) -> None:
        with self._changed:
            for connection in connections & self._connections:
                with suppress(OSError):  # This also aborts an attempt to connect.
                    connection.shutdown(socket.SHUT_RDWR)

    def handle(self, client: socket.socket) -> None:
        """Relay one connection until it ends, and close it."""
        with client:
            try:
                if (uid := find_peer_uid(client)) in (0, os.geteuid()):
                    self._relay(client)
                elif uid is not None:
                    sys.stderr.write(f"stead: refused user {uid}, which is not the service's\n")
            except OSError as error:
                sys.stderr.write(f"stead: cannot relay a connection: {error}\n")

    def _relay(self, client: socket.socket) -> None:
        deadline = time.monotonic() + self._timeout_s
        problem = "the group has no leader"
        while address := self._wait_for_server(deadline):
            with create_socket(address[0]) as server, self._track(server):
                server.settimeout(max(RETRY_S, deadline - time.monotonic()))
                try:
                    server.connect(address)
                except OSError as error:
                    problem = f"{address[0]}:{address[1]}: {error}"
                else:
                    # An update before the attempt began could not abort it.
                    if self._is_current(address):
                        forward(client, server)
                        return
            if self._is_current(address):
                time.sleep(RETRY_S)
        raise TimeoutError(problem)

    def _is_current(self, address: tuple[str, int]) -> bool:
        with self._changed:
            return address == self._route.server

    def _wait_for_server(self, deadline: float) -> tuple[str, int] | None:
        """Return the address to try, or None once the deadline has passed."""
        with self._changed:
            while (now := time.monotonic()) < deadline:
                if now < self._election_ends_at:
                    self._changed.wait(min(deadline, self._election_ends_at) - now)
                elif self._route.server is None:
                    self._changed.wait(deadline - now)
                else:
                    return self._route.server
        return None

    @contextmanager
    def _track(self, connection: socket.socket) -> Iterator[None]:
        with self._changed:
            self._connections.add(connection)
        try:
            yield
        finally:
            with self._changed:
                self._connections.remove(connection)
