"""Tests for long polling on the latest release in a channel.

A request blocks for up to `wait` seconds while the latest release equals `known`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import aiohttp
import pytest

from depot import routes
from tests.support.depot.artifacts import Artifact, artifact, ident
from tests.support.depot.running_depot import (
    DepotResponse,
    RunningDepot,
    ident_params,
    running_depot,
)
from tests.support.waiting import until_async

pytestmark = pytest.mark.asyncio

LONG_S = 50.0


async def start_poll(
    depot: RunningDepot,
    known: object,
    *,
    channel: str = "stable",
    name: str = "web",
    wait_s: float = LONG_S,
) -> asyncio.Future[DepotResponse]:
    """Start a long poll, and return its future once it is blocked in the depot."""
    query = {"wait": str(wait_s), "known": str(known)}
    before = len(depot.store.channel_watch)
    poll = asyncio.ensure_future(
        depot.request(routes.CHANNEL_LATEST, query=query, origin="acme", channel=channel, name=name)
    )
    await until_async("the request is waiting", lambda: len(depot.store.channel_watch) > before)
    return poll


async def publish_versions(
    depot: RunningDepot, tmp_path: Path, token: str, *versions: str, name: str = "web"
) -> list[Artifact]:
    packages = [artifact(tmp_path / "w", ident(name, version)) for version in versions]
    for package in packages:
        assert (await depot.upload(package, token)).status == 201
    return packages


async def test_every_change_of_the_latest_release_wakes_a_long_poll(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        (package,) = await publish_versions(depot, tmp_path, token, "1.0")
        assert (
            await depot.request(routes.CHANNEL_CREATE, token=token, origin="acme", channel="rc")
        ).status == 201
        package_params = {
            "query": {"target": str(package.target)},
            "channel": "rc",
            **ident_params(package.ident),
        }
        bulk_params = {"query": {"channel": "rc"}, "origin": "acme", "channel": "stable"}
        # Each change is paired with whether an anonymous client finds the release in `rc`
        # afterwards.
        changes: list[tuple[Callable[[], Awaitable[DepotResponse]], bool]] = [
            (lambda: depot.promote(package, "rc", token), True),
            (lambda: depot.request(routes.DEMOTE, token=token, **package_params), False),
            (lambda: depot.request(routes.PROMOTE_ALL, token=token, **bulk_params), True),
            (lambda: depot.request(routes.DEMOTE_ALL, token=token, **bulk_params), False),
            (lambda: depot.promote(package, "rc", token), True),
            (
                lambda: depot.request(
                    routes.VISIBILITY,
                    token=token,
                    visibility="private",
                    **ident_params(package.ident),
                ),
                False,
            ),
            (
                lambda: depot.request(
                    routes.VISIBILITY,
                    token=token,
                    visibility="public",
                    **ident_params(package.ident),
                ),
                True,
            ),
            (
                lambda: depot.request(
                    routes.RELEASE_NOTICE,
                    token=token,
                    json={"reason": "broken"},
                    **ident_params(package.ident),
                ),
                False,
            ),
            (
                lambda: depot.request(
                    routes.RELEASE_NOTICE_REMOVE, token=token, **ident_params(package.ident)
                ),
                True,
            ),
            (
                lambda: depot.request(
                    routes.CHANNEL_DELETE, token=token, origin="acme", channel="rc"
                ),
                False,
            ),
        ]
        assert (await depot.promote(package, "stable", token)).status == 200
        for change, is_available in changes:
            # Every change flips the availability, so the poll starts from the opposite state. An
            # empty `known` means that the client has seen no release.
            poll = await start_poll(depot, "" if is_available else package.ident, channel="rc")
            assert (await change()).status in (200, 204)
            async with asyncio.timeout(LONG_S - 10):
                response = await poll
            assert response.status == (200 if is_available else 404)
            if is_available:
                assert response.json["ident"]["version"] == "1.0"


async def test_upload_wakes_a_long_poll_on_unstable(tmp_path: Path) -> None:
    """Every upload is added to `unstable` automatically."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        poll = await start_poll(depot, "", channel="unstable")
        await publish_versions(depot, tmp_path, token, "1.0")
        assert (await poll).status == 200


async def test_poll_returns_immediately_if_the_client_is_out_of_date(tmp_path: Path) -> None:
    """The change may have come between two requests."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        old, new = await publish_versions(depot, tmp_path, token, "1.0", "2.0")
        await depot.promote(new, "stable", token)
        for known in ("", str(old.ident)):
            query = {"wait": str(LONG_S), "known": known}
            async with asyncio.timeout(LONG_S - 10):
                response = await depot.request(
                    routes.CHANNEL_LATEST, query=query, origin="acme", channel="stable", name="web"
                )
            assert response.json["ident"]["version"] == "2.0"
            assert response.headers["Cache-Control"] == routes.NO_CACHE


@pytest.mark.slow
async def test_poll_ignores_unrelated_changes_and_returns_the_current_state_on_timeout(
    tmp_path: Path,
) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        old, new = await publish_versions(depot, tmp_path, token, "1.0", "2.0")
        (other,) = await publish_versions(depot, tmp_path, token, "1.0", name="db")
        await depot.promote(new, "stable", token)
        poll = await start_poll(depot, new.ident)
        short_poll = await start_poll(depot, new.ident, wait_s=0.5)
        await depot.promote(old, "stable", token)
        await depot.promote(other, "stable", token)
        assert (await short_poll).json["ident"]["version"] == "2.0"
        assert not poll.done()
        poll.cancel()


async def test_invalid_wait_parameter_is_rejected(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        for invalid in ("soon", "-1", "1e9", "nan", "9" * 40):
            response = await depot.request(
                routes.CHANNEL_LATEST,
                query={"wait": invalid},
                origin="acme",
                channel="stable",
                name="web",
            )
            assert response.status == 400


async def test_poll_returns_immediately_when_too_many_are_waiting(tmp_path: Path) -> None:
    """A client that disconnects frees its slot."""
    async with running_depot(tmp_path) as depot:
        await depot.create_acme_origin()
        depot.store.channel_watch.max_waiting = 2
        first, second = await start_poll(depot, ""), await start_poll(depot, "")
        query = {"wait": str(LONG_S), "known": ""}
        async with asyncio.timeout(LONG_S - 10):
            response = await depot.request(
                routes.CHANNEL_LATEST, query=query, origin="acme", channel="stable", name="web"
            )
        # 404 is the current state, because the channel is empty.
        assert response.status == 404
        first.cancel()
        # The deadline is shorter than LONG_S, after which the request would finish anyway.
        await until_async(
            "the cancelled request is removed",
            lambda: len(depot.store.channel_watch) == 1,
            within_s=20,
        )
        third = await start_poll(depot, "")
        assert not second.done()
        second.cancel()
        third.cancel()


async def test_shutdown_completes_all_pending_polls(tmp_path: Path) -> None:
    """The server responds with the current state instead of waiting for the polls to time out."""
    async with asyncio.timeout(20), aiohttp.ClientSession() as session:
        async with running_depot(tmp_path) as depot:
            await depot.create_acme_origin()
            path = routes.CHANNEL_LATEST.path(origin="acme", channel="stable", name="web")
            url = f"{depot.url}{depot.prefix}{path}?wait={LONG_S}"
            polls = [asyncio.ensure_future(session.get(url)) for _ in range(20)]
            await until_async(
                "all requests are waiting", lambda: len(depot.store.channel_watch) == len(polls)
            )
        # 404 is the current state, because the channel is empty.
        assert {(await poll).status for poll in polls} == {404}
