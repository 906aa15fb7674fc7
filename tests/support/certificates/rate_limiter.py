"""A proxy that adds rate limiting to Pebble, the ACME test server.

It rejects selected requests with HTTP 429, as Let's Encrypt does.
"""

from __future__ import annotations

import http.client
import json
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any
from urllib.parse import urlsplit

from tests.support.certificates.pebble import Pebble

RETRY_AFTER_S = 7200
PROBLEM = {
    "type": "urn:ietf:params:acme:error:rateLimited",
    "detail": "too many certificates already issued",
    "status": 429,
}


@dataclass(slots=True, kw_only=True)
class RateLimitingProxy:
    """The state of the proxy.

    `limited` is the path to reject, such as `/order-plz`. `paths` records all requests.
    """

    directory: str = ""
    limited: str = ""
    paths: list[str] = field(default_factory=list)


@contextmanager
def rate_limiting_proxy(authority: Pebble) -> Iterator[RateLimitingProxy]:
    """Run the proxy with Pebble's TLS certificate.

    Pebble builds its URLs from the `Host` header, so they all point to the proxy.
    """
    proxy = RateLimitingProxy()

    class Handler(BaseHTTPRequestHandler):
        def answer(self) -> None:
            body = self.rfile.read(int(self.headers.get("Content-Length") or 0))
            proxy.paths.append(self.path)
            if self.path == proxy.limited:
                status, data = 429, json.dumps(PROBLEM).encode()
                headers = [
                    ("Content-Type", "application/problem+json"),
                    ("Retry-After", str(RETRY_AFTER_S)),
                ]
            else:
                trust = ssl.create_default_context(cafile=authority.trust)
                upstream = http.client.HTTPSConnection(
                    urlsplit(authority.directory).netloc, context=trust, timeout=60
                )
                upstream.request(self.command, self.path, body, dict(self.headers))
                response = upstream.getresponse()
                status, headers, data = response.status, response.getheaders(), response.read()
                upstream.close()
            self.send_response(status)
            for name, value in headers:
                if name.lower() not in ("transfer-encoding", "date"):
                    self.send_header(name, value)
            self.end_headers()
            if self.command != "HEAD":
                self.wfile.write(data)

        do_GET = do_HEAD = do_POST = answer

        def log_message(self, *_: Any) -> None: ...

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(authority.trust, authority.trust.with_name("key.pem"))
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        proxy.directory = f"https://localhost:{server.server_port}/dir"
        yield proxy
        server.shutdown()
