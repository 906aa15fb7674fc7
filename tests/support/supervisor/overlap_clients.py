"""A real HTTP service and a load generator for tests of zero-downtime updates.

The service responds with its configured `word`, which identifies the release. With the word
"broken" it exits at startup, and with "sick" it returns status 500.
"""

from __future__ import annotations

import socket
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hart.root import Root
from tests.support.supervisor.real_supervisor import install_package

SERVER = """
import os, signal, socket, sys, time
word, slow, port = sys.argv[1:]
time.sleep(float(slow))
if "LISTEN_FDS" in os.environ:
    assert os.environ["LISTEN_PID"] == str(os.getpid())
    listener = socket.socket(fileno=3)
else:
    listener = socket.create_server(("127.0.0.1", int(port)))
listener.settimeout(0.1)
print("begins", word, flush=True)
stopped = []
signal.signal(signal.SIGTERM, lambda *_: stopped.append(1))
if word == "broken":
    sys.exit("no such table")
while not stopped:
    try:
        connection, _ = listener.accept()
    except TimeoutError:
        continue
    connection.settimeout(None)
    connection.recv(1000)
    status = "500 Internal Server Error" if word == "sick" else "200 OK"
    connection.sendall(f"HTTP/1.1 {status}\\r\\nConnection: close\\r\\n\\r\\n{word}".encode())
    connection.close()
"""
RUN = '#!/bin/sh\nexec python3 {{pkg.path}}/server.py "{{cfg.word}}" {{cfg.slow}} {{cfg.port}}\n'
READY = "[ready]\nhttp = 'http://127.0.0.1:{{cfg.port}}/'\ninterval_s = 0.1\ndeadline_s = 8\n"
LISTEN = 'listen = ["127.0.0.1:{{cfg.port}}"]\n'
REQUEST_PAUSE_S = 0.005  # Without a pause, the clients and the service occupy two CPUs.


def install_web_release(
    root: Root, number: int, word: str, port: int, *, listen: str = LISTEN, slow: float = 0.5
) -> str:
    """Install a release that responds with `word` and takes `slow` seconds to start."""
    ident = f"t/web/1.{number}/2026010{number + 1}000000"
    files = {"server.py": SERVER, "hooks/run": RUN, "config/service.json": ""}
    toml = {
        "service.toml": f"{listen}overlap = true\n{READY}",
        "default.toml": f'port = {port}\nword = "{word}"\nslow = {slow}\n',
    }
    install_package(root, ident, files=files, metafiles=toml)
    return ident


class LoadGenerator:
    """A client that sends requests in a loop, each on a new connection."""

    def __init__(self, port: int) -> None:
        self._port, self.responses, self.stopped = port, Counter[str](), threading.Event()

    def send_requests(self) -> None:
        while not self.stopped.wait(REQUEST_PAUSE_S):
            try:
                with socket.create_connection(("127.0.0.1", self._port), timeout=30) as connection:
                    connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
                    response = b""
                    while block := connection.recv(1000):
                        response += block
                self.responses[response.rpartition(b"\r\n")[2].decode() or "nothing"] += 1
            except OSError as error:
                self.responses[str(error)] += 1


def count_listeners(port: int) -> int:
    """Return the number of sockets that listen on `port`."""
    port_suffix = f":{port:04X}"
    return sum(
        line.split()[1].endswith(port_suffix) and line.split()[3] == "0A"
        for line in Path("/proc/net/tcp").read_text().splitlines()
    )


@contextmanager
def generate_load(port: int) -> Iterator[Counter[str]]:
    """Send requests from three threads, and yield a counter of response bodies and errors."""
    generator = LoadGenerator(port)
    threads = [threading.Thread(target=generator.send_requests) for _ in range(3)]
    for thread in threads:
        thread.start()
    try:
        yield generator.responses
    finally:
        generator.stopped.set()
        for thread in threads:
            thread.join()


def is_port_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True
