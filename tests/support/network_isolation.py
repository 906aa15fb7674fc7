"""Network isolation, which prevents tests from contacting other machines.

Tests without the `network` mark run in a network namespace. Its default routes point to an
unconnected veth pair with addresses from the documentation ranges. A packet socket captures
everything that is sent there, and any such packet fails the test. Namespaces require root, so other
users run the tests without isolation.
"""

from __future__ import annotations

import ctypes
import os
import socket
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import ip_address
from pathlib import Path

CLONE_NEWNET = 0x40000000
ETH_P_ALL = 3
# Other packets come from the kernel, for example for neighbour discovery.
PROTOCOLS = {6: "TCP", 17: "UDP"}
SETUP = """
sysctl -q net.ipv6.conf.default.accept_dad=0 net.ipv6.conf.default.router_solicitations=0
ip link set lo up
ip link add outside type veth peer name nowhere
ip link set outside arp off up
ip link set nowhere up
ip addr add 192.0.2.2/24 dev outside
ip route add default via 192.0.2.1
ip -6 addr add 2001:db8::2/64 dev outside nodad
ip -6 route add default via 2001:db8::1
"""


LIBC = ctypes.CDLL(None, use_errno=True)


def _call_libc(name: str, *arguments: int) -> None:
    if getattr(LIBC, name)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), name)


class Isolation:
    """An isolated network namespace that the calling thread can enter and leave.

    The constructor raises OSError if the namespace cannot be created.
    """

    def __init__(self) -> None:
        self._original_fd = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
        _call_libc("unshare", CLONE_NEWNET)
        self._isolated_fd = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
        try:
            subprocess.run(["sh", "-e", "-c", SETUP], check=True, capture_output=True, timeout=20)
            self._packet_socket = socket.socket(
                socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ALL)
            )
            self._packet_socket.bind(("outside", ETH_P_ALL))
            self._packet_socket.setblocking(False)
        except subprocess.SubprocessError as error:
            raise OSError(f"the namespace cannot be set up: {error}") from error
        finally:
            _call_libc("setns", self._original_fd, CLONE_NEWNET)

    @contextmanager
    def entered(self) -> Iterator[None]:
        """Run the block, and any processes that it starts, in the isolated namespace."""
        _call_libc("setns", self._isolated_fd, CLONE_NEWNET)
        try:
            yield
        finally:
            _call_libc("setns", self._original_fd, CLONE_NEWNET)

    def close(self) -> None:
        self._packet_socket.close()
        os.close(self._original_fd)
        os.close(self._isolated_fd)

    def sent(self) -> list[str]:
        """Return the external destinations of the packets that were sent since the last call."""
        destinations = list[str]()
        while True:
            try:
                packet = self._packet_socket.recv(2048)
            except BlockingIOError:
                return sorted(set(destinations))
            if address := parse_destination(packet):
                destinations.append(address)


@contextmanager
def loopback_only() -> Iterator[None]:
    """Move this thread into a new network namespace that has only a loopback interface."""
    original = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    _call_libc("unshare", CLONE_NEWNET)
    try:
        subprocess.run(
            ["ip", "link", "set", "lo", "up"], check=True, capture_output=True, timeout=20
        )
        yield
    finally:
        _call_libc("setns", original, CLONE_NEWNET)
        os.close(original)


@contextmanager
def entered(namespace: Path) -> Iterator[None]:
    """Move this thread into an existing network namespace for the duration of the block."""
    with open("/proc/thread-self/ns/net", "rb") as original, namespace.open("rb") as other:
        _call_libc("setns", other.fileno(), CLONE_NEWNET)
        try:
            yield
        finally:
            _call_libc("setns", original.fileno(), CLONE_NEWNET)


@contextmanager
def capture(interface: str) -> Iterator[list[bytes]]:
    """Collect the frames on a network interface."""
    frames, is_over = list[bytes](), threading.Event()
    with socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as tap:
        tap.setsockopt(socket.SOL_SOCKET, 33, 1 << 26)  # SO_RCVBUFFORCE
        tap.bind((interface, ETH_P_ALL))
        tap.settimeout(0.1)

        def read() -> None:
            while True:
                try:
                    frames.append(tap.recv(1 << 16))
                except TimeoutError:
                    if is_over.is_set():
                        return

        (thread := threading.Thread(target=read)).start()
        try:
            yield frames
        finally:
            is_over.set()
            thread.join()


def parse_destination(packet: bytes) -> str:
    """Return an IP packet's destination, such as `UDP 192.0.2.9:53`.

    The result is empty if the packet is truncated or is neither TCP nor UDP.
    """
    version = packet[0] >> 4 if packet else 0
    if version == 4 and len(packet) >= 20:
        protocol, address, payload = (
            packet[9],
            ip_address(packet[16:20]),
            packet[(packet[0] & 15) * 4 :],
        )
    elif version == 6 and len(packet) >= 40:
        protocol, address, payload = packet[6], ip_address(packet[24:40]), packet[40:]
    else:
        return ""
    if protocol not in PROTOCOLS or len(payload) < 4:
        return ""
    port = int.from_bytes(payload[2:4])
    return f"{PROTOCOLS[protocol]} {f'[{address}]' if version == 6 else address}:{port}"


def create_isolation() -> Isolation | None:
    """Create an isolated namespace, or return None if this user or system cannot."""
    if os.geteuid() != 0 or not Path("/proc/thread-self/ns/net").exists():
        return None
    try:
        return Isolation()
    except OSError:
        return None
