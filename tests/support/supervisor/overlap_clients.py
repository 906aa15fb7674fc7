"""DESCRIBE ME."""

from __future__ import annotations

import socket
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from hart.root import Root
from tests.support.supervisor.real_supervisor import lay_package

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


def release(
    root: Root, number: int, word: str, port: int, *, listen: str = LISTEN, slow: float = 0.5
) -> str:
    """A release that answers this word, after some time to start."""
    ident = f"t/web/1.{number}/2026010{number + 1}000000"
    files = {"server.py": SERVER, "hooks/run": RUN, "config/service.json": ""}
    toml = {
        "service.toml": f"{listen}overlap = true\n{READY}",
        "default.toml": f'port = {port}\nword = "{word}"\nslow = {slow}\n',
    }
    lay_package(root, ident, files=files, metafiles=toml)
    return ident


class Clients:
    """Ask again and again, each time on a new connection."""

    def __init__(self, port: int) -> None:
        self._port, self.answers, self.over = port, Counter[str](), threading.Event()

    def ask(self) -> None:
        while not self.over.is_set():
            try:
                with socket.create_connection(("127.0.0.1", self._port), timeout=30) as connection:
                    connection.sendall(b"GET / HTTP/1.1\r\n\r\n")
                    said = b""
                    while block := connection.recv(1000):
                        said += block
                self.answers[said.rpartition(b"\r\n")[2].decode() or "nothing"] += 1
            except OSError as error:
                self.answers[str(error)] += 1


def listeners(port: int) -> int:
    """How many sockets get connections."""
    end = f":{port:04X}"
    return sum(
        line.split()[1].endswith(end) and line.split()[3] == "0A"
        for line in Path("/proc/net/tcp").read_text().splitlines()
    )


@contextmanager
def clients(port: int) -> Iterator[Counter[str]]:
    asking = Clients(port)
    threads = [threading.Thread(target=asking.ask) for _ in range(3)]
    for thread in threads:
        thread.start()
    try:
        yield asking.answers
    finally:
        asking.over.set()
        for thread in threads:
            thread.join()


def is_free(port: int) -> bool:
    try:
        socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True
