"""Tests for distinguishing a full disk from a failed disk.

The depot uses errno if it is available. Otherwise it probes the disk with a test write.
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
from tests.support.disks import fill_disk, small_disk
from tests.support.errors import raises_error

ProbeErrorSetter = Callable[[int | None], None]


def test_successful_probe_leaves_no_file(tmp_path: Path) -> None:
    assert probe_write(tmp_path) is None
    assert list(tmp_path.iterdir()) == []


def test_probe_detects_a_full_disk(tmp_path: Path) -> None:
    with small_disk(tmp_path / "disk", "1m") as disk:
        fill_disk(disk / "hog")
        error = probe_write(disk)
        assert error is not None
        assert error.errno == errno.ENOSPC
        (disk / "hog").unlink()
        assert probe_write(disk) is None


def test_probe_detects_a_file_near_the_size_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Small new files can still be written in this case."""
    (tmp_path / "large").write_bytes(bytes(100_000))
    monkeypatch.setattr(resource, "getrlimit", lambda _which: (120_000, 120_000))
    assert probe_write(tmp_path) is None
    # The second argument lists files that must be able to grow. `large` is 20 kB below the limit.
    error = probe_write(tmp_path, [tmp_path / "large", tmp_path / "absent"])
    assert error is not None
    assert error.errno == errno.EFBIG


def test_out_of_space_error_is_recognized_by_its_cause(tmp_path: Path) -> None:
    """Errors from the `hart` library, which creates directories and locks, have no HTTP status."""
    with pytest.raises(StorageError) as caught, translate_os_errors(tmp_path):
        raise OSError(errno.EDQUOT, "")
    assert is_no_space(caught.value)
    assert is_no_space(build_no_space_error(tmp_path, OSError(errno.ENOSPC, "")))
    assert not is_no_space(StorageError("it", "is damaged"))


@pytest.fixture
def set_probe_error(monkeypatch: pytest.MonkeyPatch) -> ProbeErrorSetter:
    """Provide a function that sets the errno of later probes, or None for success."""

    def set_error(code: int | None) -> None:
        error = None if code is None else OSError(code, os.strerror(code))
        monkeypatch.setattr(sqlite, "probe_write", lambda *_: error)

    return set_error


@pytest.mark.asyncio
@pytest.mark.parametrize(
    "code", [sqlite3.SQLITE_IOERR_WRITE, sqlite3.SQLITE_IOERR_SHMSIZE, sqlite3.SQLITE_CANTOPEN]
)
@pytest.mark.parametrize("reason", [errno.EDQUOT, errno.EFBIG, errno.ENOSPC])
async def test_exhausted_quota_is_recoverable(
    tmp_path: Path, set_probe_error: ProbeErrorSetter, code: int, reason: int
) -> None:
    """SQLite reports it as "disk I/O error". Writes must work again without a restart."""
    catalog = await asyncio.to_thread(open_catalog, tmp_path / "depot.sqlite")
    set_probe_error(reason)
    with pytest.raises(StorageError, match="no space left") as caught:
        await catalog.write(make_failing_write(code), by="x", at_us=1)
    assert caught.value.data["status"] == 507
    assert (
        await catalog.write(lambda writer: writer.ensure_account("alice"), by="x", at_us=1)
    ).name == "alice"
    await catalog.close()


@pytest.mark.asyncio
async def test_write_error_is_classified_by_a_probe(
    tmp_path: Path, set_probe_error: ProbeErrorSetter
) -> None:
    """If the probe succeeds, the disk was briefly full. If it gets EIO, the disk has failed."""
    catalog = await asyncio.to_thread(open_catalog, tmp_path / "depot.sqlite")
    set_probe_error(None)
    with pytest.raises(UnavailableError, match="could not be written"):
        await catalog.write(make_failing_write(sqlite3.SQLITE_IOERR_WRITE), by="x", at_us=1)
    assert not catalog.has_disk_failed
    set_probe_error(errno.EIO)
    with raises_error("storage", disk_failed=True):
        await catalog.write(make_failing_write(sqlite3.SQLITE_IOERR_WRITE), by="x", at_us=1)
    assert catalog.has_disk_failed
    await catalog.close()


def make_failing_write(code: int) -> Callable[[SqliteWriter], None]:
    error = sqlite3.OperationalError("disk I/O error")
    error.sqlite_errorcode = code

    def change(_writer: SqliteWriter) -> None:
        raise error

    return change


def test_opening_a_catalog_on_a_full_disk_reports_no_space(tmp_path: Path) -> None:
    """SQLite reports only a generic I/O error at startup."""
    with small_disk(tmp_path / "disk", "1m") as disk:
        path = disk / "depot.sqlite"
        asyncio.run(open_catalog(path).close())
        fill_disk(disk / "hog")
        with pytest.raises(StorageError, match="no space left on the device") as caught:
            open_catalog(path)
        # An error's `next` is the suggested next step.
        assert f"df -h {disk}" in caught.value.next
        (disk / "hog").unlink()
        asyncio.run(open_catalog(path).close())


def test_the_probe_is_larger_than_what_sqlite_writes_at_once() -> None:
    """Otherwise a quota with a few KiB left would be mistaken for a failed disk."""
    assert disk_space.PROBE_BYTES > 32 * 1024
