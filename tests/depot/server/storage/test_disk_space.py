"""No room is told apart from a failed disk, by errno where there is one and by trying where there
is none.
"""

from __future__ import annotations

import asyncio
import errno
import os
import resource
import sqlite3
from collections.abc import Callable
from pathlib import Path

import pytest

from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.storage import disk_space, sqlite
from depot.server.storage.disk_space import build_no_space_error, is_no_space, probe_write
from depot.server.storage.sqlite import open_catalog
from steadlib.errors import StorageError, UnavailableError
from steadlib.files import translate_os_errors
from tests.support.disks import fill, small_disk

Fails = Callable[[int | None], None]


def test_a_directory_with_room_has_no_reason_and_keeps_nothing(tmp_path: Path) -> None:
    """The probe leaves no file."""
    assert probe_write(tmp_path) is None
    assert list(tmp_path.iterdir()) == []


def test_a_full_disk_is_found_by_trying(tmp_path: Path) -> None:
    """To the last byte."""
    with small_disk(tmp_path / "disk", "1m") as disk:
        fill(disk / "hog")
        found = probe_write(disk)
        assert found is not None
        assert found.errno == errno.ENOSPC
        (disk / "hog").unlink()
        assert probe_write(disk) is None


def test_a_file_at_the_limit_of_its_size_is_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Small new files can still be written then."""
    (tmp_path / "large").write_bytes(bytes(100_000))
    monkeypatch.setattr(resource, "getrlimit", lambda _which: (120_000, 120_000))
    assert probe_write(tmp_path) is None
    found = probe_write(tmp_path, [tmp_path / "large", tmp_path / "absent"])
    assert found is not None
    assert found.errno == errno.EFBIG


def test_an_error_without_a_status_is_known_by_its_cause(tmp_path: Path) -> None:
    """Directories and locks are made by `hart`, which knows no HTTP."""
    with pytest.raises(StorageError) as caught, translate_os_errors(tmp_path):
        raise OSError(errno.EDQUOT, "")
    assert is_no_space(caught.value)
    assert is_no_space(build_no_space_error(tmp_path, OSError(errno.ENOSPC, "")))
    assert not is_no_space(StorageError("it", "is damaged"))


@pytest.fixture
def fails(monkeypatch: pytest.MonkeyPatch) -> Fails:
    """What a write beside the catalog says from now on."""

    def say(code: int | None) -> None:
        error = None if code is None else OSError(code, os.strerror(code))
        monkeypatch.setattr(sqlite, "probe_write", lambda *_: error)

    return say


@pytest.mark.asyncio
@pytest.mark.parametrize(
    "code", [sqlite3.SQLITE_IOERR_WRITE, sqlite3.SQLITE_IOERR_SHMSIZE, sqlite3.SQLITE_CANTOPEN]
)
@pytest.mark.parametrize("reason", [errno.EDQUOT, errno.EFBIG, errno.ENOSPC])
async def test_a_used_up_quota_is_no_failed_disk(
    tmp_path: Path, fails: Fails, code: int, reason: int
) -> None:
    """SQLite says "disk I/O error" for it. Changes work again when there is room, without a
    restart.
    """
    catalog = await asyncio.to_thread(open_catalog, tmp_path / "depot.sqlite")
    fails(reason)
    with pytest.raises(StorageError, match="no space left") as caught:
        await catalog.write(raising(code), by="x", at_us=1)
    assert caught.value.data["status"] == 507
    assert (
        await catalog.write(lambda writer: writer.ensure_account("alice"), by="x", at_us=1)
    ).name == "alice"
    await catalog.close()


@pytest.mark.asyncio
async def test_a_write_that_fails_is_judged_by_the_next_one(tmp_path: Path, fails: Fails) -> None:
    """A disk that writes again was full a moment ago; one that does not has failed, and is never
    trusted again.
    """
    catalog = await asyncio.to_thread(open_catalog, tmp_path / "depot.sqlite")
    fails(None)
    with pytest.raises(UnavailableError, match="could not be written"):
        await catalog.write(raising(sqlite3.SQLITE_IOERR_WRITE), by="x", at_us=1)
    assert not catalog.has_disk_failed
    fails(errno.EIO)
    with pytest.raises(StorageError, match="the disk failed"):
        await catalog.write(raising(sqlite3.SQLITE_IOERR_WRITE), by="x", at_us=1)
    assert catalog.has_disk_failed
    await catalog.close()


def raising(code: int) -> Callable[[SqliteWriter], None]:
    error = sqlite3.OperationalError("disk I/O error")
    error.sqlite_errorcode = code

    def change(_writer: SqliteWriter) -> None:
        raise error

    return change


def test_a_catalog_on_a_full_disk_says_so_and_opens_when_there_is_room(tmp_path: Path) -> None:
    """At the start SQLite has an I/O error for it too."""
    with small_disk(tmp_path / "disk", "1m") as disk:
        path = disk / "depot.sqlite"
        asyncio.run(open_catalog(path).close())
        fill(disk / "hog")
        with pytest.raises(StorageError, match="no space left on the device") as caught:
            open_catalog(path)
        assert f"df -h {disk}" in caught.value.next
        (disk / "hog").unlink()
        asyncio.run(open_catalog(path).close())


def test_the_probe_is_larger_than_what_sqlite_writes_at_once() -> None:
    """Else a quota with a few KiB left would pass for a broken disk."""
    assert disk_space.PROBE_BYTES > 32 * 1024
