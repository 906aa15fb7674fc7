"""Tests for routing connections between two instances that share a port with SO_REUSEPORT."""

from __future__ import annotations

import socket

import pytest

from supervisor.service.run import reuseport_filter


def open_listener(port: int) -> socket.socket:
    listener = socket.create_server(("127.0.0.1", port), reuse_port=True)
    listener.setblocking(False)
    return listener


def find_acceptor(listeners: dict[str, socket.socket], port: int, *, probe: bool = False) -> str:
    """Connect to the port and return the name of the instance that accepts the connection."""
    source = (reuseport_filter.PROBE_SOURCE_ADDRESS, 0) if probe else None
    with socket.create_connection(("127.0.0.1", port), source_address=source):
        for name, listener in listeners.items():
            try:
                listener.accept()[0].close()
            except BlockingIOError:
                continue
            return name
    raise AssertionError("no listener accepted the connection")


@pytest.mark.parametrize("active_index", [0, 1])
def test_active_instance_gets_connections_and_standby_gets_health_probes(active_index: int) -> None:
    with open_listener(0) as old, open_listener(old.getsockname()[1]) as new:
        listeners, port = {"old": old, "new": new}, old.getsockname()[1]
        reuseport_filter.route_connections([old], active_index)
        active, standby = [*listeners][active_index], [*listeners][1 - active_index]
        # Connect repeatedly, because without routing the kernel would spread the connections.
        assert {find_acceptor(listeners, port) for _ in range(16)} == {active}
        assert {find_acceptor(listeners, port, probe=True) for _ in range(16)} == {standby}
        # Once the active instance is gone, the standby receives all connections.
        listeners.pop(active).close()
        assert {find_acceptor(listeners, port) for _ in range(16)} == {standby}
