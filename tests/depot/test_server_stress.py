"""Stress tests for depot servers: races on shared storage, SIGKILL and storage outages.

A `Ledger` generates random changes and records those that the depot acknowledged.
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
from tests.support.depot.process import create_depot_token
from tests.support.depot.running_depot import ident_params
from tests.support.depot.tcp_relay import TcpRelay
from tests.support.seeds import scale_seeds
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900), pytest.mark.asyncio]
_numbers = count()
KILLS = RACES = 50  # Per test run.
# STEAD_TEST_SEED_MULTIPLIER=20 gives 1,000 kills or races for each scenario.
EACH_SEED = pytest.mark.parametrize("seed", scale_seeds(range(1)))
# Backdate deletions so that servers remove the deleted packages' files at startup.
BACKDATE_SQL = "UPDATE {}deleted_packages SET deleted_us = 0 WHERE collected = 0"


@pytest.fixture
def forks() -> Iterator[ServerForks]:
    with server_forks() as launcher:
        yield launcher


@pytest.fixture
def schema(postgres: Database) -> Iterator[str]:
    name = f"servers_{os.getpid()}_{next(_numbers)}"
    yield name
    postgres.remove(name)


@pytest.fixture
def data_dirs(tmp_path: Path, postgres: Database, schema: str, bucket_url: str) -> list[Path]:
    """Return two data directories that share a PostgreSQL catalog and an object store."""
    storage = StorageLocations(postgres.create_schema(schema), bucket_url)
    directories = [tmp_path / "one", tmp_path / "other"]
    for directory in directories:
        directory.mkdir(mode=0o700)
        locations.save_locations(directory, storage)
    return directories


@asynccontextmanager
async def open_clients(secret: str, *urls: str) -> AsyncIterator[list[Client]]:
    async with session(secret) as http:
        yield [Client(http, url) for url in urls]


async def cancel_workers(workers: list[asyncio.Future[None]]) -> None:
    """Assert that the client tasks are still running, then cancel them."""
    for task in workers:
        assert not task.done(), task.exception()
        task.cancel()
    await asyncio.gather(*workers, return_exceptions=True)


def read_log(directory: Path) -> str:
    path = directory.with_name(f"{directory.name}.log")
    return path.read_text() if path.exists() else ""


async def verify_depot(directory: Path, ledger: Ledger | None = None) -> int:
    """Verify the depot, compare it with the ledger, and return the number of packages."""
    store = await asyncio.to_thread(open_for_reading, directory)
    try:
        report = await check_store(store)
        assert report.findings == []
        assert ledger is None or await ledger.find_mismatches(store) == []
        return report.packages
    finally:
        await store.close()


# --- races


class Race:
    """A helper that sends concurrent requests for one release to two servers.

    Each `race_*` function below runs one race and returns whether the release should still exist.
    """

    def __init__(self, clients: list[Client], package: Artifact) -> None:
        self.clients, self.package = clients, package
        self.channel = f"c{package.ident.name}"  # a channel that no other race uses

    async def send(self, client: Client, route: routes.Route, **query: str) -> int:
        path_params = ident_params(self.package.ident)
        if route is routes.UPLOAD:
            return await client.upload(self.package)
        if route in (routes.CHANNEL_CREATE, routes.CHANNEL_REVERT):
            path_params = {"origin": "acme"}
        channel_param = {"channel": self.channel} if "{channel}" in route.pattern else {}
        body = b'{"reason": "broken"}' if route is routes.RELEASE_NOTICE else None
        return await client.status(route, query=query, data=body, **path_params, **channel_param)

    async def run(self, *requests: routes.Route, to: int | None = None) -> list[int]:
        """Send one request to each server, or all to the server `to`, and return the statuses."""
        recipients = self.clients if to is None else [self.clients[to]] * len(requests)
        return await asyncio.gather(
            *(self.send(client, route) for client, route in zip(recipients, requests, strict=True))
        )

    async def release_exists(self) -> bool:
        statuses = {await self.send(client, routes.PACKAGE) for client in self.clients}
        assert statuses in ({200}, {404}), "the servers disagree"
        return statuses == {200}


async def race_two_demotions(race: Race) -> bool:
    assert await race.run(routes.PROMOTE, routes.PROMOTE) == [200, 200]
    # The loser gets 400 because the release is no longer in the channel.
    assert sorted(await race.run(routes.DEMOTE, routes.DEMOTE)) == [200, 400]
    return True


async def race_two_deletions(race: Race) -> bool:
    assert sorted(await race.run(routes.PACKAGE_DELETE, routes.PACKAGE_DELETE)) == [204, 404]
    return False


async def race_delete_and_promote(race: Race) -> bool:
    """Race a deletion against a promotion to `stable`, which forbids deletion."""
    race.channel = "stable"
    outcome = await race.run(routes.PACKAGE_DELETE, routes.PROMOTE)
    # Either the deletion wins and the promotion finds nothing, or the deletion is refused (422).
    assert outcome in ([204, 404], [422, 200])
    return outcome[0] == 422


async def race_delete_and_upload(race: Race) -> bool:
    """Race a deletion against an upload, which succeeds if the deletion comes first."""
    outcome = await race.run(routes.PACKAGE_DELETE, routes.UPLOAD)
    assert outcome in ([204, 409], [204, 201])
    return outcome[1] == 201


async def race_two_reuploads(race: Race) -> bool:
    assert await race.run(routes.PACKAGE_DELETE, to=1) == [204]
    assert sorted(await race.run(routes.UPLOAD, routes.UPLOAD)) == [201, 409]
    return True


async def race_delete_and_revert(race: Race) -> bool:
    """Race a deletion against a revert, which must not restore a deleted release."""
    assert await race.run(routes.PROMOTE, to=0) == [200]
    assert await race.run(routes.DEMOTE, to=1) == [200]
    assert await race.run(routes.PACKAGE_DELETE, routes.CHANNEL_REVERT) == [204, 200]
    return False


async def race_delete_and_yank(race: Race) -> bool:
    # The deletion always succeeds. The yank (withdrawal) gets 404 if it comes second.
    assert await race.run(routes.PACKAGE_DELETE, routes.RELEASE_NOTICE) in ([204, 204], [204, 404])
    return False


RACE_SCENARIOS: tuple[Callable[[Race], Any], ...] = (
    race_two_demotions,
    race_two_deletions,
    race_delete_and_promote,
    race_delete_and_upload,
    race_two_reuploads,
    race_delete_and_revert,
    race_delete_and_yank,
)


@EACH_SEED
async def test_each_race_between_servers_has_one_winner(
    tmp_path: Path, data_dirs: list[Path], forks: ServerForks, seed: int
) -> None:
    """Two uploads with different content race first, followed by one of RACE_SCENARIOS.

    The audit trail must remain valid.
    """
    secret = await asyncio.to_thread(create_depot_token, data_dirs[0])
    urls = [(await asyncio.to_thread(forks.start, directory)).url for directory in data_dirs]
    semaphore, remaining = asyncio.Semaphore(8), 0
    async with open_clients(secret, *urls) as clients:
        await clients[0].create_acme_origin()

        async def race(number: int) -> None:
            nonlocal remaining
            release = ident(f"app{number}")
            async with semaphore:
                candidates = [
                    artifact(tmp_path / "w", release, content=f"{number} {variant}".encode())
                    for variant in range(2)
                ]
                statuses = await asyncio.gather(
                    *(
                        client.upload(package)
                        for client, package in zip(clients, candidates, strict=True)
                    )
                )
                assert sorted(statuses) == [201, 409]
                winner = candidates[statuses.index(201)]
                assert {(await client.download(release))[1] for client in clients} == {
                    winner.checksum
                }
                followup = Race(clients, winner)
                assert await followup.run(routes.CHANNEL_CREATE, to=number % 2) == [201]
                should_exist = await RACE_SCENARIOS[number % len(RACE_SCENARIOS)](followup)
                assert await followup.release_exists() is should_exist
                remaining += should_exist

        await asyncio.gather(*map(race, range(seed, seed + RACES)))
    assert await verify_depot(data_dirs[0]) == remaining


# --- kill -9


async def kill_repeatedly(
    directories: list[Path],
    forks: ServerForks,
    ledger: Ledger,
    seed: int,
    backdate: Callable[[], None],
) -> None:
    """Repeatedly kill and restart a random server while clients make changes."""
    secret, rng = await asyncio.to_thread(create_depot_token, directories[0]), random.Random(seed)
    servers = [await asyncio.to_thread(forks.start, directory) for directory in directories]
    async with open_clients(secret, servers[0].url) as (first,):
        await first.create_acme_origin()
    async with session(secret) as http:

        def start_workers(index: int) -> list[asyncio.Future[None]]:
            return [
                asyncio.ensure_future(ledger.run_workload(Client(http, servers[index].url)))
                for _ in range(2)
            ]

        workers = [start_workers(index) for index in range(len(servers))]
        for _ in range(KILLS):
            await ledger.wait_for_changes(rng.randint(1, 4))
            # Randomize the moment of the kill.
            await asyncio.sleep(rng.uniform(0, 0.05))
            victim = rng.randrange(len(servers))
            await asyncio.to_thread(servers[victim].kill)
            errors = await asyncio.gather(*workers[victim], return_exceptions=True)
            assert all(isinstance(error, aiohttp.ClientError | OSError) for error in errors), errors
            await asyncio.to_thread(backdate)
            if len(servers) > 1:  # The other server must keep working.
                await ledger.wait_for_changes(1)
            servers[victim] = await asyncio.to_thread(forks.start, directories[victim])
            workers[victim] = start_workers(victim)
        await cancel_workers([task for server_tasks in workers for task in server_tasks])
    assert len(ledger.unacknowledged) > KILLS / 5, (
        "hardly any request was interrupted: the test proves nothing"
    )
    assert ledger.acknowledged > KILLS, "hardly anything was changed: the test proves nothing"


@EACH_SEED
async def test_sigkill_loses_no_acknowledged_change_with_sqlite(
    tmp_path: Path, forks: ServerForks, seed: int
) -> None:
    """Kills interrupt uploads, promotions, deletions and garbage collection."""
    data, ledger = tmp_path / "depot", Ledger(tmp_path / "w", seed)

    def backdate() -> None:
        for blob in (data / "blobs").glob("*/*"):
            os.utime(blob, (0, 0))
        with closing(sqlite3.connect(data / "depot.sqlite")) as catalog, catalog:
            catalog.execute(BACKDATE_SQL.format(""))

    await kill_repeatedly([data], forks, ledger, seed, backdate)
    await verify_depot(data, ledger)
    # This log event shows that garbage collection ran.
    assert '"files.removed"' in (tmp_path / "depot.log").read_text()


@EACH_SEED
async def test_sigkill_loses_no_acknowledged_change_with_shared_storage(
    tmp_path: Path,
    data_dirs: list[Path],
    forks: ServerForks,
    postgres: Database,
    schema: str,
    seed: int,
) -> None:
    ledger = Ledger(tmp_path / "w", seed)
    await kill_repeatedly(
        data_dirs,
        forks,
        ledger,
        seed,
        lambda: postgres.execute(BACKDATE_SQL.format(f"{schema}.")) and None,
    )
    await verify_depot(data_dirs[0], ledger)
    assert any('"files.removed"' in read_log(directory) for directory in data_dirs)


# --- storage outages


async def test_servers_recover_from_database_and_object_store_outages(
    tmp_path: Path, data_dirs: list[Path], forks: ServerForks, postgres: Database, endpoint: str
) -> None:
    """During an outage, requests wait or get 503 with Retry-After.

    Rejected requests change nothing, and no server needs a restart.
    """
    relay, ledger, secret = (
        TcpRelay(urlsplit(endpoint).port or 0),
        Ledger(tmp_path / "w", 1),
        await asyncio.to_thread(create_depot_token, data_dirs[0]),
    )
    await relay.connect()
    third = tmp_path / "third"
    third.mkdir(mode=0o700)
    for directory in (*data_dirs, third):
        storage = locations.load_locations(data_dirs[0])
        locations.save_locations(
            directory,
            replace(
                storage, blobs=storage.blobs.replace(endpoint, f"http://127.0.0.1:{relay.port}")
            ),
        )
    servers = [await asyncio.to_thread(forks.start, directory) for directory in data_dirs]
    async with open_clients(secret, *(server.url for server in servers)) as clients:
        await clients[0].create_acme_origin()
        package = artifact(tmp_path / "w", ident("other"))
        assert await clients[0].upload(package) == 201
        workers = [asyncio.ensure_future(ledger.run_workload(client)) for client in clients * 2]
        await ledger.wait_for_changes(8)
        # The database goes down. A server that starts meanwhile waits for it.
        with postgres.outage():
            await ledger.wait_for_503()
            third_start = asyncio.ensure_future(asyncio.to_thread(forks.start, third))
            await until_async("the third server waits", lambda: '"start.waits"' in read_log(third))
        async with open_clients(secret, (await third_start).url) as (third_client,):
            assert await third_client.promote(package) == 200
        await ledger.wait_for_changes(8)
        # The object store becomes unreachable.
        await relay.cut()
        await ledger.wait_for_503()
        assert (
            await clients[1].status(routes.DEMOTE, channel="stable", **ident_params(package.ident))
            == 200
        ), "a demotion must not need the object store"
        await relay.connect()
        await ledger.wait_for_changes(8)
        # The object store hangs.
        async with relay.stalled():
            await ledger.wait_for_503()
            assert await clients[0].promote(package) == 200
        await ledger.wait_for_changes(8)
        await cancel_workers(workers)
    assert not any("request.bug" in read_log(directory) for directory in (*data_dirs, third))
    await verify_depot(third, ledger)
    await relay.cut()
