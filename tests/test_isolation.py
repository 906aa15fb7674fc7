"""Tests for the network isolation that detects when a test sends packets to another machine."""

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.support.network_isolation import Isolation, create_isolation, parse_destination

SEND_SCRIPT = (
    "import socket; socket.socket(type=socket.SOCK_DGRAM).sendto(b'x', ('192.0.2.7', 9000))"
)
NEIGHBOUR_SCRIPT = """
import socket, subprocess, sys
print("here", flush=True)
sys.stdin.readline()
subprocess.run(["sh", "-e", "-c", sys.argv[1]], check=True)
with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as receiver:
    receiver.bind(("::", 9000))
    print("ready", flush=True)
    while True:
        receiver.recv(1)
        print("received", flush=True)
"""
NEIGHBOUR_SETUP = """
ip link set nowhere up
ip addr add 192.0.2.7/24 dev nowhere
ip -6 addr add 2001:db8::7/64 dev nowhere nodad
"""


@pytest.fixture
def two_hosts() -> Iterator[tuple[Isolation, subprocess.Popen[str]]]:
    """Yield a new isolated namespace, and a process in a second one that acts as a remote host."""
    namespace = create_isolation()
    if namespace is None:
        pytest.skip("network namespaces require root")
    command = ["unshare", "--net", sys.executable, "-c", NEIGHBOUR_SCRIPT, NEIGHBOUR_SETUP]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with (
        closing(namespace),
        namespace.entered(),
        subprocess.Popen(command, text=True, **pipes) as neighbour,
    ):
        try:
            yield namespace, neighbour
        finally:
            neighbour.kill()


def test_a_packet_to_another_host_is_detected(
    two_hosts: tuple[Isolation, subprocess.Popen[str]],
) -> None:
    """Packets are detected whether this process or a child process sends them."""
    namespace, neighbour = two_hosts
    assert neighbour.stdin is not None
    assert neighbour.stdout is not None
    assert neighbour.stdout.readline() == "here\n"
    # `outside` and `nowhere` are the ends of the namespace's veth pair. Give the far end to the
    # neighbour, and then tell it to configure that interface.
    for command in (f"ip link set nowhere netns {neighbour.pid}", "ip link set outside arp on"):
        subprocess.run(command.split(), check=True, timeout=20)
    neighbour.stdin.write("\n")
    neighbour.stdin.flush()
    assert neighbour.stdout.readline() == "ready\n"
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as sender:
        sender.sendto(b"x", ("2001:db8::7", 9000))
    assert neighbour.stdout.readline() == "received\n"
    assert namespace.sent() == ["UDP [2001:db8::7]:9000"]
    subprocess.run([sys.executable, "-c", SEND_SCRIPT], check=True, timeout=20)
    assert neighbour.stdout.readline() == "received\n"
    assert namespace.sent() == ["UDP 192.0.2.7:9000"]


def test_local_traffic_is_not_reported(isolation: Isolation) -> None:
    """Local traffic goes to the loopback address or to the host's own address."""
    with (
        socket.socket(type=socket.SOCK_DGRAM) as receiver,
        socket.socket(type=socket.SOCK_DGRAM) as sender,
    ):
        receiver.bind(("0.0.0.0", 0))
        for host in ("127.0.0.1", "192.0.2.2"):
            sender.sendto(b"x", (host, receiver.getsockname()[1]))
            assert receiver.recv(1) == b"x"
    assert isolation.sent() == []


# The first four bits are the IP version: 0x45 starts an IPv4 header, and 0x60 an IPv6 header.
@pytest.mark.parametrize("packet", [b"", b"\x45", bytes(40), b"\x60" + bytes(39)])
def test_truncated_and_non_tcp_udp_packets_have_no_destination(packet: bytes) -> None:
    assert parse_destination(packet) == ""
