"""Publishing: the rules as functions, and the order with a real store."""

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
from tests.support.depot.artifacts import KEY, OTHER, STRANGER, Artifact, artifact, ident
from tests.support.depot.counter import counter

pytestmark = pytest.mark.usefixtures("storage")
OBJECTS = True
ONLY_SQLITE = pytest.mark.parametrize("storage", ["sqlite"], indirect=True)
LINUX = Target.X86_64_LINUX


# --- rules


@ONLY_SQLITE
def test_a_row_says_what_the_metafiles_say() -> None:
    """Type in Builder's words, dependencies as texts."""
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
def test_an_artifact_that_is_not_what_the_url_says_is_refused(
    meta: Metadata, earlier: str | None, text: str
) -> None:
    """With Builder's texts, which its client shows."""
    wanted = UploadParameters(ident=ident(), target=LINUX, checksum="0" * 64)
    with pytest.raises(InputError) as caught:
        publish.build_artifact_metadata(
            wanted, KEY.key, meta, checksum="0" * 64, size=3, earlier_type=earlier
        )
    assert caught.value.data["text"] == text
    assert status_of(caught.value) == 422


# --- the order


@pytest.mark.asyncio
async def test_a_good_artifact_is_published_with_its_bytes(tmp_path: Path) -> None:
    """Row, blob, unstable, audit."""
    async with counter(tmp_path) as shop:
        made = artifact(tmp_path, content=b"x" * 5000)
        package = await shop.publish(made, announced=len(made.data))
        assert (package.artifact.checksum, package.artifact.size, package.channels) == (
            made.checksum,
            len(made.data),
            ("unstable",),
        )
        with shop.store.blobs.open(made.checksum) as blob:
            assert blob.read() == made.data
        assert not list((shop.store.directory / "tmp").iterdir())


@pytest.mark.asyncio
async def test_publish_refuses_an_artifact_whose_checksum_was_announced_wrong(
    tmp_path: Path,
) -> None:
    """422 ds:up:3."""
    async with counter(tmp_path) as shop:
        error = await shop.refusal(artifact(tmp_path), checksum="0" * 64)
        assert (status_of(error), error.data["text"]) == (422, "ds:up:3")


@pytest.mark.asyncio
async def test_publish_refuses_a_key_that_was_not_uploaded_for_the_origin(tmp_path: Path) -> None:
    """It is named for the origin, but nobody gave it to us."""
    async with counter(tmp_path) as shop:
        error = await shop.refusal(artifact(tmp_path, key=STRANGER))
        assert isinstance(error, TrustError)
        assert "is not uploaded" in error.cause


@pytest.mark.asyncio
async def test_publish_refuses_a_key_of_another_origin(tmp_path: Path) -> None:
    """Even when that origin exists here, with that key."""
    async with counter(tmp_path) as shop:
        await shop.store.write(
            lambda writer: writer.add_origin("evil", shop.clerk.account_id), by="alice"
        )
        await shop.store.write(
            lambda writer: writer.add_key("evil", OTHER.key.revision, OTHER.public.text()),
            by="alice",
        )
        assert isinstance(await shop.refusal(artifact(tmp_path, key=OTHER)), TrustError)


@pytest.mark.asyncio
async def test_publish_refuses_any_flipped_byte(tmp_path: Path) -> None:
    """Also when the uploader announces the checksum of the damaged file."""
    async with counter(tmp_path) as shop:
        made = artifact(tmp_path)
        for place in range(0, len(made.data), 97):
            flipped = bytearray(made.data)
            flipped[place] ^= 1
            bad = Artifact(made.ident, made.target, bytes(flipped))
            assert status_of(await shop.refusal(bad)) == 422, place
        assert await shop.publish(made)


@pytest.mark.asyncio
async def test_publish_refuses_a_truncated_artifact(tmp_path: Path) -> None:
    """Any shorter file, announced as it is."""
    async with counter(tmp_path) as shop:
        made = artifact(tmp_path)
        for length in (0, 1, 50, 300, len(made.data) - 1):
            assert (
                status_of(await shop.refusal(Artifact(made.ident, made.target, made.data[:length])))
                == 422
            ), length


@pytest.mark.asyncio
async def test_publish_refuses_an_ident_or_target_other_than_in_the_url(tmp_path: Path) -> None:
    """The overwrite bypass of Builder: a claimed target that is not the artifact's."""
    async with counter(tmp_path) as shop:
        made = artifact(tmp_path)
        await shop.publish(made)
        assert (await shop.refusal(made, target=Target.AARCH64_LINUX)).data["text"] == "ds:up:1"
        assert (await shop.refusal(made, ident=ident("db"))).data["text"] == "ds:up:6"
        assert isinstance(await shop.refusal(made, target=None), ConflictError)


@pytest.mark.asyncio
async def test_publish_refuses_more_than_the_cap(tmp_path: Path) -> None:
    """Announced or not."""
    async with counter(tmp_path, 2000) as shop:
        made = artifact(tmp_path, content=os.urandom(4000))
        assert isinstance(await shop.refusal(made, announced=len(made.data)), LimitError)
        assert status_of(await shop.refusal(made)) == 413


@pytest.mark.asyncio
async def test_a_second_upload_is_409_and_says_what_is_there(tmp_path: Path) -> None:
    """Whatever its bytes are: Habitat's client takes it for "already there", ours compares the
    checksum.
    """
    async with counter(tmp_path) as shop:
        first, second = artifact(tmp_path), artifact(tmp_path, content=b"other")
        await shop.publish(first)
        for made in (first, second):
            error = await shop.refusal(made)
            assert status_of(error) == 409
            assert error.data["checksum"] == first.checksum


@pytest.mark.asyncio
async def test_fifty_uploads_of_one_ident_at_once_give_one_winner(tmp_path: Path) -> None:
    """One is published, the stored bytes are its own, the others are 409 and leave no blob."""
    async with counter(tmp_path) as shop:
        offered = [artifact(tmp_path, content=f"variant {number}".encode()) for number in range(50)]
        outcomes = await asyncio.gather(
            *(shop.publish(made) for made in offered), return_exceptions=True
        )
        won = [outcome for outcome in outcomes if isinstance(outcome, Package)]
        assert len(won) == 1
        assert all(
            isinstance(outcome, Package)
            or (isinstance(outcome, SteadError) and status_of(outcome) == 409)
            for outcome in outcomes
        )
        assert [found.checksum for found in shop.store.blobs.list_blobs(0.0)] == [
            won[0].artifact.checksum
        ]
        assert offered[outcomes.index(won[0])].checksum == won[0].artifact.checksum


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_forced_puts_the_same_bytes_back_and_refuses_others(tmp_path: Path) -> None:
    """Repair after bit rot; never a way to change what is published."""
    async with counter(tmp_path) as shop:
        made, other = artifact(tmp_path), artifact(tmp_path, content=b"other")
        await shop.publish(made)
        (path,) = (shop.store.directory / "blobs").glob("*/*")
        path.write_bytes(b"x" * len(made.data))
        assert (await shop.refusal(other, forced=True)).data["text"] == "ds:up:4"
        assert (await shop.publish(made, forced=True)).artifact.checksum == made.checksum
        assert path.read_bytes() == made.data
        (entry, _) = (
            await shop.store.read(lambda reader: reader.list_audit_entries(after=0, count=100))
        )[-1]
        assert entry.action == "package.repair"


@pytest.mark.asyncio
async def test_a_full_disk_refuses_with_507_and_recovers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without a restart."""

    def full(_fd: int, _data: bytes) -> int:
        raise OSError(errno.ENOSPC, "No space left on device")

    async with counter(tmp_path) as shop:
        made = artifact(tmp_path)
        with monkeypatch.context() as patched:
            patched.setattr(blobs.os, "write", full)
            assert status_of(await shop.refusal(made)) == 507
        assert await shop.publish(made)


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_a_failed_fsync_makes_the_depot_read_only(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Never tried again in this process, also when the disk claims to be well."""

    def fail(_fd: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    async with counter(tmp_path) as shop:
        made = artifact(tmp_path)
        with monkeypatch.context() as patched:
            patched.setattr(blobs.os, "fsync", fail)
            error = await shop.refusal(made)
            assert isinstance(error, StorageError)
            assert status_of(error) == 503
        assert shop.store.read_only
        assert isinstance(await shop.refusal(made), UnavailableError)
        assert await shop.store.read(lambda reader: reader.get_origin("acme")) is not None


@pytest.mark.asyncio
async def test_a_disk_that_cannot_remove_has_failed_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """EIO of unlink is no bug of ours and no success: 503, nothing published, read-only."""

    def fail(_path: Path, *, missing_ok: bool = False) -> None:
        raise OSError(errno.EIO, "Input/output error")

    async with counter(tmp_path) as shop:
        made = artifact(tmp_path)
        with monkeypatch.context() as patched:
            patched.setattr(blobs.Path, "unlink", fail)
            with pytest.raises(StorageError) as caught:
                await shop.publish(made)
            assert status_of(caught.value) == 503
        assert shop.store.read_only
        assert (
            await shop.store.read(lambda reader: reader.get_package(made.ident, str(made.target)))
            is None
        )


@pytest.mark.asyncio
async def test_an_upload_that_is_abandoned_leaves_nothing(tmp_path: Path) -> None:
    """Cancelled at any point while its body comes."""
    async with counter(tmp_path) as shop:
        started = asyncio.Event()

        async def endless() -> AsyncIterator[bytes]:
            while True:
                yield b"x" * 1000
                started.set()
                await asyncio.sleep(0)

        wanted = UploadParameters(ident=ident(), target=LINUX, checksum="0" * 64)
        upload = asyncio.ensure_future(
            shop.publisher.publish(wanted, endless(), by=shop.clerk, announced=None)
        )
        await started.wait()
        upload.cancel()
        with pytest.raises((asyncio.CancelledError, LimitError)):
            await upload
        assert not list((shop.store.directory / "tmp").iterdir())
        assert await shop.publish(artifact(tmp_path))


@pytest.mark.asyncio
async def test_only_so_many_uploads_are_under_way(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """One more is 503, which clients try again."""
    monkeypatch.setattr(limits, "CONCURRENT_UPLOADS_MAX", 0)
    async with counter(tmp_path) as shop:
        assert status_of(await shop.refusal(artifact(tmp_path))) == 503


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_orphans_go_after_a_day_and_packages_stay(tmp_path: Path) -> None:
    """A crash between link and commit leaves a blob that nobody refers to."""
    async with counter(tmp_path) as shop:
        made = artifact(tmp_path)
        await shop.publish(made)
        for content in (b"old orphan", b"young orphan"):
            staged = shop.store.blobs.stage()
            staged.write(content)
            shop.store.blobs.store_staged(staged)
        old, young, used = (
            shop.store.directory / "blobs" / name[:2] / name
            for name in _names(b"old orphan", b"young orphan", made.data)
        )
        for path in (old, used):
            os.utime(path, (1000, 1000))
        assert await collect_orphans(shop.store, now=now_us()) == 1
        assert (old.exists(), young.exists(), used.exists()) == (False, True, True)


def _names(*contents: bytes) -> list[str]:
    return [Artifact(ident(), LINUX, content).checksum for content in contents]


@pytest.mark.asyncio
async def test_a_package_whose_blob_is_gone_is_not_found(tmp_path: Path) -> None:
    """A missing file is said to be missing, not read as empty."""
    async with counter(tmp_path) as shop:
        package = await shop.publish(artifact(tmp_path))
        shop.store.blobs.remove(package.artifact.checksum)
        with pytest.raises(NotFoundError):
            shop.store.blobs.open(package.artifact.checksum)


# --- both package formats


@pytest.mark.asyncio
@pytest.mark.parametrize("blocks_first", [False, True])
async def test_a_release_can_be_published_in_both_formats(
    tmp_path: Path, blocks_first: bool
) -> None:
    """In any order. `new` has Habitat's file, and both are kept and verified."""
    async with counter(tmp_path) as shop:
        tar, blocks = artifact(tmp_path), artifact(tmp_path, blocks=True)
        for made in (blocks, tar) if blocks_first else (tar, blocks):
            package = await shop.publish(made)
            for again in (made, artifact(tmp_path, content=b"other", blocks=made is blocks)):
                assert (await shop.refusal(again)).data["checksum"] == made.checksum
        assert package.artifact.checksum == tar.checksum
        assert [package.get_file(format_) for format_ in (FORMAT, BLOCK_FORMAT)] == [
            PackageFile(made.checksum, len(made.data), str(KEY.key)) for made in (tar, blocks)
        ]
        actions = [
            entry.action
            for entry, _ in await shop.store.read(
                lambda reader: reader.list_audit_entries(after=0, count=100)
            )
        ]
        assert actions.count("package.publish") == 2
        report = await check_store(shop.store)
        assert (report.packages, report.findings) == (1, [])


@pytest.mark.asyncio
@pytest.mark.parametrize("blocks", [False, True])
async def test_the_other_format_cannot_change_a_release(tmp_path: Path, blocks: bool) -> None:
    """A stolen token that may only publish would otherwise reach the hosts of the stable
    channel.
    """
    async with counter(tmp_path) as shop:
        first, other = (
            artifact(tmp_path, blocks=not blocks),
            artifact(tmp_path, content=b"other", blocks=blocks),
        )
        await shop.publish(first)
        for forced in (False, True):
            error = await shop.refusal(other, forced=forced)
            assert status_of(error) == 409
            assert error.data["checksum"] == first.checksum
            assert "with a different bin/it" in error.cause


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_both_files_are_repaired_and_checked(tmp_path: Path) -> None:
    """Each by its own bytes only."""
    async with counter(tmp_path) as shop:
        tar, blocks = artifact(tmp_path), artifact(tmp_path, blocks=True)
        await shop.publish(tar)
        await shop.publish(blocks, forced=True)  # a new file, not a repair
        path = shop.store.directory / "blobs" / blocks.checksum[:2] / blocks.checksum
        path.write_bytes(b"x" * len(blocks.data))
        (finding,) = (await check_store(shop.store)).findings
        assert finding.thing == "acme/web/1.0/20260102030405 for x86_64-linux in Stead's format"
        assert (
            await shop.refusal(artifact(tmp_path, content=b"other", blocks=True), forced=True)
        ).data["text"] == "ds:up:4"
        await shop.publish(blocks, forced=True)
        assert path.read_bytes() == blocks.data
        assert (await check_store(shop.store)).findings == []


@ONLY_SQLITE
@pytest.mark.asyncio
@pytest.mark.parametrize("blocks_first", [False, True])
async def test_an_earlier_release_of_the_depot_keeps_both_files(
    tmp_path: Path, blocks_first: bool
) -> None:
    """It removes blobs that are older than a day and not in the table `packages`. And this one
    keeps what it refers to.
    """
    async with counter(tmp_path) as shop:
        tar, blocks = artifact(tmp_path), artifact(tmp_path, blocks=True)
        for made in (blocks, tar) if blocks_first else (tar, blocks):
            await shop.publish(made)
        named = {tar.checksum}
        removed = [
            blob
            for blob in shop.store.blobs.list_blobs(now_us() / 1e6 + 3e5)
            if blob.age_s > limits.ORPHAN_AGE_S and blob.checksum not in named
        ]
        assert removed == []
        os.utime(
            shop.store.directory / "blobs" / blocks.checksum[:2] / blocks.checksum, (1000, 1000)
        )
        assert await collect_orphans(shop.store, now=now_us()) == 0


@ONLY_SQLITE
@pytest.mark.asyncio
async def test_a_catalog_of_an_earlier_version_learns_which_packages_are_in_steads_format(
    tmp_path: Path,
) -> None:
    """Once, when it is opened; until then a command beside the running depot takes every package
    for Habitat's.
    """
    async with counter(tmp_path) as shop:
        tar, blocks = artifact(tmp_path), artifact(tmp_path, ident("db"), blocks=True)
        for made in (tar, blocks):
            await shop.publish(made)
    path = tmp_path / "data" / "depot.sqlite"
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("DROP TABLE stead_files")

    async def published(store: Store) -> list[bool]:
        found = [
            await store.read(lambda reader, each=made: reader.get_package(each.ident, str(LINUX)))
            for made in (tar, blocks)
        ]
        return [package is not None and package.stead_file is not None for package in found]

    beside = Store(tmp_path / "data", SqliteCatalog(path), DirectoryBlobs(tmp_path / "data"), -1)
    assert await published(beside) == [False, False]
    assert (await check_store(beside)).findings == []
    await beside.close()
    for _ in range(2):
        store = await asyncio.to_thread(open_store, tmp_path / "data")
        try:
            assert await published(store) == [False, True]
            assert (await check_store(store)).findings == []
        finally:
            await store.close()
