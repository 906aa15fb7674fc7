"""Accept TCP connections as a service's user, and copy their data to and from a server."""

from __future__ import annotations

import os
import resource
import selectors
import socket
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final, NoReturn

from steadlib.limits import KIB

BUFFER_SIZE: Final = 64 * KIB
# The client's own keepalives end at the relay. These detect a lost server within two minutes.
KEEPALIVE_IDLE_S, KEEPALIVE_INTERVAL_S = 30, 10
ACCEPT_RETRY_S: Final = 0.1

Handler = Callable[[socket.socket], None]


def become_user(owner: tuple[int, int] | None) -> None:
    """Allow as many open files as possible, and switch to the given UID and GID, if any."""
    limit = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (limit, limit))
    if owner is not None:
        os.setgroups([])
        os.setgid(owner[1])
        os.setuid(owner[0])


def serve(listeners: Mapping[socket.socket, Handler]) -> NoReturn:
    """Pass each connection to its listener's handler, in a thread, until the process is killed."""
    selector = selectors.DefaultSelector()
    for listener in listeners:
        selector.register(listener, selectors.EVENT_READ, listener)
    while True:
        for key, _ in selector.select():
            try:
                client, _ = key.data.accept()
                threading.Thread(target=listeners[key.data], args=(client,), daemon=True).start()
            except OSError, RuntimeError:  # The process has reached a limit on files or tasks.
                time.sleep(ACCEPT_RETRY_S)


def create_socket(host: str) -> socket.socket:
    """Create a socket that can connect to a host."""
    return socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)


def forward(client: socket.socket, server: socket.socket) -> None:
    """Copy data in both directions until both have ended."""
    server.settimeout(None)
    server.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    server.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, KEEPALIVE_IDLE_S)
    server.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, KEEPALIVE_INTERVAL_S)
    responses = threading.Thread(target=_copy, args=(server, client))
    responses.start()
    _copy(client, server)
    responses.join()


def _copy(source: socket.socket, sink: socket.socket) -> None:
    try:
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(BUFFER_SIZE):
            sink.sendall(data)
        sink.shutdown(socket.SHUT_WR)
    except OSError:
        with suppress(OSError):  # This also ends the other direction.
            sink.shutdown(socket.SHUT_RDWR)
