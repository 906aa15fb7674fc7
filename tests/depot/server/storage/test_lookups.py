"""Tests for lookups in a PostgreSQL catalog, which run outside a transaction."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from depot.server.database.catalog import Package
from depot.server.storage import locations
from depot.server.storage.postgres import PostgresCatalog
from hart.ident import Ident
from tests.support.depot.artifacts import artifact
from tests.support.depot.catalog import LINUX, CatalogDriver, make_metadata, open_postgres
from tests.support.depot.postgres import Database
from tests.support.depot.running_depot import running_depot

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]
COUNT = 300


@asynccontextmanager
async def populated_catalog(catalog_url: str) -> AsyncIterator[PostgresCatalog]:
    """Yield a catalog with many packages.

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
        yield catalog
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
    async with populated_catalog(catalog_url) as catalog:
        cancelled = asyncio.ensure_future(look_up(catalog, 3))
        await asyncio.sleep(0)
        cancelled.cancel()
        # The last lookup is for a package that does not exist.
        packages = await asyncio.gather(*(look_up(catalog, number) for number in range(COUNT + 1)))
        assert [package and package.ident.version for package in packages] == [
            *(f"1.{number}" for number in range(COUNT)),
            None,
        ]
        # Package 7 has the large manifest. Compare it with a read in a transaction.
        assert packages[7] == await catalog.read(
            lambda reader: reader.get_package(Ident.parse("acme/web/1.7/20260101000000"), LINUX)
        )

        # Drop the connection while lookups are in flight.
        lookups = [asyncio.ensure_future(look_up(catalog, number)) for number in range(COUNT)]
        await asyncio.sleep(0)
        await asyncio.to_thread(postgres.disconnect)
        assert all(await asyncio.gather(*lookups))
        assert await look_up(catalog, 1)


async def test_lookup_sees_committed_changes_from_any_server(catalog_url: str) -> None:
    one, other = [await asyncio.to_thread(open_postgres, catalog_url) for _ in range(2)]
    try:
        driver = CatalogDriver(one)
        await driver.start()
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
        reader, writer = await asyncio.open_connection("127.0.0.1", depot.port)
        paths = [
            f"/depot/pkgs/{package.ident}",
            "/status",
            "/depot/pkgs/acme/none/1.0/20260102030405",
            "/depot/pkgs/acme/web/latest",
            "/status",
        ]
        for path in paths * 4:
            writer.write(f"GET /v1{path} HTTP/1.1\r\nHost: d\r\n\r\n".encode())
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
