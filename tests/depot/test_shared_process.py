"""What `stead depot serve` survives: races between two servers, kill -9, and a database and an
object store that go away.
"""

from __future__ import annotations

import asyncio
import os
import random
import sqlite3
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from itertools import count
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import aiohttp
import pytest

from depot import routes
from depot.server.storage import locations
from depot.server.storage.locations import StorageLocations
from depot.server.store import open_for_reading
from depot.server.verify import check_store
from tests.support.depot.artifacts import Artifact, artifact, ident
from tests.support.depot.client import Client, session
from tests.support.depot.forks import ServerForks, server_forks
from tests.support.depot.ledger import Ledger
from tests.support.depot.postgres import Database
from tests.support.depot.process import token
from tests.support.depot.running_depot import parts
from tests.support.depot.tcp_relay import Line
from tests.support.marks import mark_long_after_first
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), pytest.mark.asyncio]
_numbers = count()
KILLS = RACES = 50  # of one test
# Twenty seeds give 1,000 kills or races for each scenario.
PARTS = pytest.mark.parametrize("seed", mark_long_after_first(range(20)))
# as if a day had passed since each deletion, so that servers remove the files when they start
AGE = "UPDATE {}deleted_packages SET deleted_us = 0 WHERE collected = 0"


@pytest.fixture
def forks() -> Iterator[ServerForks]:
    with server_forks() as made:
        yield made


@pytest.fixture
def schema(postgres: Database) -> Iterator[str]:
    name = f"servers_{os.getpid()}_{next(_numbers)}"
    yield name
    postgres.remove(name)


@pytest.fixture
def shared(tmp_path: Path, postgres: Database, schema: str, bucket_url: str) -> list[Path]:
    """The data directories of two servers."""
    where = StorageLocations(postgres.place(schema), bucket_url)
    directories = [tmp_path / "one", tmp_path / "other"]
    for directory in directories:
        directory.mkdir(mode=0o700)
        locations.save_locations(directory, where)
    return directories


@asynccontextmanager
async def clients(secret: str, *urls: str) -> AsyncIterator[list[Client]]:
    async with session(secret) as http:
        yield [Client(http, url) for url in urls]


async def stop(work: list[asyncio.Future[None]]) -> None:
    """End clients that had no reason to end."""
    for each in work:
        assert not each.done(), each.exception()
        each.cancel()
    await asyncio.gather(*work, return_exceptions=True)


def log_of(directory: Path) -> str:
    path = directory.with_name(f"{directory.name}.log")
    return path.read_text() if path.exists() else ""


async def intact(directory: Path, ledger: Ledger | None = None) -> int:
    """As `stead depot verify`, and compared with the ledger; returns the number of packages."""
    store = await asyncio.to_thread(open_for_reading, directory)
    try:
        report = await check_store(store)
        assert report.findings == []
        assert ledger is None or await ledger.differences(store) == []
        return report.packages
    finally:
        await store.close()


# --- races


class Race:
    """Two requests about one release at the same time, one to each server."""

    def __init__(self, both: list[Client], made: Artifact) -> None:
        self.both, self.made = both, made
        self.private = f"c{made.ident.name}"  # a channel that no other race uses

    async def ask(self, client: Client, route: routes.Route, **query: str) -> int:
        of = parts(self.made.ident)
        if route is routes.UPLOAD:
            return await client.upload(self.made)
        if route in (routes.CHANNEL_CREATE, routes.CHANNEL_REVERT):
            of = {"origin": "acme"}
        place = {"channel": self.private} if "{channel}" in route.pattern else {}
        body = b'{"reason": "broken"}' if route is routes.RELEASE_NOTICE else None
        return await client.status(route, query=query, data=body, **of, **place)

    async def run(self, *requests: routes.Route, to: int | None = None) -> list[int]:
        """The statuses: the first one's is that of the first server."""
        chosen = self.both if to is None else [self.both[to]] * len(requests)
        return await asyncio.gather(
            *(self.ask(client, route) for client, route in zip(chosen, requests, strict=True))
        )

    async def there(self) -> bool:
        found = {await self.ask(client, routes.PACKAGE) for client in self.both}
        assert found in ({200}, {404}), "the servers have different answers"
        return found == {200}


async def demoted_once(race: Race) -> bool:
    assert await race.run(routes.PROMOTE, routes.PROMOTE) == [200, 200]
    assert sorted(await race.run(routes.DEMOTE, routes.DEMOTE)) == [200, 400]
    return True


async def deleted_once(race: Race) -> bool:
    assert sorted(await race.run(routes.PACKAGE_DELETE, routes.PACKAGE_DELETE)) == [204, 404]
    return False


async def deleted_or_promoted(race: Race) -> bool:
    """`stable` keeps its releases."""
    race.private = "stable"
    outcome = await race.run(routes.PACKAGE_DELETE, routes.PROMOTE)
    assert outcome in ([204, 404], [422, 200])
    return outcome[0] == 422


async def deleted_or_published(race: Race) -> bool:
    """The same file can come back, as soon as the release is deleted."""
    outcome = await race.run(routes.PACKAGE_DELETE, routes.UPLOAD)
    assert outcome in ([204, 409], [204, 201])
    return outcome[1] == 201


async def published_again_once(race: Race) -> bool:
    assert await race.run(routes.PACKAGE_DELETE, to=1) == [204]
    assert sorted(await race.run(routes.UPLOAD, routes.UPLOAD)) == [201, 409]
    return True


async def deleted_or_reverted(race: Race) -> bool:
    """A revert brings back what was demoted, but nothing that is deleted."""
    assert await race.run(routes.PROMOTE, to=0) == [200]
    assert await race.run(routes.DEMOTE, to=1) == [200]
    assert await race.run(routes.PACKAGE_DELETE, routes.CHANNEL_REVERT) == [204, 200]
    return False


async def deleted_or_yanked(race: Race) -> bool:
    assert await race.run(routes.PACKAGE_DELETE, routes.RELEASE_NOTICE) in ([204, 204], [204, 404])
    return False


SECOND: tuple[Callable[[Race], Any], ...] = (
    demoted_once,
    deleted_once,
    deleted_or_promoted,
    deleted_or_published,
    published_again_once,
    deleted_or_reverted,
    deleted_or_yanked,
)


@PARTS
async def test_each_race_between_servers_has_one_winner(
    tmp_path: Path, shared: list[Path], forks: ServerForks, seed: int
) -> None:
    """Of publications with different content, then of another pair of requests. The audit trail
    stays whole.
    """
    secret = await asyncio.to_thread(token, shared[0])
    urls = [(await asyncio.to_thread(forks.start, directory)).url for directory in shared]
    room, left = asyncio.Semaphore(8), 0
    async with clients(secret, *urls) as both:
        await both[0].acme()

        async def race(number: int) -> None:
            nonlocal left
            of = ident(f"app{number}")
            async with room:
                offers = [
                    artifact(tmp_path / "w", of, content=f"{number} {each}".encode())
                    for each in range(2)
                ]
                answers = await asyncio.gather(
                    *(client.upload(made) for client, made in zip(both, offers, strict=True))
                )
                assert sorted(answers) == [201, 409]
                winner = offers[answers.index(201)]
                assert {(await client.download(of))[1] for client in both} == {winner.checksum}
                second = Race(both, winner)
                assert await second.run(routes.CHANNEL_CREATE, to=number % 2) == [201]
                stays = await SECOND[number % len(SECOND)](second)
                assert await second.there() is stays
                left += stays

        await asyncio.gather(*map(race, range(seed, seed + RACES)))
    assert await intact(shared[0]) == left


# --- kill -9


async def survive(
    directories: list[Path], forks: ServerForks, ledger: Ledger, seed: int, age: Callable[[], None]
) -> None:
    """Kill one of the servers again and again, while each has clients; the others go on."""
    secret, chance = await asyncio.to_thread(token, directories[0]), random.Random(seed)
    running = [await asyncio.to_thread(forks.start, directory) for directory in directories]
    async with clients(secret, running[0].url) as (first,):
        await first.acme()
    async with session(secret) as http:

        def working(at: int) -> list[asyncio.Future[None]]:
            return [
                asyncio.ensure_future(ledger.work(Client(http, running[at].url))) for _ in range(2)
            ]

        work = [working(at) for at in range(len(running))]
        for _ in range(KILLS):
            await ledger.more(chance.randint(1, 4))
            # the moment of death is what this test is about
            await asyncio.sleep(chance.uniform(0, 0.05))
            dead = chance.randrange(len(running))
            await asyncio.to_thread(running[dead].kill)
            ends = await asyncio.gather(*work[dead], return_exceptions=True)
            assert all(isinstance(end, aiohttp.ClientError | OSError) for end in ends), ends
            await asyncio.to_thread(age)
            if len(running) > 1:  # the other server goes on
                await ledger.more(1)
            running[dead] = await asyncio.to_thread(forks.start, directories[dead])
            work[dead] = working(dead)
        await stop([one for some in work for one in some])
    assert len(ledger.doubtful) > KILLS / 5, (
        "hardly any request was interrupted: the test proves nothing"
    )
    assert ledger.acknowledged > KILLS, "hardly anything was changed: the test proves nothing"


@PARTS
async def test_kill_9_of_one_server_loses_nothing_that_was_acknowledged(
    tmp_path: Path, forks: ServerForks, seed: int
) -> None:
    """With SQLite and a directory, during publications, promotions, deletions and the removal of
    files.
    """
    data, ledger = tmp_path / "depot", Ledger(tmp_path / "w", seed)

    def age() -> None:
        for blob in (data / "blobs").glob("*/*"):
            os.utime(blob, (0, 0))
        with closing(sqlite3.connect(data / "depot.sqlite")) as catalog, catalog:
            catalog.execute(AGE.format(""))

    await survive([data], forks, ledger, seed, age)
    await intact(data, ledger)
    assert '"files.removed"' in (tmp_path / "depot.log").read_text()


@PARTS
async def test_kill_9_of_either_server_loses_nothing_that_was_acknowledged(
    tmp_path: Path,
    shared: list[Path],
    forks: ServerForks,
    postgres: Database,
    schema: str,
    seed: int,
) -> None:
    """With PostgreSQL and an object store; the other server goes on."""
    ledger = Ledger(tmp_path / "w", seed)
    await survive(
        shared, forks, ledger, seed, lambda: postgres.execute(AGE.format(f"{schema}.")) and None
    )
    await intact(shared[0], ledger)
    assert any('"files.removed"' in log_of(directory) for directory in shared)


# --- a database and an object store that are away


async def test_servers_go_on_after_database_and_object_store_were_away(
    tmp_path: Path, shared: list[Path], forks: ServerForks, postgres: Database, endpoint: str
) -> None:
    """Meanwhile requests wait, or get 503 with a time to try again. A refused one has changed
    nothing, and no server is restarted.
    """
    line, ledger, secret = (
        Line(urlsplit(endpoint).port or 0),
        Ledger(tmp_path / "w", 1),
        await asyncio.to_thread(token, shared[0]),
    )
    await line.connect()
    third = tmp_path / "third"
    third.mkdir(mode=0o700)
    for directory in (*shared, third):
        where = locations.load_locations(shared[0])
        locations.save_locations(
            directory,
            replace(where, blobs=where.blobs.replace(endpoint, f"http://127.0.0.1:{line.port}")),
        )
    running = [await asyncio.to_thread(forks.start, directory) for directory in shared]
    async with clients(secret, *(server.url for server in running)) as both:
        await both[0].acme()
        made = artifact(tmp_path / "w", ident("other"))
        assert await both[0].upload(made) == 201
        work = [asyncio.ensure_future(ledger.work(client)) for client in both * 2]
        await ledger.more(8)
        with postgres.away():
            await ledger.refused()
            late = asyncio.ensure_future(asyncio.to_thread(forks.start, third))
            await until_async("the third server waits", lambda: '"start.waits"' in log_of(third))
        async with clients(secret, (await late).url) as (newest,):
            assert await newest.promote(made) == 200
        await ledger.more(8)
        await line.cut()
        await ledger.refused()
        assert await both[1].status(routes.DEMOTE, channel="stable", **parts(made.ident)) == 200, (
            "it needs no package"
        )
        await line.connect()
        await ledger.more(8)
        async with line.silent():
            await ledger.refused()
            assert await both[0].promote(made) == 200
        await ledger.more(8)
        await stop(work)
    assert not any("request.bug" in log_of(directory) for directory in (*shared, third))
    await intact(third, ledger)
    await line.cut()
