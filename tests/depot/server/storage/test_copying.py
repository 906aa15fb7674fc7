"""Tests for copying a depot's catalog (database) and package files to other storage."""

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
from steadlib.errors import StorageError
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.postgres import Database
from tests.support.depot.uploader import Uploader, open_uploader
from tests.support.errors import raises_error

pytestmark = pytest.mark.asyncio
TABLES = list(dialect.table_names(schema.TABLES + "".join(schema.ADDED_TABLES.values())))


async def dump_tables(store: Store) -> dict[str, list[tuple[Any, ...]]]:
    """Return all rows of all tables."""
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


async def populate(uploader: Uploader, tmp_path: Path) -> None:
    """Publish four files, with a promotion and an attestation.

    There are three releases, and version 1.0 exists in both Habitat's format and Stead's
    (`blocks`).
    """
    for number in range(3):
        await uploader.publish(artifact(tmp_path, ident(version=f"1.{number}"), blocks=number == 1))
    package = await uploader.publish(artifact(tmp_path, ident(version="1.0"), blocks=True))
    await uploader.store.write(
        lambda writer: writer.promote(writer.require_channel("acme", "stable"), package), by="alice"
    )
    uploader.store.blobs.write_document(get_attestation_path(package.artifact.checksum), b"{}\n")
    await uploader.store.write(lambda writer: writer.record_attestations(package, "00"), by="alice")


async def open_target(directory: Path, storage_locations: StorageLocations | None = None) -> Store:
    return await asyncio.to_thread(open_store, directory, storage_locations or StorageLocations())


async def test_copy_is_complete_incremental_and_rejects_a_diverged_target(tmp_path: Path) -> None:
    async with open_uploader(tmp_path) as uploader:
        await populate(uploader, tmp_path)
        target = await open_target(tmp_path / "copy")
        try:
            report = await copy(uploader.store, target)
            assert (report.files, report.copied, report.problems) == (4, 4, [])
            assert await dump_tables(target) == await dump_tables(uploader.store)
            await uploader.publish(artifact(tmp_path, ident("db")))
            assert (await copy(uploader.store, target)).copied == 1
            assert await dump_tables(target) == await dump_tables(uploader.store)
            await target.write(lambda writer: writer.ensure_account("bob"), by="bob")
            with raises_error("conflict", thing="the destination depot"):
                await copy(uploader.store, target)
        finally:
            await target.close()


async def test_interrupted_copy_leaves_the_catalog_empty_and_can_resume(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The catalog is copied last, so it never lists a package whose file is missing."""
    async with open_uploader(tmp_path) as uploader:
        await populate(uploader, tmp_path)
        store_staged, stored = DirectoryBlobs.store_staged, []

        def fail(blobs: DirectoryBlobs, staged: Any, *, repair: bool = False) -> None:
            if len(stored) == 2:
                raise StorageError("disk", "no space left", status=507)
            stored.append(staged.checksum())
            store_staged(blobs, staged, repair=repair)

        target = await open_target(tmp_path / "copy")
        try:
            with monkeypatch.context() as patched:
                patched.setattr(DirectoryBlobs, "store_staged", fail)
                with pytest.raises(StorageError):
                    await copy(uploader.store, target)
            # The target's audit log has no entries.
            assert await target.read(lambda reader: reader.get_audit_head()[0]) == 0
            report = await copy(uploader.store, target)
            # Two of the four files were already copied before the failure.
            assert (report.files, report.copied) == (4, 2)
            assert await dump_tables(target) == await dump_tables(uploader.store)
        finally:
            await target.close()


async def test_package_published_during_the_copy_is_copied_with_its_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with open_uploader(tmp_path) as uploader:
        await populate(uploader, tmp_path)
        target = await open_target(tmp_path / "copy")
        late, read = artifact(tmp_path, ident("late")), DirectoryBlobs.read_document

        def publish_then_read(blobs: DirectoryBlobs, name: str) -> bytes | None:
            if blobs is uploader.store.blobs and not published:
                published.append(
                    asyncio.run_coroutine_threadsafe(uploader.publish(late), loop).result(20)
                )
            return read(blobs, name)

        published: list[Any] = []
        loop = asyncio.get_running_loop()
        monkeypatch.setattr(DirectoryBlobs, "read_document", publish_then_read)
        try:
            # The four initial files are copied, and so is the late one.
            assert (await copy(uploader.store, target)).files == 5
            with target.blobs.open(late.checksum) as blob:
                assert blob.read() == late.data
            assert await dump_tables(target) == await dump_tables(uploader.store)
        finally:
            await target.close()


async def test_corrupt_and_missing_files_are_reported_and_the_rest_is_copied(
    tmp_path: Path,
) -> None:
    async with open_uploader(tmp_path) as uploader:
        first, second, third = [
            await uploader.publish(artifact(tmp_path, ident(version=f"1.{number}")))
            for number in range(3)
        ]
        uploader.store.blobs.remove(first.artifact.checksum)
        (
            tmp_path / "data/blobs" / second.artifact.checksum[:2] / second.artifact.checksum
        ).write_bytes(b"x")
        target = await open_target(tmp_path / "copy")
        try:
            report = await copy(uploader.store, target)
            assert (report.copied, len(report.problems)) == (1, 2)
            with target.blobs.open(third.artifact.checksum):
                pass
        finally:
            await target.close()


@pytest.mark.slow
async def test_depot_migrates_to_postgresql_and_an_object_store_and_back(
    tmp_path: Path, postgres: Database, bucket_url: str
) -> None:
    name = f"moved_{os.getpid()}"
    async with open_uploader(tmp_path) as uploader:
        await populate(uploader, tmp_path)
        shared = await open_target(
            tmp_path / "shared", StorageLocations(postgres.create_schema(name), bucket_url)
        )
        local = await open_target(tmp_path / "back")
        try:
            assert (await copy(uploader.store, shared)).problems == []
            assert await dump_tables(shared) == await dump_tables(uploader.store)
            # Ignore findings whose subject (`thing`) is the unsigned attestation from `populate`.
            assert [
                problem.problem
                for problem in (await check_store(shared)).findings
                if "attestations" not in problem.thing
            ] == []
            await Uploader(shared, uploader.token, 1 << 20).publish(artifact(tmp_path, ident("db")))
            assert (await copy(shared, local)).problems == []
            assert await dump_tables(local) == await dump_tables(shared)
            assert len(list((tmp_path / "back").glob("evidence/*/*"))) == 1
        finally:
            await shared.close()
            await local.close()
            await asyncio.to_thread(postgres.remove, name)
