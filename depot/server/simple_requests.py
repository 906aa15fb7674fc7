"""The fast path for common single-package requests.

Creating aiohttp's request objects costs several times as much as producing these responses, so the
fast path parses requests itself. It calls the same handlers and therefore sends the same responses.

A request is simple if it is an HTTP/1.1 GET with only common headers, its whole head (the request
line and headers) fits within the limit for one header line, and its query string only selects a
file. All other requests fall back to aiohttp, as does any request whose handler raises an
exception.

See also response_cache.py and connection.py.
"""

from __future__ import annotations

import re
import types
from collections.abc import Callable, Coroutine, Generator, Mapping
from typing import Any, BinaryIO, Final, TypeAlias, cast

from aiohttp import web
from msgspec import Struct
from multidict import MultiDict, MultiDictProxy

from depot import routes
from depot.routes import Route
from depot.server.request import CACHEABLE, DepotServer, RequestContext
from depot.server.response_cache import ResponseCache
from depot.server.responses import serialize_head
from steadlib import limits

# A handler returns None to fall back to aiohttp.
SimpleHandler = Callable[[RequestContext], Coroutine[Any, Any, web.Response | None]]
# The response bytes, and optionally a file to send after them.
Response: TypeAlias = tuple[bytes, BinaryIO | None]

# Matches a head such as `GET /v1/status?a=b HTTP/1.1\r\nHost: depot\r\n\r\n`. The groups are the
# path, the optional query string and the header lines.
REQUEST_HEAD: Final = re.compile(
    rb"GET (/[\w.~+/-]*)(?:\?([\w.=&-]+))? HTTP/1\.1\r\n((?:[\w-]+: ?[\x20-\x7e]*\r\n)+)\r\n"
)
ALLOWED_PARAMETERS: Final = frozenset(routes.DOWNLOAD.query)
ALLOWED_HEADERS: Final = frozenset(
    {"Host", "User-Agent", "Accept", "Accept-Encoding", "Accept-Language"}
)


class SimpleRequest(Struct, frozen=True):
    """A lightweight stand-in for aiohttp's request, with the attributes that handlers use."""

    app: web.Application
    path: str
    match_info: Mapping[str, str]
    query: MultiDictProxy[str]
    headers: Mapping[str, str]
    method: str = "GET"
    if_none_match: None = None


class FastPathRouter:
    """A router that dispatches simple requests to their handlers."""

    def __init__(
        self,
        app: web.Application,
        depot: DepotServer,
        responses: ResponseCache,
        handlers: Mapping[Route, SimpleHandler],
    ) -> None:
        self._app, self._depot, self._responses = app, depot, responses
        # Include every GET route, even those without a fast path, because the first match wins.
        get_routes = [route for route in routes.ROUTES if route.method == "GET"]
        # Combine the routes into one regex. `/pkgs/{origin}` becomes `/pkgs/([^/]+)()`. The empty
        # group at the end makes `Match.lastindex` reveal which route matched.
        patterns = (re.sub(r"\{\w+\}", "([^/]+)", route.pattern) + "()" for route in get_routes)
        self._paths = re.compile(f"{re.escape(depot.prefix)}(?:{'|'.join(patterns)})")
        # Each route's handler and parameter names, keyed by the index of the empty group that ends
        # its pattern.
        self._handlers_by_group: dict[int, tuple[SimpleHandler, list[str]]] = {}
        end = 0
        for route in get_routes:
            names = re.findall(r"\{(\w+)\}", route.pattern)
            end += len(names) + 1
            if route in handlers:
                self._handlers_by_group[end] = handlers[route], names

    def respond(self, head: bytes) -> Response | Coroutine[Any, Any, Response | None] | None:
        """Return the cached response to a request, or build and cache a new one.

        Return a coroutine if the handler has to wait, and None if the request is not simple.
        """
        return self._responses.find(head) or self._build_response(head)

    def _build_response(
        self, head: bytes
    ) -> Response | Coroutine[Any, Any, Response | None] | None:
        if (resolved := self._parse_request(head)) is None:
            return None
        handler, request = resolved
        # Start the handler by hand. It usually finishes without waiting, so no task is needed.
        coroutine = handler(RequestContext(cast("web.Request", request), self._depot, None))
        try:
            awaited = coroutine.send(None)
        except StopIteration as done:
            return self._cache_and_serialize(head, done.value)
        except Exception:  # noqa: BLE001  aiohttp runs the handler again and reports the error
            return None
        return self._await_response(head, _resume(coroutine, awaited))

    async def _await_response(
        self, head: bytes, coroutine: Coroutine[Any, Any, web.Response | None]
    ) -> Response | None:
        try:
            return self._cache_and_serialize(head, await coroutine)
        except Exception:  # noqa: BLE001  aiohttp runs the handler again and reports the error
            return None

    def _cache_and_serialize(self, head: bytes, response: web.Response | None) -> Response | None:
        """Cache a handler's response, and return it in serialized form."""
        if response is None:
            return None
        # The handler has attached the information that the cache needs to its response.
        cacheable = response[CACHEABLE]
        body = response.body or b""
        assert isinstance(body, bytes), body
        response.headers.setdefault("Content-Length", str(len(body)))
        response.headers.update({"Date": self._responses.date().decode(), "Server": "stead"})
        self._responses.add(
            head,
            serialize_head(response) + body,
            catalog_version=cacheable.catalog_version,
            read_body=cacheable.read_body,
        )
        return self._responses.find(head)

    def _parse_request(self, head: bytes) -> tuple[SimpleHandler, SimpleRequest] | None:
        parsed = REQUEST_HEAD.fullmatch(head) if len(head) <= limits.HTTP_HEADER_LINE_MAX else None
        if parsed is None:
            return None
        raw_path, raw_query, raw_headers = parsed.groups(default=b"")
        path = raw_path.decode()
        route_match = self._paths.fullmatch(path)
        if route_match is None or route_match.lastindex not in self._handlers_by_group:
            return None
        handler, names = self._handlers_by_group[route_match.lastindex]
        query = _parse_query(raw_query)
        if not query.keys() <= ALLOWED_PARAMETERS:
            return None
        header_fields = [line.split(":", 1) for line in raw_headers.decode().splitlines()]
        headers = {name.title(): text.strip() for name, text in header_fields}
        has_duplicates = len(headers) != len(header_fields)
        if has_duplicates or not headers.keys() <= ALLOWED_HEADERS:
            return None
        # The route's parameters are the groups directly before its empty group.
        end = route_match.lastindex - 1
        path_values = route_match.groups()[end - len(names) : end]
        return handler, SimpleRequest(
            self._app, path, dict(zip(names, path_values, strict=True)), query, headers
        )


def _parse_query(raw_query: bytes) -> MultiDictProxy[str]:
    """Split a query string. It needs no unquoting, because REQUEST_HEAD rejects `%` and `+`."""
    parameters: MultiDict[str] = MultiDict()
    for pair in raw_query.decode().split("&"):
        if pair:
            key, _, value = pair.partition("=")
            parameters.add(key, value)
    return MultiDictProxy(parameters)


@types.coroutine
def _resume(
    work: Coroutine[Any, Any, web.Response | None], waits_for: Any
) -> Generator[Any, Any, web.Response | None]:
    """Resume the coroutine `work`, which was started by hand and has yielded `waits_for`."""
    yield waits_for
    response: web.Response | None = yield from work
    return response
