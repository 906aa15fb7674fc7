"""Tests for the cache that keeps web UI pages responsive while the depot is slow or down."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from hart.ident import Ident
from steadlib.errors import UnavailableError
from supervisor.base import clock
from supervisor.service.depot import response_cache
from supervisor.service.depot.response_cache import FRESH_S, CachedResponse, ResponseCache

WEB = Ident("t", "web")


class SlowDepot:
    """A fake depot (package server) that blocks until the test queues a response."""

    def __init__(self) -> None:
        self.request_count, self.responses = (
            0,
            asyncio.Queue[list[dict[str, Any]] | UnavailableError](),
        )

    async def fetch(self, url: str | None, package: Ident) -> list[dict[str, Any]]:
        assert (url, package) == (None, WEB)
        self.request_count += 1
        response = await self.responses.get()
        if isinstance(response, UnavailableError):
            raise response
        return response


@pytest.mark.asyncio
async def test_last_response_is_served_while_depot_is_unavailable(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Concurrent reads share one request, and a late response triggers a change notification."""
    now, changed, depot = 100.0, asyncio.Event(), SlowDepot()
    monkeypatch.setattr(clock, "now", lambda: now)
    monkeypatch.setattr(response_cache, "WAIT_S", 0.01)
    cache = ResponseCache(depot.fetch)
    async with asyncio.TaskGroup() as tasks:

        async def read_cache() -> CachedResponse:
            return await cache.get(None, WEB, tasks.create_task, changed.set)

        # The depot has not responded yet, and nothing is cached.
        assert [await read_cache(), await read_cache()] == [CachedResponse(pending=True)] * 2
        # The response arrives. Both reads have shared one request.
        now += 1
        depot.responses.put_nowait([{"package": "first"}])
        await changed.wait()
        first = await read_cache()
        assert (first.rows, first.pending, depot.request_count) == (
            [{"package": "first"}],
            False,
            1,
        )

        # The entry is now stale, so its rows are served while a refresh is pending.
        now += FRESH_S
        assert (await read_cache()).pending
        assert (await read_cache()).rows == first.rows
        # The refresh fails. The old rows are served together with the error.
        depot.responses.put_nowait(UnavailableError("depot", "is away"))
        failed = await read_cache()
        assert (failed.rows, str(failed.error), depot.request_count) == (
            first.rows,
            "depot is away",
            2,
        )
        assert await read_cache() == failed
