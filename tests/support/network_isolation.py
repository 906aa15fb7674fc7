"""Tests stay on this machine: those that are not marked `network` run in a network namespace, and a
packet that leaves it is a failure.

The namespace has loopback and one cable to nowhere, with addresses for documentation and the
default routes. A packet socket sees what is sent there. Only root can make namespaces; tests of
other users run without.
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
PROTOCOLS = {6: "TCP", 17: "UDP"}  # all else is the kernel's own: multicast memberships, neighbours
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


def _call(name: str, *arguments: int) -> None:
    if getattr(LIBC, name)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), name)


class Isolation:
    """Two namespaces and the way between them, for the thread that calls. OSError where this system
    has none.
    """

    def __init__(self) -> None:
        self._usual = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
        _call("unshare", CLONE_NEWNET)
        self._own = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
        try:
            subprocess.run(["sh", "-e", "-c", SETUP], check=True, capture_output=True, timeout=20)
            self._watch = socket.socket(
                socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_ALL)
            )
            self._watch.bind(("outside", ETH_P_ALL))
            self._watch.setblocking(False)
        except subprocess.SubprocessError as error:
            raise OSError(f"the namespace cannot be set up: {error}") from error
        finally:
            _call("setns", self._usual, CLONE_NEWNET)

    @contextmanager
    def entered(self) -> Iterator[None]:
        """What is started here can reach this machine only."""
        _call("setns", self._own, CLONE_NEWNET)
        try:
            yield
        finally:
            _call("setns", self._usual, CLONE_NEWNET)

    def close(self) -> None:
        self._watch.close()
        os.close(self._usual)
        os.close(self._own)

    def sent(self) -> list[str]:
        """Where packets went since the last look, beyond this machine."""
        found = list[str]()
        while True:
            try:
                packet = self._watch.recv(2048)
            except BlockingIOError:
                return sorted(set(found))
            if where := destination(packet):
                found.append(where)


@contextmanager
def loopback_only() -> Iterator[None]:
    """A new namespace for what this thread starts: each has loopback addresses of its own, and
    there is no way out.
    """
    usual = os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)
    _call("unshare", CLONE_NEWNET)
    try:
        subprocess.run(
            ["ip", "link", "set", "lo", "up"], check=True, capture_output=True, timeout=20
        )
        yield
    finally:
        _call("setns", usual, CLONE_NEWNET)
        os.close(usual)


@contextmanager
def entered(namespace: Path) -> Iterator[None]:
    """This thread is in the network of another process."""
    with open("/proc/thread-self/ns/net", "rb") as usual, namespace.open("rb") as other:
        _call("setns", other.fileno(), CLONE_NEWNET)
        try:
            yield
        finally:
            _call("setns", usual.fileno(), CLONE_NEWNET)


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


def destination(packet: bytes) -> str:
    """`UDP 192.0.2.9:53` of an IP packet; empty for the kernel's own packets."""
    version = packet[0] >> 4 if packet else 0
    if version == 4 and len(packet) >= 20:
        protocol, address, rest = (
            packet[9],
            ip_address(packet[16:20]),
            packet[(packet[0] & 15) * 4 :],
        )
    elif version == 6 and len(packet) >= 40:
        protocol, address, rest = packet[6], ip_address(packet[24:40]), packet[40:]
    else:
        return ""
    if protocol not in PROTOCOLS or len(rest) < 4:
        return ""
    port = int.from_bytes(rest[2:4])
    return f"{PROTOCOLS[protocol]} {f'[{address}]' if version == 6 else address}:{port}"


def possible() -> Isolation | None:
    """Where this user and this system can."""
    if os.geteuid() != 0 or not Path("/proc/thread-self/ns/net").exists():
        return None
    try:
        return Isolation()
    except OSError:
        return None
