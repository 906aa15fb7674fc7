"""Helpers for testing a mirror: a depot that fetches packages from an upstream on demand."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from depot import routes
from tests.support.depot.artifacts import Artifact
from tests.support.depot.running_depot import RunningDepot, running_depot


@asynccontextmanager
async def upstream_and_mirror(
    tmp_path: Path,
) -> AsyncIterator[tuple[RunningDepot, str, RunningDepot]]:
    """Start two depots, and yield the upstream, its owner's token and the mirror."""
    async with running_depot(tmp_path / "first") as upstream:
        token = await upstream.create_acme_origin()
        async with running_depot(tmp_path / "second", upstream=upstream.url) as mirror:
            yield upstream, token, mirror


async def publish(
    depot: RunningDepot, token: str, package: Artifact, *, stable: bool = True
) -> Artifact:
    assert (await depot.upload(package, token)).status == 201
    if stable:
        assert (await depot.promote(package, "stable", token)).status == 200
    return package


async def get_latest_version(
    depot: RunningDepot, channel: str = "stable", **query: str
) -> str | None:
    """Return the latest version of acme/web in a channel, or None."""
    response = await depot.request(
        routes.CHANNEL_LATEST, origin="acme", channel=channel, name="web", query=query
    )
    return response.json["ident"]["version"] if response.status == 200 else None
