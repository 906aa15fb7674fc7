"""Artifacts by content, in a directory."""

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


def keep(store: DirectoryBlobs, data: bytes, *, repair: bool = False) -> str:
    staged = store.stage()
    try:
        staged.write(data)
        store.store_staged(staged, repair=repair)
        return staged.checksum()
    finally:
        staged.discard()


def read(store: DirectoryBlobs, name: str) -> bytes:
    with store.open(name) as blob:
        return blob.read()


def test_a_blob_is_named_by_its_content(tmp_path: Path) -> None:
    """And nothing is left in the place for uploads."""
    store = DirectoryBlobs(tmp_path)
    name = keep(store, b"hello")
    assert name == checksum(b"hello")
    assert read(store, name) == b"hello"
    assert (tmp_path / "blobs" / name[:2] / name).is_file()
    assert not list((tmp_path / "tmp").iterdir())


def test_the_same_content_is_kept_once(tmp_path: Path) -> None:
    """Keeping it again is fine."""
    store = DirectoryBlobs(tmp_path)
    assert keep(store, b"hello") == keep(store, b"hello")
    assert [found.size for found in store.list_blobs(0.0)] == [5]


def test_a_blob_is_on_disk_before_it_has_a_name_and_its_name_before_keep_returns(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Fsync of the file, link, fsync of the directory, also when the name is there already."""
    store, seen = DirectoryBlobs(tmp_path), []
    fsync, link = os.fsync, os.link

    def told_fsync(fd: int) -> None:
        path = Path(f"/proc/self/fd/{fd}").readlink()
        seen.append(f"fsync {path.parent.name if path.is_file() else path.name}")
        fsync(fd)

    def told_link(source: Path, target: Path) -> None:
        seen.append("link")
        link(source, target)

    monkeypatch.setattr(blobs.os, "fsync", told_fsync)
    monkeypatch.setattr(blobs.os, "link", told_link)
    keep(store, b"hello")
    aa = checksum(b"hello")[:2]
    assert seen == ["fsync tmp", "fsync blobs", "link", f"fsync {aa}"]
    seen.clear()
    keep(store, b"hello")
    assert seen == ["fsync tmp", "link", f"fsync {aa}"]


def test_a_directory_that_another_upload_has_just_made_is_on_disk_before_its_blobs_are(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That upload may still be at its fsync."""
    store, synced = DirectoryBlobs(tmp_path), list[str]()
    (tmp_path / "blobs" / checksum(b"hello")[:2]).mkdir()
    fsync = os.fsync

    def told_fsync(fd: int) -> None:
        synced.append(Path(f"/proc/self/fd/{fd}").readlink().name)
        fsync(fd)

    monkeypatch.setattr(blobs.os, "fsync", told_fsync)
    keep(store, b"hello")
    assert synced[1:] == ["blobs", checksum(b"hello")[:2]]


def test_nothing_has_the_name_before_it_is_kept(tmp_path: Path) -> None:
    """Staged bytes are nobody's blob, and discarding them leaves nothing."""
    store = DirectoryBlobs(tmp_path)
    staged = store.stage()
    staged.write(b"hello")
    assert not list(store.list_blobs(0.0))
    with pytest.raises(NotFoundError):
        store.open(staged.checksum())
    staged.discard()
    staged.discard()
    assert not list((tmp_path / "tmp").iterdir())


def test_a_blob_that_was_cut_short_is_put_right_by_the_same_content(tmp_path: Path) -> None:
    """Something other than us truncated it."""
    store = DirectoryBlobs(tmp_path)
    name = keep(store, b"hello")
    (tmp_path / "blobs" / name[:2] / name).write_bytes(b"he")
    keep(store, b"hello")
    assert read(store, name) == b"hello"


def test_repair_replaces_what_has_the_name(tmp_path: Path) -> None:
    """Bit rot does not change the size, so only a repair gets rid of it."""
    store = DirectoryBlobs(tmp_path)
    name = keep(store, b"hello")
    (tmp_path / "blobs" / name[:2] / name).write_bytes(b"jello")
    keep(store, b"hello")
    assert read(store, name) == b"jello"
    keep(store, b"hello", repair=True)
    assert read(store, name) == b"hello"


@pytest.mark.parametrize(
    "name", ["", "../../etc/passwd", "A" * 64, "0" * 63, "0" * 64 + "\n", "/" + "0" * 63]
)
def test_only_a_hash_becomes_a_path(tmp_path: Path, name: str) -> None:
    """Names come from the catalog; anything else there is our own bug."""
    with pytest.raises(AssertionError):
        DirectoryBlobs(tmp_path).open(name)


def test_a_link_in_the_place_of_a_blob_is_not_followed(tmp_path: Path) -> None:
    """Nobody reads other files of the host through the store."""
    store = DirectoryBlobs(tmp_path)
    name = keep(store, b"hello")
    path = tmp_path / "blobs" / name[:2] / name
    path.unlink()
    path.symlink_to("/etc/hostname")
    with pytest.raises(StorageError):
        store.open(name)


def test_what_a_dead_process_staged_is_swept(tmp_path: Path) -> None:
    """Blobs are not touched."""
    store = DirectoryBlobs(tmp_path)
    name = keep(store, b"hello")
    left = store.stage()
    left.write(b"half")
    os.close(left._fd)  # as the end of its process does
    assert DirectoryBlobs(tmp_path).remove_staged_files() == 1
    assert not list((tmp_path / "tmp").iterdir())
    assert read(store, name) == b"hello"


def test_the_age_of_a_blob_counts_from_its_writing(tmp_path: Path) -> None:
    """It decides when an orphan may go; strangers' files in the store are nobody's blobs."""
    store = DirectoryBlobs(tmp_path)
    name = keep(store, b"hello")
    os.utime(tmp_path / "blobs" / name[:2] / name, (1000, 1000))
    (tmp_path / "blobs" / "README").write_text("a stranger")
    (tmp_path / "blobs" / name[:2] / "notes").write_text("a stranger")
    assert [(found.checksum, found.age_s) for found in store.list_blobs(4600.0)] == [(name, 3600.0)]
    store.remove(name)
    store.remove(name)
    assert not list(store.list_blobs(0.0))


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT, errno.EFBIG])
def test_a_full_disk_is_507_and_no_failed_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    """It works again when there is space."""
    store = DirectoryBlobs(tmp_path)
    staged = store.stage()

    def full(_fd: int, _data: bytes) -> int:
        raise OSError(code, os.strerror(code))

    with monkeypatch.context() as patched:
        patched.setattr(blobs.os, "write", full)
        with pytest.raises(StorageError) as caught:
            staged.write(b"x")
    assert caught.value.data == {"status": 507}
    staged.discard()
    assert keep(store, b"hello")


def test_the_last_of_the_disk_is_left_for_the_catalog(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Uploads stop before the disk is full, at their start and every MiB."""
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


def test_a_disk_without_inodes_is_told_as_such(tmp_path: Path) -> None:
    """`df -h` shows free space there."""
    with small_disk(tmp_path / "disk", "1m,nr_inodes=3") as disk:
        store = DirectoryBlobs(disk)
        with pytest.raises(StorageError, match="no free inodes") as caught:
            store.stage()
    assert (caught.value.data, f"df -i {disk}" in caught.value.next) == ({"status": 507}, True)


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT])
def test_an_fsync_without_room_is_no_failed_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    """Some file systems find out that late. What was staged is dropped, and the next try writes new
    pages.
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
    assert keep(store, b"hello")


@pytest.mark.parametrize("code", [errno.EMFILE, errno.EACCES])
def test_what_is_no_fault_of_the_disk_does_not_stop_the_depot(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    """Too many open files for a moment, or a directory of another owner."""
    store = DirectoryBlobs(tmp_path)

    def refused(*_: object) -> int:
        raise OSError(code, os.strerror(code))

    with monkeypatch.context() as patched:
        patched.setattr(blobs.os, "open", refused)
        with pytest.raises(StorageError) as caught:
            store.stage()
    assert (caught.value.data, bool(caught.value.next)) == ({"status": 503}, True)
    store.stage().discard()


def test_a_failed_fsync_is_a_failed_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The kernel may have dropped the pages; a second fsync would lie."""
    store = DirectoryBlobs(tmp_path)
    staged = store.stage()
    staged.write(b"hello")

    def fail(_fd: int) -> None:
        raise OSError(errno.EIO, "Input/output error")

    monkeypatch.setattr(blobs.os, "fsync", fail)
    with pytest.raises(StorageError) as caught:
        store.store_staged(staged)
    assert caught.value.data["disk_failed"] is True
    assert not list(store.list_blobs(0.0))
    staged.discard()


def test_a_short_write_is_continued(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The kernel may take less than it was given."""
    store = DirectoryBlobs(tmp_path)
    real = os.write
    staged = store.stage()
    with monkeypatch.context() as patched:
        patched.setattr(blobs.os, "write", lambda fd, data: real(fd, bytes(data[:3])))
        staged.write(b"hello world")
    store.store_staged(staged)
    assert read(store, checksum(b"hello world")) == b"hello world"
