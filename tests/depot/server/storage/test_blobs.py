"""Tests for the content-addressed blob store, which keeps package files in a directory.

An upload is first staged in `tmp/`, and then linked into `blobs/` under its checksum.
"""

from __future__ import annotations

import errno
import hashlib
import os
from pathlib import Path

import pytest

from depot.server.storage import blobs
from depot.server.storage.blobs import DirectoryBlobs
from steadlib import limits
from steadlib.errors import NotFoundError, StorageError
from tests.support.disks import small_disk


def checksum(data: bytes) -> str:
    return hashlib.blake2b(data, digest_size=32).hexdigest()


def store_blob(store: DirectoryBlobs, data: bytes, *, repair: bool = False) -> str:
    staged = store.stage()
    try:
        staged.write(data)
        store.store_staged(staged, repair=repair)
        return staged.checksum()
    finally:
        staged.discard()


def read_blob(store: DirectoryBlobs, name: str) -> bytes:
    with store.open(name) as blob:
        return blob.read()


def test_blob_is_stored_under_its_checksum(tmp_path: Path) -> None:
    store = DirectoryBlobs(tmp_path)
    name = store_blob(store, b"hello")
    assert name == checksum(b"hello")
    assert read_blob(store, name) == b"hello"
    assert (tmp_path / "blobs" / name[:2] / name).is_file()
    assert not list((tmp_path / "tmp").iterdir())


def test_identical_content_is_stored_once(tmp_path: Path) -> None:
    store = DirectoryBlobs(tmp_path)
    assert store_blob(store, b"hello") == store_blob(store, b"hello")
    assert [blob.size for blob in store.list_blobs(now_s=0.0)] == [5]


def test_store_syncs_the_file_then_links_it_then_syncs_the_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The order is the same when the blob already exists."""
    store, calls = DirectoryBlobs(tmp_path), []
    fsync, link = os.fsync, os.link

    def record_fsync(fd: int) -> None:
        path = Path(f"/proc/self/fd/{fd}").readlink()
        calls.append(f"fsync {path.parent.name if path.is_file() else path.name}")
        fsync(fd)

    def record_link(source: Path, target: Path) -> None:
        calls.append("link")
        link(source, target)

    monkeypatch.setattr(blobs.os, "fsync", record_fsync)
    monkeypatch.setattr(blobs.os, "link", record_link)
    store_blob(store, b"hello")
    prefix = checksum(b"hello")[:2]
    # "fsync tmp" is the staged file. `blobs` is synced because it gained a subdirectory.
    assert calls == ["fsync tmp", "fsync blobs", "link", f"fsync {prefix}"]
    calls.clear()
    store_blob(store, b"hello")
    assert calls == ["fsync tmp", "link", f"fsync {prefix}"]


def test_directory_created_by_a_concurrent_upload_is_synced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other upload may not have finished its own fsync."""
    store, synced = DirectoryBlobs(tmp_path), list[str]()
    (tmp_path / "blobs" / checksum(b"hello")[:2]).mkdir()
    fsync = os.fsync

    def record_fsync(fd: int) -> None:
        synced.append(Path(f"/proc/self/fd/{fd}").readlink().name)
        fsync(fd)

    monkeypatch.setattr(blobs.os, "fsync", record_fsync)
    store_blob(store, b"hello")
    # The first fsync is for the staged file.
    assert synced[1:] == ["blobs", checksum(b"hello")[:2]]


def test_staged_data_is_invisible_and_can_be_discarded(tmp_path: Path) -> None:
    store = DirectoryBlobs(tmp_path)
    staged = store.stage()
    staged.write(b"hello")
    assert not list(store.list_blobs(now_s=0.0))
    with pytest.raises(NotFoundError):
        store.open(staged.checksum())
    staged.discard()
    staged.discard()
    assert not list((tmp_path / "tmp").iterdir())


def test_storing_again_replaces_a_truncated_blob(tmp_path: Path) -> None:
    store = DirectoryBlobs(tmp_path)
    name = store_blob(store, b"hello")
    (tmp_path / "blobs" / name[:2] / name).write_bytes(b"he")
    store_blob(store, b"hello")
    assert read_blob(store, name) == b"hello"


def test_repair_replaces_a_corrupt_blob(tmp_path: Path) -> None:
    """Bit rot does not change the size, so only an explicit repair fixes it."""
    store = DirectoryBlobs(tmp_path)
    name = store_blob(store, b"hello")
    (tmp_path / "blobs" / name[:2] / name).write_bytes(b"jello")
    store_blob(store, b"hello")
    assert read_blob(store, name) == b"jello"
    store_blob(store, b"hello", repair=True)
    assert read_blob(store, name) == b"hello"


@pytest.mark.parametrize(
    "name", ["", "../../etc/passwd", "A" * 64, "0" * 63, "0" * 64 + "\n", "/" + "0" * 63]
)
def test_name_that_is_not_a_checksum_is_rejected(tmp_path: Path, name: str) -> None:
    """Names come from the database, so an invalid one is a bug."""
    with pytest.raises(AssertionError):
        DirectoryBlobs(tmp_path).open(name)


def test_symlink_is_not_followed(tmp_path: Path) -> None:
    """The store must not expose other files on the host."""
    store = DirectoryBlobs(tmp_path)
    name = store_blob(store, b"hello")
    path = tmp_path / "blobs" / name[:2] / name
    path.unlink()
    path.symlink_to("/etc/hostname")
    with pytest.raises(StorageError):
        store.open(name)


def test_staged_files_of_a_dead_process_are_removed(tmp_path: Path) -> None:
    store = DirectoryBlobs(tmp_path)
    name = store_blob(store, b"hello")
    abandoned = store.stage()
    abandoned.write(b"half")
    os.close(abandoned._fd)  # Simulate the process exiting.
    assert DirectoryBlobs(tmp_path).remove_staged_files() == 1
    assert not list((tmp_path / "tmp").iterdir())
    assert read_blob(store, name) == b"hello"


def test_listing_reports_age_by_mtime_and_ignores_unrelated_files(tmp_path: Path) -> None:
    """The age determines when an orphaned blob may be deleted."""
    store = DirectoryBlobs(tmp_path)
    name = store_blob(store, b"hello")
    os.utime(tmp_path / "blobs" / name[:2] / name, (1000, 1000))
    (tmp_path / "blobs" / "README").write_text("a stranger")
    (tmp_path / "blobs" / name[:2] / "notes").write_text("a stranger")
    assert [(blob.checksum, blob.age_s) for blob in store.list_blobs(now_s=4600.0)] == [
        (name, 3600.0)
    ]
    store.remove(name)
    store.remove(name)
    assert not list(store.list_blobs(now_s=0.0))


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT, errno.EFBIG])
def test_full_disk_is_a_recoverable_507(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    store = DirectoryBlobs(tmp_path)
    staged = store.stage()

    def fail_write(_fd: int, _data: bytes) -> int:
        raise OSError(code, os.strerror(code))

    with monkeypatch.context() as patched:
        patched.setattr(blobs.os, "write", fail_write)
        with pytest.raises(StorageError) as caught:
            staged.write(b"x")
    assert caught.value.data == {"status": 507}
    staged.discard()
    assert store_blob(store, b"hello")


def test_disk_space_is_reserved_for_the_catalog(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Uploads check the free space at the start and after every MiB."""
    store = DirectoryBlobs(tmp_path)
    staged = store.stage()
    monkeypatch.setattr(limits, "DISK_RESERVE", 1 << 60)
    staged.write(b"x" * (limits.MIB - 1))
    with pytest.raises(
        StorageError,
        match=r"no space left for packages: [0-9.]+ MiB is free, and the depot reserves [0-9]+ MiB",
    ):
        staged.write(b"x")
    staged.discard()
    with pytest.raises(StorageError, match="no space"):
        store.stage()
    assert not list((tmp_path / "tmp").iterdir())


def test_inode_exhaustion_is_reported(tmp_path: Path) -> None:
    """`df -h` shows free space in this case, so the hint suggests `df -i`."""
    with small_disk(tmp_path / "disk", "1m,nr_inodes=3") as disk:
        store = DirectoryBlobs(disk)
        with pytest.raises(StorageError, match="no free inodes") as caught:
            store.stage()
    assert caught.value.data == {"status": 507}
    assert f"df -i {disk}" in caught.value.next  # `next` is the suggested next step.


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT])
def test_out_of_space_during_fsync_is_recoverable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    """Some file systems report a full disk only at fsync.

    A retry writes new pages, so it is safe.
    """
    store = DirectoryBlobs(tmp_path)
    staged = store.stage()

    def fail(_fd: int) -> None:
        raise OSError(code, os.strerror(code))

    with monkeypatch.context() as patched:
        patched.setattr(blobs.os, "fsync", fail)
        with pytest.raises(StorageError, match="no space left") as caught:
            store.store_staged(staged)
    assert caught.value.data == {"status": 507}
    staged.discard()
    assert store_blob(store, b"hello")


@pytest.mark.parametrize("code", [errno.EMFILE, errno.EACCES])
def test_descriptor_and_permission_errors_are_recoverable(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    store = DirectoryBlobs(tmp_path)

    def fail_open(*_: object) -> int:
        raise OSError(code, os.strerror(code))

    with monkeypatch.context() as patched:
        patched.setattr(blobs.os, "open", fail_open)
        with pytest.raises(StorageError) as caught:
            store.stage()
    assert caught.value.data == {"status": 503}
    assert caught.value.next, "the error should suggest a next step"
    store.stage().discard()


def test_fsync_io_error_is_a_disk_failure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The kernel may have dropped the pages, so a second fsync could falsely succeed."""
    store = DirectoryBlobs(tmp_path)
    staged = store.stage()
    staged.write(b"hello")

    def fail(_fd: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(blobs.os, "fsync", fail)
    with pytest.raises(StorageError) as caught:
        store.store_staged(staged)
    assert caught.value.data["disk_failed"] is True
    assert not list(store.list_blobs(now_s=0.0))
    staged.discard()


def test_a_short_write_is_continued(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store = DirectoryBlobs(tmp_path)
    real = os.write
    staged = store.stage()
    with monkeypatch.context() as patched:
        patched.setattr(blobs.os, "write", lambda fd, data: real(fd, bytes(data[:3])))
        staged.write(b"hello world")
    store.store_staged(staged)
    assert read_blob(store, checksum(b"hello world")) == b"hello world"
