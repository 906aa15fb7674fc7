"""Tests for a mirror (a caching depot) whose upstream depot is slow or unresponsive."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest
from aiohttp import test_utils, web

from depot import routes
from depot.server.mirror import upstream
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.mirrors import get_latest_version, publish, upstream_and_mirror
from tests.support.depot.running_depot import ident_params, running_depot
from tests.support.depot.tcp_relay import TcpRelay


@pytest.mark.asyncio
@pytest.mark.parametrize(
    "query",
    # A long poll blocks for up to `wait` seconds while the latest release equals `known`.
    [{}, {"wait": "50"}, {"wait": "0.01", "known": str(ident())}],
    ids=["lookup", "poll of a new host", "poll of a current host"],
)
async def test_mirror_serves_cached_data_and_refreshes_in_the_background(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, query: dict[str, str]
) -> None:
    """Only the first request waits for the deadline. A request for an uncached release blocks."""
    monkeypatch.setattr(upstream, "RECHECK_INTERVAL_S", 0.0)
    monkeypatch.setattr(upstream, "REFRESH_WAIT_S", 0.05)
    async with running_depot(tmp_path / "first") as source:
        token = await source.create_acme_origin()
        old = await publish(source, token, artifact(tmp_path / "w"))
        relay = TcpRelay(int(source.url.rpartition(":")[2]))
        await relay.connect()
        async with (
            running_depot(tmp_path / "second", upstream=f"http://127.0.0.1:{relay.port}") as mirror,
            asyncio.timeout(15),
            asyncio.TaskGroup() as group,
        ):
            assert await get_latest_version(mirror) == "1.0"
            new = await publish(source, token, artifact(tmp_path / "w", ident(version="2.0")))
            other = await publish(source, token, artifact(tmp_path / "w", ident("other")))
            async with relay.stalled():
                download = group.create_task(
                    mirror.request(routes.DOWNLOAD, **ident_params(other.ident))
                )
                assert await get_latest_version(mirror, **query) == "1.0"
                # If the next requests waited for the stalled upstream, the test would time out.
                monkeypatch.setattr(upstream, "REFRESH_WAIT_S", 1000.0)
                assert (await mirror.request(routes.KEY_LATEST, origin="acme")).status == 200
                assert (
                    await mirror.request(routes.DOWNLOAD, **ident_params(old.ident))
                ).data == old.data
            # The upstream responds again, so the download and the background refresh finish.
            assert (await download).data == other.data
            while not await mirror.store.read(  # noqa: ASYNC110  A request would start a refresh.
                lambda reader: reader.get_package(new.ident, new.target, channel="stable")
            ):
                await asyncio.sleep(0.01)
        await relay.cut()


@pytest.mark.asyncio
async def test_a_mirror_does_not_make_hosts_wait_while_it_is_throttled(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def throttle(_request: web.BaseRequest) -> web.Response:
        return web.Response(status=429, headers={"Retry-After": "60"})

    monkeypatch.setattr(upstream, "REFRESH_WAIT_S", 0.05)
    async with upstream_and_mirror(tmp_path) as (source, token, mirror):
        await publish(source, token, artifact(tmp_path / "w"))
        assert await get_latest_version(mirror) == "1.0"
    # Restart the mirror with the same data and an upstream that throttles every request.
    async with (
        asyncio.timeout(15),
        test_utils.RawTestServer(throttle) as server,
        running_depot(tmp_path / "second", upstream=f"http://127.0.0.1:{server.port}") as mirror,
    ):
        assert await get_latest_version(mirror) == "1.0"
