"""Tests for catalog lookups that run in the event loop over a pipelined PostgreSQL connection."""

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
from tests.support.depot.catalog import LINUX, CatalogDriver, make_metadata, open_postgres
from tests.support.depot.postgres import Database
from tests.support.depot.running_depot import running_depot
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]
COUNT = 300


async def wait_for_pipeline(catalog: PostgresCatalog) -> Pipeline:
    """Run lookups until the pipeline connection is open, and return it."""

    async def is_connected() -> bool:
        if catalog._pipeline is not None and not catalog._pipeline.closed:
            return True
        await catalog.read_inline(lambda reader: reader.get_audit_head())
        return False

    await until_async("the pipeline is connected", is_connected)
    return catalog._pipeline


@asynccontextmanager
async def populated_catalog(catalog_url: str) -> AsyncIterator[tuple[PostgresCatalog, Pipeline]]:
    """Yield a catalog with many packages, and its pipeline.

    One package has a manifest that is larger than a socket buffer.
    """
    catalog = await asyncio.to_thread(open_postgres, catalog_url)
    try:
        driver = CatalogDriver(catalog)
        await driver.start()
        for number in range(COUNT):
            manifest = "x" * (3 << 20 if number == 7 else 10)
            metadata = make_metadata(f"acme/web/1.{number}/20260101000000", manifest=manifest)
            await driver.change(
                lambda writer, metadata=metadata: writer.add_package(metadata, driver.alice.id)
            )
        yield catalog, await wait_for_pipeline(catalog)
    finally:
        await catalog.close()


async def look_up(catalog: PostgresCatalog, number: int) -> Package | None:
    return await catalog.read_inline(
        lambda reader: reader.get_package(Ident.parse(f"acme/web/1.{number}/20260101000000"), LINUX)
    )


async def test_concurrent_lookups_each_get_their_own_result(
    catalog_url: str, postgres: Database
) -> None:
    """This holds despite a cancelled lookup, a large row, a missing row and a lost connection."""
    async with populated_catalog(catalog_url) as (catalog, pipeline):
        cancelled = asyncio.ensure_future(look_up(catalog, 3))
        await asyncio.sleep(0)
        cancelled.cancel()
        # The last lookup is for a package that does not exist.
        packages = await asyncio.gather(*(look_up(catalog, number) for number in range(COUNT + 1)))
        assert [package and package.ident.version for package in packages] == [
            *(f"1.{number}" for number in range(COUNT)),
            None,
        ]
        # Package 7 has the large manifest. Compare it with a read that bypasses the pipeline.
        assert packages[7] == await catalog.read(
            lambda reader: reader.get_package(Ident.parse("acme/web/1.7/20260101000000"), LINUX)
        )
        assert not pipeline.closed

        # Drop the connection while lookups are in flight.
        lookups = [asyncio.ensure_future(look_up(catalog, number)) for number in range(COUNT)]
        await asyncio.sleep(0)
        await asyncio.to_thread(postgres.disconnect)
        assert all(await asyncio.gather(*lookups))
        assert await look_up(catalog, 1)
        assert pipeline.closed
        assert await wait_for_pipeline(catalog) is not pipeline


async def test_lookups_complete_when_the_connection_breaks_with_unsent_queries(
    catalog_url: str,
) -> None:
    """libpq has closed the socket by then, while the loop still waits to write to it."""
    async with populated_catalog(catalog_url) as (catalog, pipeline):
        pipeline._loop.add_writer(pipeline._socket, lambda: None)
        lookups = [asyncio.ensure_future(look_up(catalog, number)) for number in range(COUNT)]
        await asyncio.sleep(0)
        with socket.socket(fileno=os.dup(pipeline._socket)) as duplicate:
            duplicate.shutdown(socket.SHUT_RDWR)
        async with asyncio.timeout(60):
            assert all(await asyncio.gather(*lookups))


async def test_lookup_while_connecting_does_not_open_a_second_connection(
    catalog_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the first connection would leak."""
    catalog, pipelines = await asyncio.to_thread(open_postgres, catalog_url), []
    monkeypatch.setattr(
        "depot.server.storage.postgres.Pipeline",
        lambda connection: pipelines.append(Pipeline(connection)) or pipelines[-1],
    )
    try:
        first = asyncio.ensure_future(catalog.read_inline(lambda reader: reader.get_audit_head()))
        await asyncio.sleep(0)
        connecting = catalog._connecting
        while not connecting.done():  # noqa: ASYNC110  Resume before the callbacks run.
            await asyncio.sleep(0)
        await catalog.read_inline(lambda reader: reader.get_audit_head())
        await first
    finally:
        await catalog.close()
    # Exactly one pipeline was opened, and it was closed with the catalog.
    assert [pipeline.closed for pipeline in pipelines] == [True]


async def test_lookup_sees_committed_changes_from_any_server(catalog_url: str) -> None:
    one, other = [await asyncio.to_thread(open_postgres, catalog_url) for _ in range(2)]
    try:
        driver = CatalogDriver(one)
        await driver.start()
        for catalog in (one, other):
            await wait_for_pipeline(catalog)
        for number in range(50):
            await driver.publish(f"acme/web/1.{number}/20260101000000")
            assert all(await asyncio.gather(look_up(one, number), look_up(other, number)))
    finally:
        for catalog in (one, other):
            await catalog.close()


async def test_pipelined_http_requests_get_responses_in_order(
    catalog_url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The order must hold whether or not a request needs the catalog."""
    monkeypatch.setattr(
        locations, "load_locations", lambda _directory: locations.StorageLocations(catalog_url)
    )
    async with running_depot(tmp_path / "d") as depot:
        package = artifact(tmp_path)
        assert (await depot.upload(package, await depot.create_acme_origin())).status == 201
        catalog = depot.store.catalog
        assert isinstance(catalog, PostgresCatalog)
        await wait_for_pipeline(catalog)
        reader, writer = await asyncio.open_connection("127.0.0.1", depot.port)
        paths = [
            f"/depot/pkgs/{package.ident}",
            "/status",
            "/depot/pkgs/acme/none/1.0/20260102030405",
            "/depot/pkgs/acme/web/latest",
            "/status",
        ]
        # A different Accept header in each request bypasses the response cache.
        for number, path in enumerate(paths * 4):
            writer.write(
                f"GET /v1{path} HTTP/1.1\r\nHost: d\r\nAccept: */*;q={number}\r\n\r\n".encode()
            )
            await writer.drain()
            await asyncio.sleep(0)
        async with asyncio.timeout(30):
            for path in paths * 4:
                head = await reader.readuntil(b"\r\n\r\n")
                length = int(head.lower().split(b"content-length: ")[1].split(b"\r\n")[0])
                body = await reader.readexactly(length)
                status = 404 if "none" in path else 200
                assert head.startswith(f"HTTP/1.1 {status} ".encode()), (path, head)
                # Only a successful package lookup has a checksum in its body.
                assert (b'"checksum"' in body) == ("pkgs" in path and status == 200), path
        writer.close()
        await writer.wait_closed()
