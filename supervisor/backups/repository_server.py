"""Serve a restic repository to one other host, such as a project's copy host.

This is the reading half of version 2 of restic's REST protocol, plus `/summary`, which tells the
copy host cheaply whether anything has changed. restic has encrypted all files. The server accepts
connections from one address only, and requires a password that is derived from the backup key.
"""

from __future__ import annotations

import base64
import hmac
import os
import re
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer
from typing import Any, Final

import msgspec

USER: Final = "copy"
SUMMARY_PATH: Final = "/summary"
DIGEST: Final = "[0-9a-f]{64}"
FILE_PATH: Final = re.compile(rf"/(?P<kind>data|index|keys|locks|snapshots)/(?P<name>{DIGEST})?")
BYTE_RANGE: Final = re.compile(r"bytes=(\d{1,18})-(\d{0,18})")
LISTING_TYPE: Final = "application/vnd.x.restic.rest.v2"
IDLE_TIMEOUT_S: Final = 120.0  # This ends the threads of a client that has disappeared.


class Summary(msgspec.Struct, frozen=True):
    """The files of the snapshots, and the ID of the last backup that passed a restore test."""

    snapshots: tuple[str, ...] = ()
    last_passed_id: str = ""


def derive_password(backup_key: str) -> str:
    return hmac.new(backup_key.encode(), b"stead backup copy", "sha256").hexdigest()


def format_authorization(backup_key: str) -> str:
    return f"Basic {base64.b64encode(f'{USER}:{derive_password(backup_key)}'.encode()).decode()}"


def list_files(directory: Path) -> dict[str, int]:
    """Return the size of each finished file below a directory of a repository, by name."""
    sizes = {}
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):
            if re.fullmatch(DIGEST, path.name):
                sizes[path.name] = path.stat().st_size
    return sizes


class CopyServer(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True

    def __init__(
        self,
        address: tuple[str, int],
        *,
        client_ip: str,
        repository: Path,
        backup_key: str,
        find_last_passed: Callable[[], str],
    ) -> None:
        self.address_family = socket.AF_INET6 if ":" in client_ip else socket.AF_INET
        self.client_ip, self.repository = client_ip, repository
        self.authorization = format_authorization(backup_key).encode()
        self.find_last_passed = find_last_passed
        super().__init__(address, RequestHandler)

    def verify_request(self, request: Any, client_address: Any) -> bool:
        return bool(client_address[0] == self.client_ip)

    @contextmanager
    def serve_in_background(self) -> Iterator[None]:
        threading.Thread(target=self.serve_forever, args=(IDLE_TIMEOUT_S,), daemon=True).start()
        try:
            yield
        finally:
            self.socket.shutdown(socket.SHUT_RDWR)  # This wakes the thread.
            self.shutdown()
            self.server_close()


class RequestHandler(BaseHTTPRequestHandler):
    server: CopyServer
    protocol_version = "HTTP/1.1"
    timeout = IDLE_TIMEOUT_S
    disable_nagle_algorithm = True

    def handle(self) -> None:
        with suppress(ConnectionError):
            super().handle()

    def log_message(self, *_: Any) -> None:
        """Log nothing, because the copy host reports its failures."""

    def do_GET(self) -> None:
        authorization = self.headers.get("Authorization", "").encode()
        repository, match = self.server.repository, FILE_PATH.fullmatch(self.path)
        if not hmac.compare_digest(authorization, self.server.authorization):
            self.send_error(HTTPStatus.UNAUTHORIZED)
        elif self.path == SUMMARY_PATH:
            names = tuple(sorted(list_files(repository / "snapshots")))
            self._send_json(Summary(names, self.server.find_last_passed()))
        elif self.path == "/config":
            self._send_file(repository / "config")
        elif match is None:
            self.send_error(HTTPStatus.NOT_FOUND)
        elif name := match["name"]:
            subdirectory = name[:2] if match["kind"] == "data" else ""
            self._send_file(repository / match["kind"] / subdirectory / name)
        else:
            sizes = list_files(repository / match["kind"])
            self._send_json([{"name": name, "size": size} for name, size in sizes.items()])

    def do_HEAD(self) -> None:
        self.do_GET()

    def _send_json(self, value: object) -> None:
        body = msgspec.json.encode(value)
        self.send_response(HTTPStatus.OK)
        self.send_header("Content-Type", LISTING_TYPE)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body)

    def _send_file(self, path: Path) -> None:
        try:
            file = path.open("rb")
        except OSError:
            self.send_error(HTTPStatus.NOT_FOUND)
            return
        with file:
            size = os.fstat(file.fileno()).st_size
            start, end = 0, size
            if match := BYTE_RANGE.fullmatch(self.headers.get("Range", "")):
                start, end = int(match[1]), int(match[2]) + 1 if match[2] else size
                if not start < end <= size:  # The file is truncated.
                    self.send_error(HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE)
                    return
                self.send_response(HTTPStatus.PARTIAL_CONTENT)
                self.send_header("Content-Range", f"bytes {start}-{end - 1}/{size}")
            else:
                self.send_response(HTTPStatus.OK)
            self.send_header("Content-Length", str(end - start))
            self.end_headers()
            if self.command == "GET" and end > start:
                self.connection.sendfile(file, start, end - start)
