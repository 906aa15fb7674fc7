"""Tests for the fast path, which serves simple GET requests without aiohttp."""

from __future__ import annotations

import re
from types import SimpleNamespace
from typing import Any

import pytest

from depot import routes
from depot.server.app import FAST_PATH_HANDLERS
from depot.server.response_cache import ResponseCache
from depot.server.simple_requests import FastPathRouter
from steadlib import limits

PATH = "/v1/depot/pkgs/acme/web/1.0/20260102030405"
HOST = "Host: depot:9636\r\n"


def parse_request(head: str) -> Any:
    """Return the route and parsed request, or None if the fast path does not apply."""
    depot: Any = SimpleNamespace(prefix="/v1")
    app: Any = None
    handlers: Any = {route: route for route in FAST_PATH_HANDLERS}
    router = FastPathRouter(
        app, depot, ResponseCache(get_catalog_version=lambda: 0, now_us=lambda: 0), handlers
    )
    return router._parse_request(head.encode())


@pytest.mark.parametrize(
    "route",
    [route for route in routes.ROUTES if route.method == "GET"],
    ids=lambda route: route.pattern,
)
def test_fast_path_routes_like_the_regular_router(route: routes.Route) -> None:
    """Path segments such as `latest` and `versions` must not be parsed as a version."""
    examples = {
        "origin": "acme",
        "name": "web",
        "version": "1.0",
        "release": "20260102030405",
        "channel": "test",
    }
    parts = {name: examples.get(name, "1") for name in re.findall(r"{(\w+)}", route.pattern)}
    path = route.path(**parts)
    request = parse_request(
        f"GET /v1{path}?target=aarch64-linux&format=HART-2 HTTP/1.1\r\nuser-agent: hab/1\r\n"
        f"{HOST}\r\n"
    )
    if route not in FAST_PATH_HANDLERS:
        assert request is None
        return
    assert request[0] == route
    assert request[1].match_info == parts
    assert request[1].query == {"target": "aarch64-linux", "format": "HART-2"}
    assert request[1].headers == {"User-Agent": "hab/1", "Host": "depot:9636"}


@pytest.mark.parametrize(
    "head",
    [
        f"HEAD {PATH} HTTP/1.1\r\n{HOST}\r\n",
        f"GET {PATH} HTTP/1.0\r\n{HOST}\r\n",
        # These have no Host header, an incomplete head, trailing data and a duplicate header.
        f"GET {PATH} HTTP/1.1\r\n\r\n",
        f"GET {PATH} HTTP/1.1\r\n{HOST}",
        f"GET {PATH} HTTP/1.1\r\n{HOST}\r\nGET",
        f"GET {PATH} HTTP/1.1\r\n{HOST}{HOST}\r\n",
        f"GET {PATH} HTTP/1.1\r\n{HOST}Authorization: Bearer x\r\n\r\n",
        f"GET {PATH} HTTP/1.1\r\n{HOST}Content-Length: 5\r\n\r\n",
        f"GET {PATH} HTTP/1.1\r\n{HOST}Connection: close\r\n\r\n",
        f"GET {PATH} HTTP/1.1\r\n{HOST}Accept: a\r\n b\r\n\r\n",
        f"GET {PATH} HTTP/1.1\r\n{HOST}Accept: \xff\r\n\r\n",
        # The `wait` parameter makes a request a long poll.
        f"GET {PATH}?wait=1 HTTP/1.1\r\n{HOST}\r\n",
        f"GET {PATH}?target=x86_64-linux&wait=1 HTTP/1.1\r\n{HOST}\r\n",
        f"GET {PATH}%20 HTTP/1.1\r\n{HOST}\r\n",
        f"GET {PATH}/ HTTP/1.1\r\n{HOST}\r\n",
        f"GET http://depot{PATH} HTTP/1.1\r\n{HOST}\r\n",
        f"GET {PATH} HTTP/1.1\r\n{HOST}Accept: {'a' * limits.HTTP_HEADER_LINE_MAX}\r\n\r\n",
    ],
)
def test_unusual_or_malformed_request_bypasses_the_fast_path(head: str) -> None:
    assert parse_request(head) is None
