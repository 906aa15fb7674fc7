"""The routes of Habitat's HTTP gateway."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from supervisor.features.gateway.paths import ApiRequest, Route
from supervisor.features.habitat import gateway


def serve_habitat_service(
    request: ApiRequest, name: str, group: str, org: str = ""
) -> web.Response:
    return request.json_response(
        gateway.describe_service(
            request.host,
            gateway.find_service(request.host, name, group, org),
            request.to_wall_time,
            request.disclosure,
        )
    )


def serve_habitat_config(request: ApiRequest, name: str, group: str, org: str = "") -> web.Response:
    return request.json_response(
        gateway.describe_config(
            gateway.find_service(request.host, name, group, org), request.disclosure
        )
    )


def serve_habitat_health(request: ApiRequest, name: str, group: str, org: str = "") -> web.Response:
    return request.health_response(
        gateway.describe_health(gateway.find_service(request.host, name, group, org))
    )


ROUTES: Final = (
    Route(
        "/services",
        "habitat services",
        "all services on this host, in Habitat's format",
        lambda request: request.json_response(
            gateway.describe_services(request.host, request.to_wall_time, request.disclosure)
        ),
    ),
    Route("/services/NAME/GROUP", "habitat service", "a single service", serve_habitat_service),
    Route(
        "/services/NAME/GROUP/config",
        "habitat config",
        "a service's configuration",
        serve_habitat_config,
    ),
    Route(
        "/services/NAME/GROUP/health",
        "habitat health",
        "200 ok or warning, 503 critical, 500 unknown",
        serve_habitat_health,
    ),
    Route("/services/NAME/GROUP/ORG", "habitat service", "", serve_habitat_service),
    Route("/services/NAME/GROUP/ORG/config", "habitat config", "", serve_habitat_config),
    Route("/services/NAME/GROUP/ORG/health", "habitat health", "", serve_habitat_health),
    Route(
        "/census",
        "habitat census",
        "service groups, in Habitat's format",
        lambda request: request.json_response(gateway.describe_census(request.host)),
    ),
    Route(
        "/butterfly",
        "habitat butterfly",
        "ring members, in Habitat's format",
        lambda request: request.json_response(gateway.describe_gossip(request.host)),
    ),
)
