"""DESCRIBE ME."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from depot import routes
from tests.support.depot.artifacts import Artifact
from tests.support.depot.running_depot import RunningDepot, running_depot


@asynccontextmanager
async def two(tmp_path: Path) -> AsyncIterator[tuple[RunningDepot, str, RunningDepot]]:
    """The upstream with its owner's token, and the depot that follows it."""
    async with running_depot(tmp_path / "first") as first:
        token = await first.acme()
        async with running_depot(tmp_path / "second", upstream=first.url) as second:
            yield first, token, second


async def publish(
    depot: RunningDepot, token: str, made: Artifact, *, stable: bool = True
) -> Artifact:
    assert (await depot.upload(made, token)).status == 201
    if stable:
        assert (await depot.promote(made, "stable", token)).status == 200
    return made


async def newest(depot: RunningDepot, channel: str = "stable", **query: str) -> str | None:
    answer = await depot.ask(
        routes.CHANNEL_LATEST, origin="acme", channel=channel, name="web", query=query
    )
    return answer.json["ident"]["version"] if answer.status == 200 else None
