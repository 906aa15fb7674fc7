"""Tests for detecting in-flight TCP requests, which a process may finish before it is stopped."""

from __future__ import annotations

import os
import socket
from contextlib import closing

import pytest

from supervisor.service.run.connections import Wait, iter_connections


def get_busy_flags(*sockets: socket.socket) -> list[bool]:
    """Return whether each socket has an unfinished request."""
    inodes = [os.fstat(sock.fileno()).st_ino for sock in sockets]
    busy_by_inode = {connection.inode: connection.busy for connection in iter_connections(inodes)}
    return [busy_by_inode[inode] for inode in inodes]


@pytest.mark.parametrize("host", ["127.0.0.1", "::1"])
def test_a_connection_is_busy_until_its_request_is_answered(host: str) -> None:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with (
        socket.create_server((host, 0), family=family) as listener,
        socket.create_connection(listener.getsockname()[:2]) as client,
    ):
        assert get_busy_flags(listener) == [True], "the connection is not accepted yet"
        with closing(listener.accept()[0]) as accepted:
            assert get_busy_flags(listener, accepted) == [False, False]
            client.sendall(b"GET / HTTP/1.1\r\n\r\n")
            assert get_busy_flags(listener, accepted) == [False, True], "the request is unread"
            accepted.recv(1000)
            assert get_busy_flags(listener, accepted) == [False, True], "the response is pending"
            accepted.sendall(b"HTTP/1.1 204 No Content\r\n\r\n")
            client.recv(1000)
            assert get_busy_flags(listener, accepted) == [False, False]


def test_outgoing_connection_is_not_busy() -> None:
    """Data received from a database, for example, is a response and not a pending request."""
    with (
        socket.create_server(("127.0.0.1", 0)) as database,
        socket.create_connection(database.getsockname()) as client,
        closing(database.accept()[0]) as accepted,
    ):
        accepted.sendall(b"welcome")
        client.recv(100)
        assert [*iter_connections([os.fstat(client.fileno()).st_ino])] == []


@pytest.mark.parametrize(("segment_size", "is_awaited"), [(0, True), (1187, False)])
def test_restart_waits_for_the_proxys_connections_except_for_its_streams(
    segment_size: int, is_awaited: bool
) -> None:
    """A response that pauses is still running, but a WebSocket need not ever end."""
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as proxy:
        proxy.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, segment_size)
        proxy.connect(listener.getsockname())
        with closing(listener.accept()[0]) as accepted:
            proxy.sendall(b"GET / HTTP/1.1\r\n\r\n")
            accepted.recv(1000)
            accepted.sendall(b"HTTP/1.1 200 OK\r\n\r\n")
            proxy.recv(1000)
            inodes = [os.fstat(sock.fileno()).st_ino for sock in (listener, accepted)]
            (connection,) = (item for item in iter_connections(inodes) if not item.is_listening)
            assert connection.delays_stop(Wait.BEFORE_RESTART) is is_awaited
            assert connection.delays_stop(Wait.FOR_ALL)
