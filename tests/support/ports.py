"""Free loopback ports for tests that must name a port before a process listens on it."""

import os
import random
import socket

BELOW_EPHEMERAL = range(10_000, 32_000)  # the kernel uses ports from 32768 for outgoing connections
WORKER = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
WORKERS = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
UNUSED_PORTS = list(BELOW_EPHEMERAL[WORKER::WORKERS])  # Each pytest-xdist worker has its own ports.
random.Random(os.getpid()).shuffle(UNUSED_PORTS)  # Concurrent runs must not try the same ports.


def free_port() -> int:
    """Return a non-ephemeral port that is free for TCP and UDP and was not returned before."""
    while UNUSED_PORTS:
        port = UNUSED_PORTS.pop()
        with socket.socket() as tcp, socket.socket(type=socket.SOCK_DGRAM) as udp:
            try:
                tcp.bind(("127.0.0.1", port))
                udp.bind(("127.0.0.1", port))
            except OSError:
                continue
            return port
    raise AssertionError("this worker has run out of ports")
