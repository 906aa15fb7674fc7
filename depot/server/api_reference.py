"""Generate the manual's reference for the depot's HTTP API. Run this module with `make fix`."""

from collections import defaultdict
from pathlib import Path
from typing import Final

from depot import routes
from depot.routes import Route
from depot.server.app import summarize_routes

PAGE: Final = Path(__file__).parents[2] / "docs/reference/depot-api.md"
INTRODUCTION: Final = """# Depot HTTP API

<!-- `make fix` generates this page from the depot's routes and their handlers. -->

All paths are relative to `/v1`, and the names after `?` are their query parameters. A running depot
serves the same list as an OpenAPI document at `/v1/openapi.json`. Send a token in the header
`Authorization: Bearer TOKEN`; see
[Depot server](depot-server.md) for tokens and their scopes, and [Depot](depot.md) for errors.
"""
TABLE_HEADER: Final = "| Request | Description |\n|---|---|"


def choose_heading(route: Route) -> str:
    """Return the start of a route's path, such as `/depot/channels`."""
    segments = route.pattern.split("/")[1:]
    segment_count = 2 if segments[0] == "depot" else 1
    return "/" + "/".join(segments[:segment_count])


def render_page() -> str:
    summaries = summarize_routes()
    # Routes that have the same summary share a row.
    requests: dict[str, dict[str, list[str]]] = defaultdict(lambda: defaultdict(list))
    for route in sorted(routes.ROUTES, key=lambda route: (route.pattern, route.method)):
        query = f"?{'&'.join(route.query)}" if route.query else ""
        request = f"`{route.method} {route.pattern}{query}`"
        requests[choose_heading(route)][summaries[route]].append(request)
    sections = []
    for heading, requests_by_summary in requests.items():
        rows = [
            f"| {', '.join(row_requests)} | {summary} |"
            for summary, row_requests in requests_by_summary.items()
        ]
        sections.append("\n".join([f"## {heading}", "", TABLE_HEADER, *rows, ""]))
    return "\n".join([INTRODUCTION, *sections])


if __name__ == "__main__":
    PAGE.write_text(render_page(), "utf-8")
