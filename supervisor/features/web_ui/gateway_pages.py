"""Serve the web interface through the gateway."""

from __future__ import annotations

from typing import Final

from aiohttp import web

from supervisor.api.host import Host

# The first path segments that belong to the web interface.
PAGE_SEGMENTS: Final = frozenset(
    {
        "groups",
        "projects",
        "pipelines",
        "restore",
        "hosts",
        "incidents",
        "events",
        "sign-in",
        "sign-out",
        "actions",
        "static",
    }
)


def is_page(request: web.BaseRequest) -> bool:
    """Return whether a request is for a web page.

    The path `/` also belongs to the API, so there the request headers decide.
    """
    first_segment = request.path.split("/")[1]
    if first_segment:
        return first_segment in PAGE_SEGMENTS
    return "text/html" in request.headers.get("Accept", "") or "HX-Request" in request.headers


async def serve_page(host: Host, request: web.BaseRequest) -> web.StreamResponse:
    # Imported lazily because most supervisors never serve a page.
    from supervisor.features.web_ui import pages

    return await pages.handle_request(host, request)
