"""The pipeline page, which tracks a package's releases from build to hosts.

The page never waits for an unreachable depot (see supervisor/service/depot/response_cache.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any

from hart.ident import Ident
from steadlib.errors import FormatError, NotFoundError
from supervisor.features.pipeline.core import pipeline
from supervisor.features.pipeline.messages import ListRunningReleases
from supervisor.service.error_isolation import LoopErrorBoundary

if TYPE_CHECKING:
    from supervisor.api.host import Host
    from supervisor.features.web_base.context import PageContext


async def show(context: PageContext, origin: str, name: str) -> tuple[str, dict[str, object]]:
    try:
        package = Ident(origin, name)
    except FormatError as error:
        raise NotFoundError(error.thing, error.cause) from None
    host = context.host
    running_releases = (await context.send(ListRunningReleases(str(package)))).rows

    # The cache queries the depot in a background task, which outlives this request.
    async def run_guarded(work: Coroutine[Any, Any, None]) -> None:
        with LoopErrorBoundary(host, "a page").guard(str(package)):
            await work

    def start(work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        return host.tasks.create_task(run_guarded(work), name="depot query for a page")

    depot_response = await host.depots.response_cache.get(
        find_depot_url(host, package), package, start, host.changed.notify_all
    )
    rows = pipeline.merge_releases(depot_response.rows or [], running_releases)
    return "pipeline.html", {"package": str(package), "rows": rows, "answer": depot_response}


def find_depot_url(host: Host, package: Ident) -> str | None:
    """Return the depot URL that local services use for a package.

    None stands for the supervisor's default depot.
    """
    for service in host.services.values():
        if service.spec.ident.family == package and service.spec.url:
            return service.spec.url
    return None
