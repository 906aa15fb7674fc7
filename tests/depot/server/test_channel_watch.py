"""Requests that wait for a change of a channel, over real sockets."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import aiohttp
import pytest

from depot import routes
from tests.support.depot.artifacts import Artifact, artifact, ident
from tests.support.depot.running_depot import Answer, RunningDepot, parts, running_depot
from tests.support.waiting import until_async

pytestmark = pytest.mark.asyncio

LONG_S = 50.0


async def waits(
    depot: RunningDepot,
    known: object,
    *,
    channel: str = "stable",
    name: str = "web",
    wait_s: float = LONG_S,
) -> asyncio.Future[Answer]:
    """A request for the newest release that waits in the depot by now."""
    query = {"wait": str(wait_s), "known": str(known)}
    before = len(depot.store.channel_watch)
    asked = asyncio.ensure_future(
        depot.ask(routes.CHANNEL_LATEST, query=query, origin="acme", channel=channel, name=name)
    )
    await until_async("the request is waiting", lambda: len(depot.store.channel_watch) > before)
    return asked


async def published(
    depot: RunningDepot, tmp_path: Path, token: str, *versions: str, name: str = "web"
) -> list[Artifact]:
    made = [artifact(tmp_path / "w", ident(name, version)) for version in versions]
    for each in made:
        assert (await depot.upload(each, token)).status == 201
    return made


async def test_every_change_of_the_newest_release_answers_a_waiting_request(tmp_path: Path) -> None:
    """Promote, demote, both for a whole channel, notice, visibility, and the channel's deletion."""
    async with running_depot(tmp_path) as depot:
        token = await depot.acme()
        (one,) = await published(depot, tmp_path, token, "1.0")
        assert (
            await depot.ask(routes.CHANNEL_CREATE, token=token, origin="acme", channel="rc")
        ).status == 201
        one_in_rc = {"query": {"target": str(one.target)}, "channel": "rc", **parts(one.ident)}
        everything = {"query": {"channel": "rc"}, "origin": "acme", "channel": "stable"}
        changes: list[tuple[Callable[[], Awaitable[Answer]], bool]] = [
            (lambda: depot.promote(one, "rc", token), True),
            (lambda: depot.ask(routes.DEMOTE, token=token, **one_in_rc), False),
            (lambda: depot.ask(routes.PROMOTE_ALL, token=token, **everything), True),
            (lambda: depot.ask(routes.DEMOTE_ALL, token=token, **everything), False),
            (lambda: depot.promote(one, "rc", token), True),
            (
                lambda: depot.ask(
                    routes.VISIBILITY, token=token, visibility="private", **parts(one.ident)
                ),
                False,
            ),
            (
                lambda: depot.ask(
                    routes.VISIBILITY, token=token, visibility="public", **parts(one.ident)
                ),
                True,
            ),
            (
                lambda: depot.ask(
                    routes.RELEASE_NOTICE,
                    token=token,
                    json={"reason": "broken"},
                    **parts(one.ident),
                ),
                False,
            ),
            (
                lambda: depot.ask(routes.RELEASE_NOTICE_REMOVE, token=token, **parts(one.ident)),
                True,
            ),
            (
                lambda: depot.ask(routes.CHANNEL_DELETE, token=token, origin="acme", channel="rc"),
                False,
            ),
        ]
        assert (await depot.promote(one, "stable", token)).status == 200
        for change, there in changes:
            asked = await waits(depot, "" if there else one.ident, channel="rc")
            assert (await change()).status in (200, 204)
            async with asyncio.timeout(60):
                answer = await asked
            assert answer.status == (200 if there else 404)
            if there:
                assert answer.json["ident"]["version"] == "1.0"


async def test_an_upload_answers_who_waits_for_unstable(tmp_path: Path) -> None:
    """It is promoted there by itself."""
    async with running_depot(tmp_path) as depot:
        token = await depot.acme()
        asked = await waits(depot, "", channel="unstable")
        await published(depot, tmp_path, token, "1.0")
        assert (await asked).status == 200


async def test_a_release_that_the_client_does_not_know_is_answered_at_once(tmp_path: Path) -> None:
    """The change may have come between two requests."""
    async with running_depot(tmp_path) as depot:
        token = await depot.acme()
        old, new = await published(depot, tmp_path, token, "1.0", "2.0")
        await depot.promote(new, "stable", token)
        for known in ("", str(old.ident)):
            query = {"wait": str(LONG_S), "known": known}
            async with asyncio.timeout(60):
                answer = await depot.ask(
                    routes.CHANNEL_LATEST, query=query, origin="acme", channel="stable", name="web"
                )
            assert answer.json["ident"]["version"] == "2.0"
            assert answer.headers["Cache-Control"] == routes.NO_CACHE


@pytest.mark.slow
async def test_other_changes_do_not_answer_and_time_does(tmp_path: Path) -> None:
    """After the time the answer is the present state."""
    async with running_depot(tmp_path) as depot:
        token = await depot.acme()
        old, new = await published(depot, tmp_path, token, "1.0", "2.0")
        (other,) = await published(depot, tmp_path, token, "1.0", name="db")
        await depot.promote(new, "stable", token)
        asked = await waits(depot, new.ident)
        brief = await waits(depot, new.ident, wait_s=0.5)
        await depot.promote(old, "stable", token)
        await depot.promote(other, "stable", token)
        assert (await brief).json["ident"]["version"] == "2.0"
        assert not asked.done()
        asked.cancel()


async def test_a_wait_that_is_no_number_is_refused(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        for wrong in ("soon", "-1", "1e9", "nan", "9" * 40):
            answer = await depot.ask(
                routes.CHANNEL_LATEST,
                query={"wait": wrong},
                origin="acme",
                channel="stable",
                name="web",
            )
            assert answer.status == 400


async def test_beyond_the_limit_a_request_is_answered_at_once(tmp_path: Path) -> None:
    """A client that has gone leaves its place to the next one."""
    async with running_depot(tmp_path) as depot:
        await depot.acme()
        depot.store.channel_watch.max_waiting = 2
        first, second = await waits(depot, ""), await waits(depot, "")
        query = {"wait": str(LONG_S), "known": ""}
        async with asyncio.timeout(60):
            answer = await depot.ask(
                routes.CHANNEL_LATEST, query=query, origin="acme", channel="stable", name="web"
            )
        assert answer.status == 404
        first.cancel()
        # The deadline is shorter than LONG_S, after which the request would finish anyway.
        await until_async(
            "the cancelled request is removed",
            lambda: len(depot.store.channel_watch) == 1,
            within_s=20,
        )
        third = await waits(depot, "")
        assert not second.done()
        second.cancel()
        third.cancel()


async def test_a_server_that_stops_answers_all_that_wait(tmp_path: Path) -> None:
    """It does not wait for them, and they get the present state."""
    async with asyncio.timeout(20), aiohttp.ClientSession() as patient:
        async with running_depot(tmp_path) as depot:
            await depot.acme()
            path = routes.CHANNEL_LATEST.path(origin="acme", channel="stable", name="web")
            url = f"{depot.url}{depot.prefix}{path}?wait={LONG_S}"
            asked = [asyncio.ensure_future(patient.get(url)) for _ in range(20)]
            await until_async(
                "all requests are waiting", lambda: len(depot.store.channel_watch) == len(asked)
            )
        assert {(await each).status for each in asked} == {404}
