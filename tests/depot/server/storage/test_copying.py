"""A whole depot in other places: complete, continued, never over other data."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Any

import pytest

from depot.server.database import schema
from depot.server.storage import dialect
from depot.server.storage.blobs import DirectoryBlobs
from depot.server.storage.copying import CopyReport, DepotData, copy_depot
from depot.server.storage.interfaces import get_attestation_path
from depot.server.storage.locations import StorageLocations
from depot.server.store import Store, open_store
from depot.server.verify import check_store
from steadlib.errors import ConflictError, StorageError
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.counter import Counter, counter
from tests.support.depot.postgres import Database

pytestmark = pytest.mark.asyncio
TABLES = list(dialect.table_names(schema.TABLES + "".join(schema.ADDED_TABLES.values())))


async def contents(store: Store) -> dict[str, list[tuple[Any, ...]]]:
    """All rows of all tables."""
    return await store.read(
        lambda reader: {
            name: sorted(tuple(row) for row in reader.fetch_all(f"SELECT * FROM {name}"))
            for name in TABLES
        }
    )


async def copy(source: Store, target: Store) -> CopyReport:
    return await copy_depot(
        DepotData(source.catalog, source.blobs),
        DepotData(target.catalog, target.blobs),
        lambda _done, _all: None,
    )


async def fill(shop: Counter, tmp_path: Path) -> None:
    """Both package formats, channels, evidence."""
    for number in range(3):
        await shop.publish(artifact(tmp_path, ident(version=f"1.{number}"), blocks=number == 1))
    made = await shop.publish(artifact(tmp_path, ident(version="1.0"), blocks=True))
    await shop.store.write(
        lambda writer: writer.promote(writer.require_channel("acme", "stable"), made), by="alice"
    )
    shop.store.blobs.write_document(get_attestation_path(made.artifact.checksum), b"{}\n")
    await shop.store.write(lambda writer: writer.record_attestations(made, "00"), by="alice")


async def opened(directory: Path, where: StorageLocations | None = None) -> Store:
    return await asyncio.to_thread(open_store, directory, where or StorageLocations())


async def test_a_copy_has_everything_and_a_second_one_what_is_new(tmp_path: Path) -> None:
    """And new rows get new ids."""
    async with counter(tmp_path) as shop:
        await fill(shop, tmp_path)
        copied = await opened(tmp_path / "copy")
        try:
            report = await copy(shop.store, copied)
            assert (report.files, report.copied, report.problems) == (4, 4, [])
            assert await contents(copied) == await contents(shop.store)
            await shop.publish(artifact(tmp_path, ident("db")))
            assert (await copy(shop.store, copied)).copied == 1
            assert await contents(copied) == await contents(shop.store)
            await copied.write(lambda writer: writer.ensure_account("bob"), by="bob")
            with pytest.raises(ConflictError, match="has changes that the source does not have"):
                await copy(shop.store, copied)
        finally:
            await copied.close()


async def test_an_interrupted_copy_has_no_catalog_and_continues(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A package that is listed is there."""
    async with counter(tmp_path) as shop:
        await fill(shop, tmp_path)
        keep, kept = DirectoryBlobs.store_staged, []

        def fail(blobs: DirectoryBlobs, staged: Any, *, repair: bool = False) -> None:
            if len(kept) == 2:
                raise StorageError("disk", "no space left", status=507)
            kept.append(staged.checksum())
            keep(blobs, staged, repair=repair)

        copied = await opened(tmp_path / "copy")
        try:
            with monkeypatch.context() as patched:
                patched.setattr(DirectoryBlobs, "store_staged", fail)
                with pytest.raises(StorageError):
                    await copy(shop.store, copied)
            assert await copied.read(lambda reader: reader.get_audit_head()[0]) == 0
            report = await copy(shop.store, copied)
            assert (report.files, report.copied) == (4, 2)
            assert await contents(copied) == await contents(shop.store)
        finally:
            await copied.close()


async def test_a_package_published_meanwhile_is_copied_whole(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With its file."""
    async with counter(tmp_path) as shop:
        await fill(shop, tmp_path)
        copied = await opened(tmp_path / "copy")
        late, read = artifact(tmp_path, ident("late")), DirectoryBlobs.read_document

        def publish_then_read(blobs: DirectoryBlobs, name: str) -> bytes | None:
            if blobs is shop.store.blobs and not published:
                published.append(
                    asyncio.run_coroutine_threadsafe(shop.publish(late), loop).result(20)
                )
            return read(blobs, name)

        published: list[Any] = []
        loop = asyncio.get_running_loop()
        monkeypatch.setattr(DirectoryBlobs, "read_document", publish_then_read)
        try:
            assert (await copy(shop.store, copied)).files == 5
            with copied.blobs.open(late.checksum) as blob:
                assert blob.read() == late.data
            assert await contents(copied) == await contents(shop.store)
        finally:
            await copied.close()


async def test_damaged_and_missing_files_are_named(tmp_path: Path) -> None:
    """All others are copied."""
    async with counter(tmp_path) as shop:
        first, second, third = [
            await shop.publish(artifact(tmp_path, ident(version=f"1.{number}")))
            for number in range(3)
        ]
        shop.store.blobs.remove(first.artifact.checksum)
        (
            tmp_path / "data/blobs" / second.artifact.checksum[:2] / second.artifact.checksum
        ).write_bytes(b"x")
        copied = await opened(tmp_path / "copy")
        try:
            report = await copy(shop.store, copied)
            assert (report.copied, len(report.problems)) == (1, 2)
            with copied.blobs.open(third.artifact.checksum):
                pass
        finally:
            await copied.close()


@pytest.mark.slow
async def test_a_depot_moves_to_postgresql_and_an_object_store_and_back(
    tmp_path: Path, postgres: Database, bucket_url: str
) -> None:
    """Nothing is lost on the way, and both go on."""
    name = f"moved_{os.getpid()}"
    async with counter(tmp_path) as shop:
        await fill(shop, tmp_path)
        shared = await opened(
            tmp_path / "shared", StorageLocations(postgres.place(name), bucket_url)
        )
        back = await opened(tmp_path / "back")
        try:
            assert (await copy(shop.store, shared)).problems == []
            assert await contents(shared) == await contents(shop.store)
            assert [
                problem.problem
                for problem in (await check_store(shared)).findings
                if "attestations" not in problem.thing
            ] == []
            await Counter(shared, shop.clerk, 1 << 20).publish(artifact(tmp_path, ident("db")))
            assert (await copy(shared, back)).problems == []
            assert await contents(back) == await contents(shared)
            assert len(list((tmp_path / "back").glob("evidence/*/*"))) == 1
        finally:
            await shared.close()
            await back.close()
            await asyncio.to_thread(postgres.remove, name)
