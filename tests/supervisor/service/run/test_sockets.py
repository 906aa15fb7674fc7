"""Tests for shutting down a listening socket that another descriptor still refers to."""

import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest

from supervisor.service.run.sockets import stop_listening

pytestmark = pytest.mark.slow


def test_every_client_of_a_slow_server_is_served_or_refused() -> None:
    def serve(listener: socket.socket) -> None:
        with suppress(OSError):
            while not threading.Event().wait(0.2):  # The queue is never empty.
                with listener.accept()[0] as connection:
                    connection.sendall(b"served")

    def request_until_refused(address: tuple[str, int]) -> set[bytes]:
        responses = set()
        with suppress(ConnectionRefusedError):
            while True:
                with socket.create_connection(address, timeout=20) as connection:
                    has_connected.set()
                    responses.add(connection.recv(10))
        return responses

    has_connected = threading.Event()
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        listener.dup() as borrowed,
        socket.socket(type=socket.SOCK_DGRAM) as udp,
        ThreadPoolExecutor(7) as pool,
    ):
        pool.submit(serve, listener)
        clients = [pool.submit(request_until_refused, listener.getsockname()) for _ in range(6)]
        assert has_connected.wait(20)
        stop_listening([borrowed, udp])
        assert set().union(*(client.result() for client in clients)) == {b"served"}
