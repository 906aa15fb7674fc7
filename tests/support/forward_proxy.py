"""A small HTTP forward proxy on loopback that records its requests."""

from __future__ import annotations

import select
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.parse import urlsplit


class ForwardProxy(ThreadingHTTPServer):
    """A proxy server that records each request line and Proxy-Authorization header.

    `names` maps hostnames that only the proxy can resolve to addresses. If `status` is set, the
    proxy rejects every request with that status.
    """

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.asked: list[str] = []
        self.logins: list[str | None] = []
        self.names: dict[str, tuple[str, int]] = {}
        self.status = 0

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_address[1]}"


class _Handler(BaseHTTPRequestHandler):
    server: ForwardProxy
    protocol_version = "HTTP/1.1"  # git sends the password on the same connection

    def forward(self) -> None:
        """Forward a plain HTTP request, whose target is an absolute URL."""
        parts = urlsplit(self.path)
        if not self._admit_request():
            return
        host, port = self.server.names.get(parts.hostname or "", (parts.hostname, parts.port or 80))
        connection = HTTPConnection(host, port, timeout=20)
        body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
        headers = {
            name: value
            for name, value in self.headers.items()
            if not name.lower().startswith("proxy-")
        }
        connection.request(self.command, f"{parts.path}?{parts.query}".rstrip("?"), body, headers)
        response = connection.getresponse()
        content = response.read()
        self.send_response(response.status)
        for name, value in response.getheaders():
            if name not in ("Content-Length", "Date", "Server"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)
        connection.close()

    do_GET = do_POST = forward

    def do_CONNECT(self) -> None:
        if not self._admit_request():
            return
        host, _, port = self.path.rpartition(":")
        with socket.create_connection(self.server.names.get(host, (host, int(port))), 20) as server:
            self.send_response(200)
            self.end_headers()
            peers = {self.connection: server, server: self.connection}
            while True:
                for source in select.select(list(peers), [], [], 20)[0]:
                    if not (data := source.recv(65536)):
                        self.close_connection = True
                        return
                    peers[source].sendall(data)

    def _admit_request(self) -> bool:
        """Record the request and reject it if so configured. Return whether to forward it."""
        self.server.asked.append(f"{self.command} {self.path}")
        self.server.logins.append(self.headers.get("Proxy-Authorization"))
        if self.server.status:
            self.send_response(self.server.status)
            self.send_header("Proxy-Authenticate", "Basic")
            self.send_header("Content-Length", "0")
            self.end_headers()
        return not self.server.status

    # The base class determines the parameter name `format`.
    def log_message(self, format: str, *args: object) -> None:  # noqa: A002
        pass


@contextmanager
def forward_proxy() -> Iterator[ForwardProxy]:
    with ForwardProxy() as server:
        thread = Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield server
        finally:
            server.shutdown()
            thread.join()
