"""Helpers that run a ring of real supervisors on this machine, each with its own root.

The supervisors run either on loopback or in network namespaces. The namespaces require root, and
are connected by a virtual network that can drop packets or be partitioned. Each supervisor's log is
read continuously, so that membership changes can be timed.
"""

from __future__ import annotations

import fcntl
import json
import os
import random
import re
import select
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from steadlib.errors import SteadError
from supervisor.base.control import client
from supervisor.gossip.records.digest import hash16
from supervisor.model.settings import Settings

PORT: Final = 9638
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x1, 0x1000
NETWORK_PREFIX: Final = bytes([10, 77, 0])  # The first three bytes of each address in a namespace.
HEALTH_MESSAGE = re.compile(r"(alive|suspect|dead|departed|forgotten): ?(.*)", re.DOTALL)


class HealthEvent(NamedTuple):
    """A log entry in which a supervisor reports a member's new health state."""

    at: float
    topic: str
    health: str
    reason: str


@dataclass(slots=True, kw_only=True)
class Host:
    """One supervisor and the log output that it has produced."""

    number: int
    root: Root
    address: str
    command_prefix: list[str]  # The command prefix that enters the host's network namespace.
    process: subprocess.Popen[bytes] | None = None
    pid: int = 0  # The supervisor's PID. `process` is its holder.
    member_id: str = ""
    health_events: list[HealthEvent] = field(default_factory=list)
    log_lines: list[str] = field(default_factory=list)

    @property
    def name(self) -> str:
        return f"host{self.number}"

    def send_command(self, command: str, **fields: Any) -> Any:
        return client.send_raw(
            Settings(root=self.root).control_socket, {"command": command, **fields}, lambda _: None
        )

    def list_document_files(self, key: str) -> list[str]:
        with suppress(FileNotFoundError):
            return [
                file.name
                for file in (
                    self.root.sup / "ring" / "documents" / hash16(key.encode()).hex()
                ).iterdir()
            ]
        return []

    def start(self, peer: str, gateway_port: int) -> None:
        environ = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        options = [
            f"--root={self.root.path}",
            f"--listen-gossip={self.address}",
            f"--peer={peer}",
            f"--hostname={self.name}",
            f"--listen-http=127.0.0.1:{gateway_port}",
        ]
        process = subprocess.Popen(
            [
                *self.command_prefix,
                str(Path(sys.executable).with_name("stead")),
                "sup",
                "run",
                *options,
                "--no-mdns",
                "--json-logs",
            ],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=environ,
            start_new_session=True,
        )
        self.process = process
        threading.Thread(target=self._read_log, args=(process,), daemon=True).start()

    def _read_log(self, process: subprocess.Popen[bytes]) -> None:
        assert process.stdout is not None
        for line in process.stdout:
            received_at = time.monotonic()
            text = line.decode(errors="replace").rstrip()
            self.log_lines.append(text)
            with suppress(ValueError, AttributeError, TypeError):
                entry = json.loads(text)
                if (match := HEALTH_MESSAGE.match(entry["because"])) and entry["topic"].startswith(
                    "member "
                ):
                    self.health_events.append(
                        HealthEvent(received_at, entry["topic"], match[1], match[2])
                    )

    def refresh_identity(self) -> bool:
        """Update the PID and member ID from the supervisor's status, and return True."""
        if self.process is not None and self.process.poll() is not None:
            raise SystemExit(f"supervisor {self.number} exited: {self.log_lines[-3:]}")
        status = self.send_command("sup status")
        self.pid, self.member_id = status["pid"], status["member_id"]
        return True

    def crash(self) -> None:
        """Kill the holder and then the supervisor, so that the holder cannot restart it."""
        assert self.process is not None
        os.kill(self.process.pid, signal.SIGKILL)
        os.kill(self.pid, signal.SIGKILL)
        self.process.wait()

    def stop(self) -> None:
        if self.process is not None and self.process.poll() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid or self.process.pid, signal.SIGCONT)
            self.process.send_signal(signal.SIGTERM)

    def first_event_time(self, member: str, health: str, since: float) -> float | None:
        """Return when this host first logged `member` as `health` after `since`, or None."""
        return next(
            (
                event.at
                for event in list(self.health_events)
                if event.at >= since and event.health == health and member[:8] in event.topic
            ),
            None,
        )


def free_ports(count: int) -> list[int]:
    """Return ports that are free for UDP and TCP and are below the kernel's ephemeral range."""
    ports: list[int] = []
    for port in random.sample(range(20_000, 30_000), 1000):
        with (
            suppress(OSError),
            socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp,
            socket.socket() as tcp,
        ):
            udp.bind(("127.0.0.1", port))
            tcp.bind(("127.0.0.1", port))
            ports.append(port)
        if len(ports) == count:
            return ports
    raise SystemExit("too few ports are free")


class VirtualNetwork:
    """Network namespaces connected by a thread that forwards packets between their TUN devices.

    The thread drops a fraction `loss` of the packets. While `is_partitioned` is true, it also drops
    all packets between the two halves of the hosts.
    """

    def __init__(self, count: int, loss: float) -> None:
        self.loss, self.is_partitioned = loss, False
        self.forwarded = self.lost = 0
        self._names = [f"st{os.getpid()}-{number}" for number in range(count)]
        self._half = count // 2
        self._fds: dict[int, int] = {}  # Maps a TUN file descriptor to its host number.
        self._rng = random.Random(1)  # noqa: S311  Reproducible packet loss.
        self._stop_read_fd, self._stop_write_fd = os.pipe()
        for number, name in enumerate(self._names):
            tun = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
            fcntl.ioctl(tun, TUNSETIFF, struct.pack("16sH", name.encode(), IFF_TUN | IFF_NO_PI))
            self._fds[tun] = number
            ip("netns", "add", name)
            ip("link", "set", name, "netns", name)
            ip("-n", name, "addr", "add", f"{self.host_ip(number)}/16", "dev", name)
            ip("-n", name, "link", "set", name, "up", "mtu", "1500")
            ip("-n", name, "link", "set", "lo", "up")
        self._thread = threading.Thread(target=self._forward_packets, daemon=True)
        self._thread.start()

    @staticmethod
    def host_ip(number: int) -> str:
        return f"10.77.0.{number + 1}"

    def command_prefix(self, number: int) -> list[str]:
        return ["nsenter", f"--net=/run/netns/{self._names[number]}"]

    def _forward_packets(self) -> None:
        fd_by_host = {number: tun for tun, number in self._fds.items()}
        poll = select.poll()
        for fd in (*self._fds, self._stop_read_fd):
            poll.register(fd, select.POLLIN)
        while True:
            for fd, _ in poll.poll():
                if fd == self._stop_read_fd:
                    return
                with suppress(BlockingIOError):
                    while True:
                        self._forward_packet(self._fds[fd], os.read(fd, 65536), fd_by_host)

    def _forward_packet(self, source: int, packet: bytes, fd_by_host: dict[int, int]) -> None:
        # Bytes 16 to 19 of an IPv4 header hold the destination address.
        if packet[0] >> 4 != 4 or packet[16:19] != NETWORK_PREFIX:
            return  # Ignore the kernel's own multicast traffic.
        destination = packet[19] - 1
        if (
            destination not in fd_by_host
            or (self.is_partitioned and (source < self._half) != (destination < self._half))
            or self._rng.random() < self.loss
        ):
            self.lost += 1
            return
        self.forwarded += 1
        with suppress(OSError):
            os.write(fd_by_host[destination], packet)

    def close(self) -> None:
        os.write(self._stop_write_fd, b".")
        self._thread.join(5)
        for fd in self._fds:
            os.close(fd)
        for name in self._names:
            ip("netns", "del", name)


def ip(*arguments: str) -> None:
    subprocess.run(["ip", *arguments], check=True)


class Ring:
    """A set of supervisors that share a ring key and join each other."""

    def __init__(self, path: Path, count: int, wire: VirtualNetwork | None = None) -> None:
        self.network = wire
        self.hosts: list[Host] = []
        key = generate_ring_key("bench", "20260101000000")
        all_ports = free_ports(2 * count)
        ports, self.gateway_ports = all_ports[:count], all_ports[count:]
        for number in range(count):
            root = Root(path / f"host{number}")
            KeyCache(root.keys).store(key)
            where = (
                f"127.0.0.1:{ports[number]}" if wire is None else f"{wire.host_ip(number)}:{PORT}"
            )
            self.hosts.append(
                Host(
                    number=number,
                    root=root,
                    address=where,
                    command_prefix=[] if wire is None else wire.command_prefix(number),
                )
            )

    def start(self, *hosts: Host) -> None:
        """Start the given hosts, or all of them, four at a time to limit the CPU load."""
        hosts_to_start = hosts or tuple(self.hosts)
        for first in range(0, len(hosts_to_start), 4):
            batch = hosts_to_start[first : first + 4]
            for host in batch:
                peer = self.hosts[1 if host.number == 0 and len(self.hosts) > 1 else 0]
                host.start(peer.address, self.gateway_ports[host.number])
            for host in batch:
                wait_until(f"supervisor {host.number} responds", host.refresh_identity, 60)

    def wait_for_convergence(self, seconds: float = 90) -> float:
        """Wait until every host sees all members as alive, and return the elapsed seconds."""
        started_at = time.monotonic()
        waiting = list(self.hosts)
        while waiting:
            wait_until(
                "every member sees all members as alive",
                lambda: self.sees_all(waiting[-1]),
                seconds,
            )
            waiting.pop()
        return time.monotonic() - started_at

    def sees_all(self, host: Host) -> bool:
        return bool(host.send_command("ring status")["counts"]["alive"] == len(self.hosts))

    def stop(self) -> None:
        for host in self.hosts:
            host.stop()
        for host in self.hosts:
            if host.process is not None:
                try:
                    host.process.wait(30)
                except subprocess.TimeoutExpired:
                    host.process.kill()


@contextmanager
def running_ring(count: int, loss: float | None = None) -> Iterator[Ring]:
    """Yield a converged ring: on loopback if `loss` is None, and otherwise in namespaces."""
    with ExitStack() as stack:
        path = Path(tempfile.mkdtemp(prefix="ring-real-"))
        stack.callback(shutil.rmtree, path, ignore_errors=True)
        wire = None
        if loss is not None:
            wire = VirtualNetwork(count, 0.0)
            stack.callback(wire.close)
        ring = Ring(path, count, wire)
        stack.callback(ring.stop)
        ring.start()
        ring.wait_for_convergence()
        if wire is not None and loss:
            wire.loss = loss
        yield ring


def wait_until(
    description: str, condition: Callable[[], object], seconds: float, interval_s: float = 0.05
) -> None:
    deadline = time.monotonic() + seconds
    while True:
        with suppress(SteadError, OSError):
            if condition():
                return
        if time.monotonic() > deadline:
            raise SystemExit(f"timed out after {seconds:g} s waiting until {description}")
        time.sleep(interval_s)
