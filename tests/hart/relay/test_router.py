"""The relay follows its route, on real loopback sockets."""

import os
import socket
import threading
from contextlib import ExitStack
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from hart.relay.route import Route
from hart.relay.router import Router
from steadlib.linux.peer_user import find_peer_uid

TIMEOUT_S = 10.0


class Network:
    """Servers and clients whose sockets and threads end with the test."""

    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack

    def listen(self, port: int = 0) -> socket.socket:
        listener = self.stack.enter_context(socket.create_server(("127.0.0.1", port)))
        listener.settimeout(TIMEOUT_S)
        return listener

    def accept(self, listener: socket.socket) -> socket.socket:
        connection = self.stack.enter_context(listener.accept()[0])
        connection.settimeout(TIMEOUT_S)
        return connection

    def connect(self, router: Router) -> socket.socket:
        listener = self.listen()
        client = socket.create_connection(listener.getsockname(), TIMEOUT_S)
        thread = threading.Thread(target=router.handle, args=(listener.accept()[0],))
        thread.start()
        self.stack.callback(thread.join)
        return self.stack.enter_context(client)


@pytest.fixture
def network():
    with ExitStack() as stack:
        yield Network(stack)


def route_to(listener: socket.socket | None, *, is_leader: bool = True) -> Route:
    server = listener.getsockname() if listener else None
    return Route(port=1, owner=None, server=server, is_leader=is_leader)


def assert_connected(client: socket.socket, server: socket.socket) -> None:
    for sender, receiver in ((client, server), (server, client)):
        sender.sendall(b"x")
        assert receiver.recv(1) == b"x"


def test_a_new_leader_closes_the_connections_to_the_former_one(network) -> None:
    former, new = network.listen(), network.listen()
    router = Router(route_to(former))
    client = network.connect(router)
    assert_connected(client, network.accept(former))
    router.update(route_to(new))
    assert client.recv(1) == b""
    assert_connected(network.connect(router), network.accept(new))


def test_a_leaders_new_address_lets_the_open_connections_finish(network, monkeypatch) -> None:
    monkeypatch.setattr(threading, "Timer", timer := Mock())
    former, new = network.listen(), network.listen()
    router = Router(replace(route_to(former), member_id="a"))
    client, server = network.connect(router), network.accept(former)
    assert_connected(client, server)

    router.update(replace(route_to(new), member_id="a"))

    assert_connected(client, server)
    later_client, later_server = network.connect(router), network.accept(new)
    _, close, arguments = timer.call_args.args
    close(*arguments)
    assert client.recv(1) == b""
    assert_connected(later_client, later_server)


def test_an_election_keeps_open_connections_and_holds_new_ones(network) -> None:
    former, new = network.listen(), network.listen()
    router = Router(route_to(former))
    client, server = network.connect(router), network.accept(former)
    router.update(route_to(former, is_leader=False))
    held = network.connect(router)
    assert_connected(client, server)
    router.update(route_to(new))
    assert_connected(held, network.accept(new))


def test_the_last_leader_is_tried_if_the_election_takes_long(network, monkeypatch) -> None:
    monkeypatch.setattr("hart.relay.router.ELECTION_WAIT_S", 0.01)
    last = network.listen()
    router = Router(route_to(last))
    router.update(route_to(last, is_leader=False))
    assert_connected(network.connect(router), network.accept(last))


def test_a_connection_waits_for_a_server_that_refuses_it(network) -> None:
    server = network.stack.enter_context(socket.socket())
    server.bind(("127.0.0.1", 0))
    server.settimeout(TIMEOUT_S)
    client = network.connect(Router(route_to(server)))
    threading.Timer(0.15, server.listen).start()
    client.settimeout(0.3)
    with pytest.raises(TimeoutError):
        client.recv(1)
    assert_connected(client, network.accept(server))


def test_a_connection_is_closed_if_no_server_appears(network) -> None:
    router = Router(route_to(None, is_leader=False), timeout_s=0.01)
    assert network.connect(router).recv(1) == b""


@pytest.mark.parametrize("family", [socket.AF_INET, socket.AF_INET6])
def test_a_client_has_a_user_until_it_is_closed(network, family) -> None:
    """The kernel reports a closed socket as root's, whose connections the relay admits."""
    listener = network.listen()
    host = "127.0.0.1" if family == socket.AF_INET else "::ffff:127.0.0.1"
    with socket.socket(family) as client:
        client.connect((host, listener.getsockname()[1]))
        connection = network.accept(listener)
        assert find_peer_uid(connection) == os.geteuid()
    assert find_peer_uid(connection) is None
