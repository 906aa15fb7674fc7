"""Look-ups in the event loop: their answers, lost connections, and requests that wait for them."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from depot.server.database.catalog import Package
from depot.server.storage import locations
from depot.server.storage.pipeline import Pipeline
from depot.server.storage.postgres import PostgresCatalog
from hart.ident import Ident
from tests.support.depot.artifacts import artifact
from tests.support.depot.catalog import LINUX, Story, new, open_postgres
from tests.support.depot.postgres import Database
from tests.support.depot.running_depot import running_depot
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]
COUNT = 300


async def connected(catalog: PostgresCatalog) -> Pipeline:
    """The connection, which the first look-up opens."""

    async def is_connected() -> bool:
        if catalog._pipeline is not None and not catalog._pipeline.closed:
            return True
        await catalog.read_inline(lambda reader: reader.get_audit_head())
        return False

    await until_async("the pipeline is connected", is_connected)
    return catalog._pipeline


@asynccontextmanager
async def filled(place: str) -> AsyncIterator[tuple[PostgresCatalog, Pipeline]]:
    """A catalog with many packages, one of which has a manifest that is larger than a socket's
    buffer.
    """
    catalog = await asyncio.to_thread(open_postgres, place)
    try:
        told = Story(catalog)
        await told.start()
        for number in range(COUNT):
            manifest = "x" * (3 << 20 if number == 7 else 10)
            made = new(f"acme/web/1.{number}/20260101000000", manifest=manifest)
            await told.change(lambda writer, made=made: writer.add_package(made, told.alice.id))
        yield catalog, await connected(catalog)
    finally:
        await catalog.close()


async def ask(catalog: PostgresCatalog, number: int) -> Package | None:
    return await catalog.read_inline(
        lambda reader: reader.get_package(Ident.parse(f"acme/web/1.{number}/20260101000000"), LINUX)
    )


async def test_each_of_many_look_ups_gets_its_answer(place: str, postgres: Database) -> None:
    """Also those of a client that has gone, of a large package, and of one that does not exist; and
    after the connection was lost.
    """
    async with filled(place) as (catalog, pipeline):
        gone = asyncio.ensure_future(ask(catalog, 3))
        await asyncio.sleep(0)
        gone.cancel()
        found = await asyncio.gather(*(ask(catalog, number) for number in range(COUNT + 1)))
        assert [each and each.ident.version for each in found] == [
            *(f"1.{number}" for number in range(COUNT)),
            None,
        ]
        assert found[7] == await catalog.read(
            lambda reader: reader.get_package(Ident.parse("acme/web/1.7/20260101000000"), LINUX)
        )
        assert not pipeline.closed

        asked = [asyncio.ensure_future(ask(catalog, number)) for number in range(COUNT)]
        await asyncio.sleep(0)
        await asyncio.to_thread(postgres.disconnect)
        assert all(await asyncio.gather(*asked))
        assert await ask(catalog, 1)
        assert pipeline.closed
        assert await connected(catalog) is not pipeline


async def test_look_ups_are_answered_after_the_connection_broke_with_questions_unsent(
    place: str,
) -> None:
    """libpq has closed the socket by then, while the loop still waits to write to it."""
    async with filled(place) as (catalog, pipeline):
        pipeline._loop.add_writer(pipeline._socket, lambda: None)
        asked = [asyncio.ensure_future(ask(catalog, number)) for number in range(COUNT)]
        await asyncio.sleep(0)
        with socket.socket(fileno=os.dup(pipeline._socket)) as same:
            same.shutdown(socket.SHUT_RDWR)
        async with asyncio.timeout(60):
            assert all(await asyncio.gather(*asked))


async def test_a_look_up_in_the_moment_of_connecting_opens_no_second_connection(
    place: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first one would stay open for ever."""
    catalog, made = await asyncio.to_thread(open_postgres, place), []
    monkeypatch.setattr(
        "depot.server.storage.postgres.Pipeline",
        lambda connection: made.append(Pipeline(connection)) or made[-1],
    )
    try:
        first = asyncio.ensure_future(catalog.read_inline(lambda reader: reader.get_audit_head()))
        await asyncio.sleep(0)
        connecting = catalog._connecting
        while not connecting.done():  # noqa: ASYNC110  so that it goes on before the callbacks do
            await asyncio.sleep(0)
        await catalog.read_inline(lambda reader: reader.get_audit_head())
        await first
    finally:
        await catalog.close()
    assert [each.closed for each in made] == [True]


async def test_a_look_up_sees_each_acknowledged_change(place: str) -> None:
    """Of this server, and of others."""
    one, other = [await asyncio.to_thread(open_postgres, place) for _ in range(2)]
    try:
        told = Story(one)
        await told.start()
        for catalog in (one, other):
            await connected(catalog)
        for number in range(50):
            await told.publish(f"acme/web/1.{number}/20260101000000")
            assert all(await asyncio.gather(ask(one, number), ask(other, number)))
    finally:
        for catalog in (one, other):
            await catalog.close()


async def test_a_request_that_arrives_before_a_response_waits_its_turn(
    place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Responses come in the order of their requests, whether they need the catalog or not."""
    monkeypatch.setattr(
        locations, "load_locations", lambda _directory: locations.StorageLocations(place)
    )
    async with running_depot(tmp_path / "d") as depot:
        made = artifact(tmp_path)
        assert (await depot.upload(made, await depot.acme())).status == 201
        catalog = depot.store.catalog
        assert isinstance(catalog, PostgresCatalog)
        await connected(catalog)
        reader, writer = await asyncio.open_connection("127.0.0.1", depot.port)
        asked = [
            f"/depot/pkgs/{made.ident}",
            "/status",
            "/depot/pkgs/acme/none/1.0/20260102030405",
            "/depot/pkgs/acme/web/latest",
            "/status",
        ]
        for number, path in enumerate(asked * 4):
            writer.write(
                f"GET /v1{path} HTTP/1.1\r\nHost: d\r\nAccept: */*;q={number}\r\n\r\n".encode()
            )
            await writer.drain()
            await asyncio.sleep(0)
        async with asyncio.timeout(30):
            for path in asked * 4:
                head = await reader.readuntil(b"\r\n\r\n")
                length = int(head.lower().split(b"content-length: ")[1].split(b"\r\n")[0])
                body = await reader.readexactly(length)
                status = 404 if "none" in path else 200
                assert head.startswith(f"HTTP/1.1 {status} ".encode()), (path, head)
                assert (b'"checksum"' in body) == ("pkgs" in path and status == 200), path
        writer.close()
        await writer.wait_closed()
