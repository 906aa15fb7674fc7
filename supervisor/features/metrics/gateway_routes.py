"""The gateway's route for Prometheus."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from supervisor.features.gateway.paths import ApiRequest, Route
from supervisor.features.gateway.responses import respond


def serve_metrics(request: ApiRequest) -> web.Response:
    # Load the Prometheus library only on first use.
    from supervisor.features.metrics.prometheus import CONTENT_TYPE, scrape

    return respond(200, scrape(request.host, request.counts), {"Content-Type": CONTENT_TYPE})


ROUTES: Final = (Route("/metrics", "metrics", "metrics in Prometheus text format", serve_metrics),)
