"""A ProxyCommand for ssh that adds latency: `slow_link.py HOST PORT ROUND_TRIP_MS`."""

import os
import queue
import socket
import sys
import threading
import time


def forward(source: int, target: int, delay_s: float) -> None:
    in_flight = queue.SimpleQueue()

    def receive() -> None:
        try:
            while data := os.read(source, 1 << 18):
                in_flight.put((time.monotonic() + delay_s, data))
        finally:
            in_flight.put(None)

    threading.Thread(target=receive, daemon=True).start()
    try:
        for due_at, data in iter(in_flight.get, None):
            time.sleep(max(0, due_at - time.monotonic()))
            os.write(target, data)
    finally:
        os._exit(0)


if __name__ == "__main__":
    one_way_s = float(sys.argv[3]) / 2000
    with socket.create_connection((sys.argv[1], int(sys.argv[2]))) as link:
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        threading.Thread(target=forward, args=(0, link.fileno(), one_way_s)).start()
        forward(link.fileno(), 1, one_way_s)
