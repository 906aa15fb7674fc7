"""The guard that keeps tests on this machine can see what would leave it."""

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing

import pytest

from tests.support.network_isolation import Isolation, destination, possible

SEND = "import socket; socket.socket(type=socket.SOCK_DGRAM).sendto(b'x', ('192.0.2.7', 9000))"
NEIGHBOUR = """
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
ADDRESSES = """
ip link set nowhere up
ip addr add 192.0.2.7/24 dev nowhere
ip -6 addr add 2001:db8::7/64 dev nowhere nodad
"""


@pytest.fixture
def cable() -> Iterator[tuple[Isolation, "subprocess.Popen[str]"]]:
    """A guard of its own, and a host that this test makes at the far end of its cable: another
    network namespace.
    """
    own = possible()
    if own is None:
        pytest.skip("only root can make network namespaces")
    command = ["unshare", "--net", sys.executable, "-c", NEIGHBOUR, ADDRESSES]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with closing(own), own.entered(), subprocess.Popen(command, text=True, **pipes) as neighbour:
        try:
            yield own, neighbour
        finally:
            neighbour.kill()


def test_a_packet_to_another_host_is_detected(
    cable: tuple[Isolation, "subprocess.Popen[str]"],
) -> None:
    """From this process and its children."""
    own, neighbour = cable
    assert neighbour.stdin is not None
    assert neighbour.stdout is not None
    assert neighbour.stdout.readline() == "here\n"
    for command in (f"ip link set nowhere netns {neighbour.pid}", "ip link set outside arp on"):
        subprocess.run(command.split(), check=True, timeout=20)
    neighbour.stdin.write("\n")
    neighbour.stdin.flush()
    assert neighbour.stdout.readline() == "ready\n"
    with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as sender:
        sender.sendto(b"x", ("2001:db8::7", 9000))
    assert neighbour.stdout.readline() == "received\n"
    assert own.sent() == ["UDP [2001:db8::7]:9000"]
    subprocess.run([sys.executable, "-c", SEND], check=True, timeout=20)
    assert neighbour.stdout.readline() == "received\n"
    assert own.sent() == ["UDP 192.0.2.7:9000"]


def test_what_stays_here_is_not_reported(isolation: Isolation) -> None:
    """Loopback, and the host's own address."""
    with (
        socket.socket(type=socket.SOCK_DGRAM) as receiver,
        socket.socket(type=socket.SOCK_DGRAM) as sender,
    ):
        receiver.bind(("0.0.0.0", 0))
        for host in ("127.0.0.1", "192.0.2.2"):
            sender.sendto(b"x", (host, receiver.getsockname()[1]))
            assert receiver.recv(1) == b"x"
    assert isolation.sent() == []


@pytest.mark.parametrize("packet", [b"", b"\x45", bytes(40), b"\x60" + bytes(39)])
def test_what_is_no_whole_packet_names_nothing(packet: bytes) -> None:
    """Kernel chatter and fragments."""
    assert destination(packet) == ""
