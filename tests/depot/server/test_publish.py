"""Tests for validating and storing uploaded packages, with a real store but without HTTP.

Codes such as `ds:up:3` come from Builder, Chef Habitat's package server. A release can be published
in Habitat's tar format, in Stead's block format, or in both.
"""

from __future__ import annotations

import asyncio
import errno
import os
import sqlite3
from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path

import pytest

from depot.routes import status_of
from depot.server import publish
from depot.server.database.catalog import Package, PackageFile
from depot.server.lifecycle.collection import collect_orphans
from depot.server.publish import UploadParameters
from depot.server.storage import blobs
from depot.server.storage.blobs import DirectoryBlobs
from depot.server.storage.sqlite import SqliteCatalog
from depot.server.store import Store, now_us, open_store
from depot.server.verify import check_store
from hart.artifact import BLOCK_FORMAT, FORMAT
from hart.ident import Ident
from hart.metafiles import Metadata
from hart.target import Target
from steadlib import limits
from steadlib.errors import (
    ConflictError,
    InputError,
    LimitError,
    NotFoundError,
    SteadError,
    StorageError,
    TrustError,
    UnavailableError,
)
from tests.support.depot.artifacts import (
    KEY,
    OTHER_ORIGIN_KEY,
    SECOND_KEY,
    Artifact,
    artifact,
    ident,
)
from tests.support.depot.uploader import open_uploader

pytestmark = pytest.mark.usefixtures("storage")
# This flag asks the `storage` fixture to run the tests with an object store too.
OBJECTS = True
ONLY_SQLITE = pytest.mark.parametrize("storage", ["sqlite"], indirect=True)
LINUX = Target.X86_64_LINUX


# --- Metadata validation


@ONLY_SQLITE
def test_catalog_row_is_built_from_package_metadata() -> None:
    dep = Ident("core", "glibc", "2.36", "20260101000000")
    meta = Metadata(
        ident=ident(),
        target=LINUX,
        deps=(dep,),
        package_type="native",
        exposes=(80,),
        default_config="a = 1",
        is_service=True,
    )
    row = publish.build_artifact_metadata(
        UploadParameters(ident=ident(), target=LINUX, checksum="0" * 64),
        KEY.key,
        meta,
        checksum="0" * 64,
        size=3,
        earlier_type=None,
    )
    assert (row.package_type, row.deps, row.exposes, row.config, row.is_a_service) == (
        "Native",
        (str(dep),),
        (80,),
        "a = 1",
        True,
    )
    assert row.key_name == str(KEY.key)


@ONLY_SQLITE
@pytest.mark.parametrize(
    ("meta", "earlier", "text"),
    [
        # ds:up:6 is an ident mismatch, and ds:up:1 a target mismatch. `earlier` is the package type
        # of the previous releases.
        (Metadata(ident=ident("db"), target=LINUX), None, "ds:up:6"),
        (Metadata(ident=ident(release="20270101000000"), target=LINUX), None, "ds:up:6"),
        (Metadata(ident=ident(), target=Target.AARCH64_LINUX), None, "ds:up:1"),
        (
            Metadata(ident=ident(), target=LINUX),
            "Native",
            "acme/web is of type Native, but this release is of type Standard",
        ),
    ],
)
def test_metadata_that_contradicts_the_upload_is_rejected(
    meta: Metadata, earlier: str | None, text: str
) -> None:
    """Habitat's client displays Builder's error codes."""
    parameters = UploadParameters(ident=ident(), target=LINUX, checksum="0" * 64)
    with pytest.raises(InputError) as caught:
        publish.build_artifact_metadata(
            parameters, KEY.key, meta, checksum="0" * 64, size=3, earlier_type=earlier
        )
    assert caught.value.data["text"] == text
    assert status_of(caught.value) == 422


# --- Publishing to a store


@pytest.mark.asyncio
async def test_valid_artifact_is_stored_and_added_to_unstable(tmp_path: Path) -> None:
    async with open_uploader(tmp_path) as uploader:
        archive = artifact(tmp_path, content=b"x" * 5000)
        # `announced` is the size that the client declares in advance.
        package = await uploader.publish(archive, announced=len(archive.data))
        assert (package.artifact.checksum, package.artifact.size, package.channels) == (
            archive.checksum,
            len(archive.data),
            ("unstable",),
        )
        with uploader.store.blobs.open(archive.checksum) as blob:
            assert blob.read() == archive.data
        assert not list((uploader.store.directory / "tmp").iterdir())


@pytest.mark.asyncio
async def test_publish_refuses_a_wrong_checksum(
    tmp_path: Path,
) -> None:
    async with open_uploader(tmp_path) as uploader:
        error = await uploader.expect_rejection(artifact(tmp_path), checksum="0" * 64)
        assert (status_of(error), error.data["text"]) == (422, "ds:up:3")


@pytest.mark.asyncio
async def test_publish_refuses_a_key_that_was_not_uploaded_for_the_origin(tmp_path: Path) -> None:
    async with open_uploader(tmp_path) as uploader:
        error = await uploader.expect_rejection(artifact(tmp_path, key=SECOND_KEY))
        assert isinstance(error, TrustError)
        assert "is not uploaded" in error.cause


@pytest.mark.asyncio
async def test_publish_refuses_a_key_of_another_origin(tmp_path: Path) -> None:
    """The key is refused even if the depot knows it for the other origin."""
    async with open_uploader(tmp_path) as uploader:
        await uploader.store.write(
            lambda writer: writer.add_origin("evil", uploader.token.account_id), by="alice"
        )
        await uploader.store.write(
            lambda writer: writer.add_key(
                "evil", OTHER_ORIGIN_KEY.key.revision, OTHER_ORIGIN_KEY.public.text()
            ),
            by="alice",
        )
        assert isinstance(
            await uploader.expect_rejection(artifact(tmp_path, key=OTHER_ORIGIN_KEY)), TrustError
        )


@pytest.mark.asyncio
async def test_publish_refuses_any_flipped_byte(tmp_path: Path) -> None:
    """The declared checksum matches the corrupt file, so it cannot reveal the change."""
    async with open_uploader(tmp_path) as uploader:
        package = artifact(tmp_path)
        # Sample every 97th byte to keep the test fast.
        for offset in range(0, len(package.data), 97):
            flipped = bytearray(package.data)
            flipped[offset] ^= 1
            bad = Artifact(package.ident, package.target, bytes(flipped))
            assert status_of(await uploader.expect_rejection(bad)) == 422, offset
        assert await uploader.publish(package)


@pytest.mark.asyncio
async def test_publish_refuses_a_truncated_artifact(tmp_path: Path) -> None:
    async with open_uploader(tmp_path) as uploader:
        package = artifact(tmp_path)
        for length in (0, 1, 50, 300, len(package.data) - 1):
            assert (
                status_of(
                    await uploader.expect_rejection(
                        Artifact(package.ident, package.target, package.data[:length])
                    )
                )
                == 422
            ), length


@pytest.mark.asyncio
async def test_publish_refuses_an_ident_or_target_other_than_in_the_url(tmp_path: Path) -> None:
    """In Builder, declaring a false target bypassed the overwrite protection."""
    async with open_uploader(tmp_path) as uploader:
        package = artifact(tmp_path)
        await uploader.publish(package)
        assert (await uploader.expect_rejection(package, target=Target.AARCH64_LINUX)).data[
            "text"
        ] == "ds:up:1"
        assert (await uploader.expect_rejection(package, ident=ident("db"))).data[
            "text"
        ] == "ds:up:6"
        # Without a declared target, the depot uses the file's own and detects the duplicate.
        assert isinstance(await uploader.expect_rejection(package, target=None), ConflictError)


@pytest.mark.asyncio
async def test_publish_refuses_an_oversized_artifact(tmp_path: Path) -> None:
    """The limit applies whether or not the size is declared in advance."""
    async with open_uploader(tmp_path, max_bytes=2000) as uploader:
        package = artifact(tmp_path, content=os.urandom(4000))
        assert isinstance(
            await uploader.expect_rejection(package, announced=len(package.data)), LimitError
        )
        assert status_of(await uploader.expect_rejection(package)) == 413


@pytest.mark.asyncio
async def test_duplicate_upload_returns_409_with_the_existing_checksum(tmp_path: Path) -> None:
    """Habitat's client treats 409 as "already published", while Stead's compares the checksum."""
    async with open_uploader(tmp_path) as uploader:
        first, second = artifact(tmp_path), artifact(tmp_path, content=b"other")
        await uploader.publish(first)
        for package in (first, second):
            error = await uploader.expect_rejection(package)
            assert status_of(error) == 409
            assert error.data["checksum"] == first.checksum


@pytest.mark.asyncio
async def test_exactly_one_of_fifty_concurrent_uploads_of_an_ident_wins(tmp_path: Path) -> None:
    """The other uploads get 409 and leave no blob."""
    async with open_uploader(tmp_path) as uploader:
        packages = [
            artifact(tmp_path, content=f"variant {number}".encode()) for number in range(50)
        ]
        outcomes = await asyncio.gather(
            *(uploader.publish(package) for package in packages), return_exceptions=True
        )
        winners = [outcome for outcome in outcomes if isinstance(outcome, Package)]
        assert len(winners) == 1
        assert all(
            isinstance(outcome, Package)
            or (isinstance(outcome, SteadError) and status_of(outcome) == 409)
            for outcome in outcomes
        )
        assert [blob.checksum for blob in uploader.store.blobs.list_blobs(now_s=0.0)] == [
            winners[0].artifact.checksum
        ]
        assert packages[outcomes.index(winners[0])].checksum == winners[0].artifact.checksum


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_forced_upload_repairs_a_blob_but_cannot_change_it(tmp_path: Path) -> None:
    async with open_uploader(tmp_path) as uploader:
        package, other = artifact(tmp_path), artifact(tmp_path, content=b"other")
        await uploader.publish(package)
        (path,) = (uploader.store.directory / "blobs").glob("*/*")
        path.write_bytes(b"x" * len(package.data))
        # ds:up:4 rejects a forced upload whose content differs from the published file.
        assert (await uploader.expect_rejection(other, forced=True)).data["text"] == "ds:up:4"
        assert (await uploader.publish(package, forced=True)).artifact.checksum == package.checksum
        assert path.read_bytes() == package.data
        (entry, _) = (
            await uploader.store.read(lambda reader: reader.list_audit_entries(after=0, count=100))
        )[-1]
        assert entry.action == "package.repair"


@pytest.mark.asyncio
async def test_a_full_disk_refuses_with_507_and_recovers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:

    def fail_write(_fd: int, _data: bytes) -> int:
        raise OSError(errno.ENOSPC, "No space left on device")

    async with open_uploader(tmp_path) as uploader:
        package = artifact(tmp_path)
        with monkeypatch.context() as patched:
            patched.setattr(blobs.os, "write", fail_write)
            assert status_of(await uploader.expect_rejection(package)) == 507
        assert await uploader.publish(package)


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_a_failed_fsync_makes_the_depot_read_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The depot stays read-only until a restart, even if the disk appears to recover."""

    def fail(_fd: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    async with open_uploader(tmp_path) as uploader:
        package = artifact(tmp_path)
        with monkeypatch.context() as patched:
            patched.setattr(blobs.os, "fsync", fail)
            error = await uploader.expect_rejection(package)
            assert isinstance(error, StorageError)
            assert status_of(error) == 503
        assert uploader.store.read_only
        assert isinstance(await uploader.expect_rejection(package), UnavailableError)
        assert await uploader.store.read(lambda reader: reader.get_origin("acme")) is not None


@pytest.mark.asyncio
async def test_failed_unlink_makes_the_depot_read_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:

    def fail(_path: Path, *, missing_ok: bool = False) -> None:
        raise OSError(errno.EIO, "Input/output error")

    async with open_uploader(tmp_path) as uploader:
        package = artifact(tmp_path)
        with monkeypatch.context() as patched:
            patched.setattr(blobs.Path, "unlink", fail)
            with pytest.raises(StorageError) as caught:
                await uploader.publish(package)
            assert status_of(caught.value) == 503
        assert uploader.store.read_only
        assert (
            await uploader.store.read(
                lambda reader: reader.get_package(package.ident, str(package.target))
            )
            is None
        )


@pytest.mark.asyncio
async def test_cancelled_upload_frees_its_temporary_file_and_its_slot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CONCURRENT_UPLOADS_MAX", 1)
    async with open_uploader(tmp_path) as uploader:
        started = asyncio.Event()

        async def send_and_stall() -> AsyncIterator[bytes]:
            yield b"x" * 1000
            started.set()
            await asyncio.Event().wait()

        parameters = UploadParameters(ident=ident(), target=LINUX, checksum="0" * 64)
        upload = asyncio.ensure_future(
            uploader.publisher.publish(
                parameters, send_and_stall(), by=uploader.token, announced=None
            )
        )
        await started.wait()
        assert list((uploader.store.directory / "tmp").iterdir())
        upload.cancel()
        with pytest.raises(asyncio.CancelledError):
            await upload
        assert not list((uploader.store.directory / "tmp").iterdir())
        assert await uploader.publish(artifact(tmp_path))


@pytest.mark.asyncio
async def test_upload_over_the_concurrency_limit_returns_503(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(limits, "CONCURRENT_UPLOADS_MAX", 0)
    async with open_uploader(tmp_path) as uploader:
        assert status_of(await uploader.expect_rejection(artifact(tmp_path))) == 503


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_only_orphaned_blobs_older_than_a_day_are_collected(tmp_path: Path) -> None:
    """A crash between link and commit leaves an unreferenced blob."""
    async with open_uploader(tmp_path) as uploader:
        package = artifact(tmp_path)
        await uploader.publish(package)
        for content in (b"old orphan", b"young orphan"):
            staged = uploader.store.blobs.stage()
            staged.write(content)
            uploader.store.blobs.store_staged(staged)
        old, young, used = (
            uploader.store.directory / "blobs" / name[:2] / name
            for name in _compute_checksums(b"old orphan", b"young orphan", package.data)
        )
        for path in (old, used):
            os.utime(path, (1000, 1000))
        assert await collect_orphans(uploader.store, now=now_us()) == 1
        assert not old.exists()
        assert young.exists()
        assert used.exists()


def _compute_checksums(*contents: bytes) -> list[str]:
    return [Artifact(ident(), LINUX, content).checksum for content in contents]


@pytest.mark.asyncio
async def test_missing_blob_raises_not_found(tmp_path: Path) -> None:
    async with open_uploader(tmp_path) as uploader:
        package = await uploader.publish(artifact(tmp_path))
        uploader.store.blobs.remove(package.artifact.checksum)
        with pytest.raises(NotFoundError):
            uploader.store.blobs.open(package.artifact.checksum)


# --- both package formats


@pytest.mark.asyncio
@pytest.mark.parametrize("blocks_first", [False, True])
async def test_a_release_can_be_published_in_both_formats(
    tmp_path: Path, blocks_first: bool
) -> None:
    """In either order, `package.artifact` describes the file in Habitat's format."""
    async with open_uploader(tmp_path) as uploader:
        tar, blocks = artifact(tmp_path), artifact(tmp_path, blocks=True)
        for archive in (blocks, tar) if blocks_first else (tar, blocks):
            package = await uploader.publish(archive)
            for duplicate in (
                archive,
                artifact(tmp_path, content=b"other", blocks=archive is blocks),
            ):
                assert (await uploader.expect_rejection(duplicate)).data[
                    "checksum"
                ] == archive.checksum
        assert package.artifact.checksum == tar.checksum
        assert [package.get_file(format_) for format_ in (FORMAT, BLOCK_FORMAT)] == [
            PackageFile(archive.checksum, len(archive.data), str(KEY.key))
            for archive in (tar, blocks)
        ]
        actions = [
            entry.action
            for entry, _ in await uploader.store.read(
                lambda reader: reader.list_audit_entries(after=0, count=100)
            )
        ]
        assert actions.count("package.publish") == 2
        report = await check_store(uploader.store)
        assert (report.packages, report.findings) == (1, [])


@pytest.mark.asyncio
@pytest.mark.parametrize("blocks", [False, True])
async def test_second_format_must_have_the_same_contents(tmp_path: Path, blocks: bool) -> None:
    """A stolen token that may only publish would otherwise reach the hosts of the stable
    channel.
    """
    async with open_uploader(tmp_path) as uploader:
        first, other = (
            artifact(tmp_path, blocks=not blocks),
            artifact(tmp_path, content=b"other", blocks=blocks),
        )
        await uploader.publish(first)
        for forced in (False, True):
            error = await uploader.expect_rejection(other, forced=forced)
            assert status_of(error) == 409
            assert error.data["checksum"] == first.checksum
            # bin/it is the file that holds a test package's `content`.
            assert "with a different bin/it" in error.cause


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_each_format_is_verified_and_repaired_separately(tmp_path: Path) -> None:
    async with open_uploader(tmp_path) as uploader:
        tar, blocks = artifact(tmp_path), artifact(tmp_path, blocks=True)
        await uploader.publish(tar)
        await uploader.publish(blocks, forced=True)  # a new file, not a repair
        path = uploader.store.directory / "blobs" / blocks.checksum[:2] / blocks.checksum
        path.write_bytes(b"x" * len(blocks.data))
        (finding,) = (await check_store(uploader.store)).findings
        # A finding's `thing` names the damaged object.
        assert finding.thing == "acme/web/1.0/20260102030405 for x86_64-linux in Stead's format"
        assert (
            await uploader.expect_rejection(
                artifact(tmp_path, content=b"other", blocks=True), forced=True
            )
        ).data["text"] == "ds:up:4"
        await uploader.publish(blocks, forced=True)
        assert path.read_bytes() == blocks.data
        assert (await check_store(uploader.store)).findings == []


@ONLY_SQLITE
@pytest.mark.asyncio
@pytest.mark.parametrize("blocks_first", [False, True])
async def test_both_files_survive_garbage_collection(tmp_path: Path, blocks_first: bool) -> None:
    async with open_uploader(tmp_path) as uploader:
        tar, blocks = artifact(tmp_path), artifact(tmp_path, blocks=True)
        for package in (blocks, tar) if blocks_first else (tar, blocks):
            await uploader.publish(package)
        # The file in Stead's format is kept even if it looks old.
        os.utime(
            uploader.store.directory / "blobs" / blocks.checksum[:2] / blocks.checksum, (1000, 1000)
        )
        assert await collect_orphans(uploader.store, now=now_us()) == 0


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_upgrade_detects_which_packages_are_in_steads_format(
    tmp_path: Path,
) -> None:
    """Until the store is reopened, admin commands treat every package as being in Habitat's
    format.
    """
    async with open_uploader(tmp_path) as uploader:
        tar, blocks = artifact(tmp_path), artifact(tmp_path, ident("db"), blocks=True)
        for archive in (tar, blocks):
            await uploader.publish(archive)
    path = tmp_path / "data" / "depot.sqlite"
    # Simulate a catalog from before Stead's format existed.
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("DROP TABLE stead_files")

    async def list_stead_format_flags(store: Store) -> list[bool]:
        packages = [
            await store.read(
                lambda reader, item=archive: reader.get_package(item.ident, str(LINUX))
            )
            for archive in (tar, blocks)
        ]
        return [package is not None and package.stead_file is not None for package in packages]

    unmigrated = Store(
        tmp_path / "data", SqliteCatalog(path), DirectoryBlobs(tmp_path / "data"), lock_fd=-1
    )
    assert await list_stead_format_flags(unmigrated) == [False, False]
    assert (await check_store(unmigrated)).findings == []
    await unmigrated.close()
    # The first opening upgrades the catalog, and the second must change nothing.
    for _ in range(2):
        store = await asyncio.to_thread(open_store, tmp_path / "data")
        try:
            assert await list_stead_format_flags(store) == [False, True]
            assert (await check_store(store)).findings == []
        finally:
            await store.close()
