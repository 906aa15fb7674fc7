"""The route table for the gateway's read-only API, which is served from memory.

`/` lists the routes, except that a browser gets the web interface there. An uppercase path segment
is a placeholder that matches any text. A route's name is used as a metrics label, so it must never
contain client input.

Access control is in access.py and operator commands are in control.py. The response bodies are
built in views.py and ring/status.py. A feature adds routes in its gateway_routes.py.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from typing import TYPE_CHECKING, Any, Final

from aiohttp import web
from msgspec import Struct

from steadlib.messages import to_plain
from supervisor.base import clock
from supervisor.feature_list import import_from_features
from supervisor.features.gateway import views
from supervisor.features.gateway.counts import GatewayCounts
from supervisor.features.gateway.responses import build_json_response
from supervisor.model.template_rendering.disclosure import Disclosure
from supervisor.ring import status

if TYPE_CHECKING:
    from supervisor.api.host import Host


@dataclass(frozen=True, slots=True, kw_only=True)
class ApiRequest:
    """The context of an authorized request. `privileged` is true for administrators."""

    host: Host
    counts: GatewayCounts
    privileged: bool

    @property
    def disclosure(self) -> Disclosure:
        return Disclosure.UNMARKED if self.privileged else Disclosure.PUBLIC

    def to_wall_time(self, monotonic_time: float) -> float:
        """Convert a monotonic timestamp to wall-clock time."""
        return monotonic_time + clock.wall() - clock.now()

    def json_response(self, data: Any, code: int = 200) -> web.Response:
        """Return a JSON response, with redacted values restored for administrators."""
        return build_json_response(
            self.host.journal.redactor.restore(data) if self.privileged else data, status=code
        )

    def health_response(self, health: views.HealthResponse) -> web.Response:
        """Return the response of a health endpoint."""
        return self.json_response(health.body, health.status)


class Route(Struct, frozen=True):
    """A route of the read-only API.

    `description` is listed at `/`, and is empty for a variant of another route. `handler` receives
    an `ApiRequest` followed by the placeholder values.
    """

    path: str
    name: str
    description: str
    handler: Callable[..., web.Response]

    def match(self, path: str) -> list[str] | None:
        """Return the placeholder values in a path, or None if the path does not match."""
        pattern = self.path.split("/")[1:]
        segments = path.split("/")[1:]
        if len(pattern) != len(segments):
            return None
        placeholder_values: list[str] = []
        for expected, actual in zip(pattern, segments, strict=True):
            if expected.isupper():
                placeholder_values.append(actual)
            elif expected != actual:
                return None
        return placeholder_values


ROUTES: Final = (
    Route(
        "/",
        "index",
        "",
        lambda request: request.json_response({"stead": "supervisor", "paths": describe_paths()}),
    ),
    Route(
        "/v1/ring",
        "ring",
        "this member, its peers, key IDs and record names",
        lambda request: request.json_response(
            to_plain(status.build_full_status(request.host.ring, clock.now(), request.to_wall_time))
        ),
    ),
    Route(
        "/v1/census",
        "census",
        "service groups, their members and their exports",
        lambda request: request.json_response(views.describe_census(request.host)),
    ),
    Route(
        "/v1/services",
        "services",
        "all services on this host",
        lambda request: request.json_response(
            views.describe_services(request.host, request.to_wall_time)
        ),
    ),
    Route(
        "/v1/services/NAME",
        "service",
        "a single service",
        lambda request, name: request.json_response(
            views.describe_service(request.host, name, request.to_wall_time)
        ),
    ),
    Route(
        "/v1/services/NAME/health",
        "health",
        "200 ok or warning, 503 critical or not ready, 500 unknown, 404 not loaded",
        lambda request, name: request.health_response(views.describe_health(request.host, name)),
    ),
)


@cache
def list_routes() -> tuple[Route, ...]:
    """Return the core's routes, followed by those of the features."""
    modules = import_from_features("gateway_routes")
    return (*ROUTES, *(route for module in modules for route in module.ROUTES))


def describe_paths() -> dict[str, str]:
    return {route.path: route.description for route in list_routes() if route.description}
