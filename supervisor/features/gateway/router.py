"""Dispatch gateway requests to the API (paths.py), web pages or operator commands.

- A client that is denied access receives no other information (see access.py).
- Only GET and HEAD are allowed, except for operator commands and forms.
- Every rejection is an `application/problem+json` response.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from aiohttp import web

from steadlib.errors import NotFoundError, SteadError
from supervisor.feature_list import import_from_features
from supervisor.features.gateway.access import AccessControl
from supervisor.features.gateway.control import handle_control_request, is_administrator
from supervisor.features.gateway.counts import GatewayCounts
from supervisor.features.gateway.paths import ApiRequest, list_routes
from supervisor.features.gateway.responses import build_problem_response

if TYPE_CHECKING:
    from supervisor.api.host import Host


class Router:
    """The request router for a host's gateway."""

    def __init__(self, host: Host, access: AccessControl, counts: GatewayCounts) -> None:
        self.host = host
        self._access = access
        self._counts = counts
        self._sites = import_from_features("gateway_pages")

    async def handle(self, request: web.BaseRequest) -> web.StreamResponse:
        """Handle a request, converting any error into a response."""
        route = "refused"  # The metrics label, which stays "refused" until a route accepts.
        response: web.StreamResponse
        try:
            if request.path == "/v1/control":
                response = await handle_control_request(self.host, request)
                route = "control"
                self._counts.requests[route, response.status] += 1
                return response
            for site in self._sites:
                if site.is_page(request):
                    page: web.StreamResponse = await site.serve_page(self.host, request)
                    self._counts.requests["page", page.status] += 1
                    return page
            self._access.check(request.method, request.headers)
            route, handler, path_args = find_route(request.path)
            response = handler(
                ApiRequest(
                    host=self.host,
                    counts=self._counts,
                    privileged=is_administrator(self.host, request),
                ),
                *path_args,
            )
        except SteadError as error:
            response = build_problem_response(error)
        except Exception as error:  # noqa: BLE001  A bug must fail only this request.
            self.host.journal.write(
                "gateway", route, f"bug: {type(error).__name__}: {error}", level="error"
            )
            response = build_problem_response(
                SteadError(
                    "supervisor",
                    "internal error; see the supervisor's journal for details",
                    status=500,
                )
            )
        self._counts.requests[route, response.status] += 1
        return response


def find_route(path: str) -> tuple[str, Callable[..., web.Response], list[str]]:
    """Return the metrics label, handler and placeholder values for a path."""
    for route in list_routes():
        if (path_args := route.match(path.rstrip("/") or "/")) is not None:
            return route.name, route.handler, path_args
    return "unknown", raise_not_found, []


def raise_not_found(_: ApiRequest) -> web.Response:
    raise NotFoundError("this path", "does not exist", next="see / for the available paths")
