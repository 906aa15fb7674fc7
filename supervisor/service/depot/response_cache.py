"""Cache depot responses so that web pages are not blocked by a slow depot.

A cached response is used if it is at most FRESH_S seconds old. Otherwise, the page waits up to
WAIT_S seconds for a new one. If the depot takes longer, the page gets the stale response, if any.
The request continues in the background and calls `on_change` when it completes. Errors are cached
like any other response.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Final

from msgspec import Struct

from depot.messages import PipelineRelease
from hart.ident import Ident
from steadlib.errors import SteadError
from supervisor.base import clock

FRESH_S: Final = 30.0
WAIT_S: Final = 0.5
CACHE_MAX: Final = 64  # The maximum number of packages in the cache.

FetchPipeline = Callable[[str | None, Ident], Awaitable[list[PipelineRelease]]]
StartTask = Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]]


class CachedResponse(Struct, frozen=True, kw_only=True):
    """A cached depot response.

    `rows` is None if no request has ever succeeded. `error` is the error of the last request, and
    `pending` is true while the depot has not responded yet.
    """

    rows: list[PipelineRelease] | None = None
    error: SteadError | None = None
    fetched_at: float = 0.0
    pending: bool = False


class ResponseCache:
    """A cache of depot responses, keyed by depot URL and package."""

    def __init__(self, fetch: FetchPipeline) -> None:
        self._fetch = fetch
        self._responses: dict[tuple[str | None, Ident], CachedResponse] = {}
        self._pending: dict[tuple[str | None, Ident], asyncio.Task[None]] = {}

    async def get(
        self, url: str | None, package: Ident, start: StartTask, on_change: Callable[[], None]
    ) -> CachedResponse:
        """Return the response for a package, using `start` to refresh it in the background."""
        key = url, package
        cached = self._responses.get(key)
        if cached is not None and clock.now() - cached.fetched_at < FRESH_S:
            return cached
        if (task := self._pending.get(key)) is None:
            task = self._pending[key] = start(self._refresh(key, on_change))
        await asyncio.wait({task}, timeout=WAIT_S)
        cached = self._responses.get(key, CachedResponse())
        if task.done():
            return cached
        return CachedResponse(rows=cached.rows, fetched_at=cached.fetched_at, pending=True)

    async def _refresh(self, key: tuple[str | None, Ident], on_change: Callable[[], None]) -> None:
        previous = self._responses.pop(key, None)
        started_at = clock.now()
        if previous is not None:
            # Move the entry to the end, because entries are evicted from the front.
            self._responses[key] = previous
        try:
            response = CachedResponse(rows=await self._fetch(*key), fetched_at=clock.now())
        except SteadError as error:
            response = CachedResponse(
                rows=previous.rows if previous is not None else None,
                error=error,
                fetched_at=clock.now(),
            )
        finally:
            del self._pending[key]
        self._responses[key] = response
        while len(self._responses) > CACHE_MAX:
            del self._responses[next(iter(self._responses))]
        # A page has already been rendered without this response.
        if clock.now() - started_at > WAIT_S:
            on_change()
