"""A fake of Cloudflare's v4 API for the TXT records of example.com, served on loopback."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count
from threading import Thread
from typing import Any
from unittest.mock import patch
from urllib.parse import parse_qsl, urlsplit

from supervisor.certificates.dns_providers import cloudflare

TOKEN = "token-of-the-tests-0123456789abcdefghijk"
ZONE = {"id": "a" * 32, "name": "example.com", "status": "active", "name_servers": ["127.0.0.1"]}
RECORDS = f"/client/v4/zones/{ZONE['id']}/dns_records"


def build_success(value: object) -> tuple[int, object]:
    return 200, {"success": True, "errors": [], "messages": [], "result": value}


def build_error(status: int, code: int, message: str) -> tuple[int, object]:
    return status, {
        "success": False,
        "errors": [{"code": code, "message": message}],
        "messages": [],
        "result": None,
    }


class FakeCloudflare:
    """The state of the fake API.

    `records` holds the DNS records by ID. `answers` maps an HTTP method to a status and body that
    override the normal response.
    """

    def __init__(self, on_change: Callable[[str, str], None]) -> None:
        self.records: dict[str, dict[str, Any]] = {}
        self.answers: dict[str, tuple[int, object]] = {}
        self._on_change, self._ids = on_change, count()

    def answer(
        self, method: str, path: str, query: dict[str, str], body: bytes
    ) -> tuple[int, object]:
        if method in self.answers:
            return self.answers[method]
        if (method, path) == ("GET", "/client/v4/zones"):
            return build_success([ZONE] if query["name"] == ZONE["name"] else [])
        if (method, path) == ("GET", RECORDS):
            return build_success(
                [
                    {**stored_record, "id": id_}
                    for id_, stored_record in self.records.items()
                    if stored_record["name"] == query["name.exact"]
                ]
            )
        if (method, path) == ("POST", RECORDS):
            record, id_ = json.loads(body), f"{next(self._ids):032x}"
            assert (record["type"], record["content"][0], record["ttl"] >= 60) == ("TXT", '"', True)
            if record in self.records.values():
                return build_error(400, 81058, "An identical record already exists.")
            self.records[id_] = record
            self._on_change(f"{record['name']}.", record["content"].strip('"'))
            return build_success({**record, "id": id_})
        assert (method, path.rpartition("/")[0]) == ("DELETE", RECORDS)
        self._on_change(f"{self.records.pop(path.rpartition('/')[2])['name']}.", "")
        return build_success({"id": path.rpartition("/")[2]})


@contextmanager
def fake_cloudflare(on_change: Callable[[str, str], None]) -> Iterator[FakeCloudflare]:
    """Serve the fake API and point this process's Cloudflare client at it.

    `on_change(name, text)` is called for each change, with an empty text for a deletion.
    """
    api = FakeCloudflare(on_change)

    class Handler(BaseHTTPRequestHandler):
        def answer(self) -> None:
            url, body = (
                urlsplit(self.path),
                self.rfile.read(int(self.headers.get("Content-Length") or 0)),
            )
            if self.headers["Authorization"] == f"Bearer {TOKEN}":
                status, value = api.answer(self.command, url.path, dict(parse_qsl(url.query)), body)
            else:
                status, value = build_error(403, 9109, "Invalid access token")
            self.send_response(status)
            self.end_headers()
            self.wfile.write(value if isinstance(value, bytes) else json.dumps(value).encode())

        do_GET = do_POST = do_DELETE = answer

        def log_message(self, *_: Any) -> None: ...

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        with patch.object(
            cloudflare, "API_URL", f"http://127.0.0.1:{server.server_port}/client/v4"
        ):
            yield api
        server.shutdown()
