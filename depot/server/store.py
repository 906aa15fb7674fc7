"""Access to a depot's catalog and blobs, and locking of its data directory.

The data directory contains:

    depot.sqlite       the catalog, which is the depot's database
    blobs/XX/CHECKSUM  the blobs, which are the package files
    tmp/               uploads in progress
    patches/           cached patches between releases, which are safe to delete
    LOCK               locked with flock by the only process that may write
    admin.sock         the running server's socket for `stead depot token`
    storage.json       the location of external storage, if any (see storage/locations.py)

Opening the store takes the lock, deletes temporary files left by a killed process, and opens the
catalog. After a disk failure, the store is read-only until it is reopened.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

from depot.server.channel_watch import ChannelWatch, get_long_poll_limit
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.storage import locations
from depot.server.storage.blobs import DirectoryBlobs
from depot.server.storage.failure import StorageUnavailableError
from depot.server.storage.filesystem import check_local
from depot.server.storage.health import StorageHealth
from depot.server.storage.interfaces import Blobs, Catalog
from depot.server.storage.locations import StorageLocations
from depot.server.storage.sqlite import SqliteCatalog, open_catalog
from hart.artifact import BLOCK_FORMAT
from steadlib.about import advise_extra
from steadlib.errors import ConflictError, NotFoundError, StorageError
from steadlib.files import inherit_owner, make_dirs, translate_os_errors

if TYPE_CHECKING:
    from depot.server.storage.objects import ObjectBlobs

# The number of threads that write and verify uploads, enough to saturate a disk and two cores.
PUBLISH_THREADS: Final = 4


class Store:
    """A depot's catalog and blob store. Use `open_store` to create an instance."""

    def __init__(self, directory: Path, catalog: Catalog, blobs: Blobs, lock_fd: int) -> None:
        self.directory = directory
        self.catalog = catalog
        self.blobs = blobs
        # The same object as `blobs` if that is an object store, and otherwise None.
        self.object_blobs = (
            None if isinstance(blobs, DirectoryBlobs) else cast("ObjectBlobs", blobs)
        )
        self.channel_watch = ChannelWatch(get_long_poll_limit())
        self.publish_executor = ThreadPoolExecutor(PUBLISH_THREADS, thread_name_prefix="publish")
        self.write_health = StorageHealth()  # The outcome of the last catalog write.
        self._lock_fd = (
            lock_fd  # The descriptor that holds the directory's lock, or -1 if none does.
        )

    async def read[T](self, query: Callable[[SqliteReader], T]) -> T:
        return await self.catalog.read(query)

    async def read_inline[T](self, query: Callable[[SqliteReader], T]) -> T:
        """Run a small index lookup without a worker thread."""
        return await self.catalog.read_inline(query)

    async def write[T](self, change: Callable[[SqliteWriter], T], *, by: str) -> T:
        """Run one write transaction on behalf of an account.

        Raise UnavailableError if the store is read-only after a disk failure.
        """
        try:
            result, changed = await self.catalog.write(
                lambda writer: (change(writer), writer.changed_packages), by=by, at_us=now_us()
            )
        except (StorageError, StorageUnavailableError) as error:
            self.write_health.record(error)
            raise
        self.write_health.record(None)
        self.channel_watch.notify(changed)
        return result

    def watch_changes(self) -> None:
        """Start notifying long-poll requests of changes by servers that share the catalog."""
        self.catalog.watch_changes(self.channel_watch.notify)

    @property
    def read_only(self) -> bool:
        return self.catalog.has_disk_failed

    def record_failure(self, error: StorageError) -> None:
        """Make the store read-only if the error is a disk failure."""
        if error.data.get("disk_failed"):
            self.catalog.has_disk_failed = True

    async def check_files(self) -> None:
        """Check that the configured blob store holds the catalog's packages.

        Raise StorageError if it does not, or if an object store rejects writes. A depot that is
        stored entirely on the local disk is not checked.
        """
        if self.catalog.shared or self.object_blobs is not None:
            newest = await self.read(get_newest_checksums)
            await asyncio.to_thread(self.blobs.check_reading, newest)
        if self.object_blobs is not None:
            await asyncio.to_thread(self.object_blobs.check_writing)

    async def close(self) -> None:
        await asyncio.to_thread(self.publish_executor.shutdown)
        await self.catalog.close()
        if self._lock_fd >= 0:
            os.close(self._lock_fd)


def get_newest_checksums(reader: SqliteReader) -> list[str]:
    """Return the checksums of the newest few packages, enough to identify their store."""
    return [
        row["checksum"]
        for row in reader.fetch_all("SELECT checksum FROM packages ORDER BY id DESC LIMIT 3")
    ]


def open_store(directory: Path, storage_locations: StorageLocations | None = None) -> Store:
    """Open or create a depot's store. This call blocks.

    `storage_locations` defaults to the storage locations that were last used. Raise ConflictError
    if another process is using the directory.
    """
    make_dirs(directory, mode=0o700, inherits_owner=True)
    with suppress(OSError):  # A sandbox may hide /proc.
        check_local(
            directory.resolve(), Path("/proc/self/mountinfo").read_text(errors="surrogateescape")
        )
    return _open_locked(
        directory, take_lock(directory), storage_locations or locations.load_locations(directory)
    )


def _open_locked(directory: Path, lock_fd: int, storage_locations: StorageLocations) -> Store:
    try:
        locations.check_no_hidden_data(directory, storage_locations)
        blobs = _open_blobs(directory, storage_locations)
        blobs.remove_staged_files()

        def is_stead_format(checksum: str) -> bool:
            with suppress(NotFoundError), blobs.open(checksum) as blob:
                return blob.read(len(BLOCK_FORMAT)) == BLOCK_FORMAT.encode()
            return False

        catalog: Catalog = (
            _open_shared_catalog(storage_locations)
            if storage_locations.catalog
            else open_catalog(directory / locations.CATALOG_FILE, is_stead_format)
        )
        locations.save_locations(directory, storage_locations)
        return Store(directory, catalog, blobs, lock_fd)
    except BaseException:
        os.close(lock_fd)
        raise


def open_for_reading(directory: Path, storage_locations: StorageLocations | None = None) -> Store:
    """Open an existing store for reading, even if a server is running. This call blocks."""
    storage_locations = storage_locations or locations.load_locations(directory)
    try:
        lock_fd = take_lock(directory)
    except ConflictError:  # A server is running, so read its catalog without the lock.
        catalog: Catalog = (
            _open_shared_catalog(storage_locations)
            if storage_locations.catalog
            else SqliteCatalog(directory / locations.CATALOG_FILE)
        )
    else:  # No server is running. Hold the lock so that none can start in the meantime.
        return _open_locked(directory, lock_fd, storage_locations)
    return Store(directory, catalog, _open_blobs(directory, storage_locations), lock_fd=-1)


def _open_blobs(directory: Path, storage_locations: StorageLocations) -> Blobs:
    if not storage_locations.blobs:
        return DirectoryBlobs(directory)
    try:
        from depot.server.storage.objects import ObjectBlobs
    except ImportError as error:
        raise NotFoundError("obstore", "is not installed", next=advise_extra("s3")) from error
    return ObjectBlobs(directory, storage_locations.blobs, os.environ)


def _open_shared_catalog(storage_locations: StorageLocations) -> Catalog:
    try:
        from depot.server.storage.postgres import open_postgres
    except ImportError as error:
        raise NotFoundError("psycopg", "is not installed", next=advise_extra("postgres")) from error
    return open_postgres(storage_locations.catalog)


def take_lock(directory: Path) -> int:
    """Lock the data directory, and return the file descriptor that holds the lock.

    Raise ConflictError if another process holds it.
    """
    with translate_os_errors(directory):
        try:
            lock_fd = os.open(
                directory / "LOCK", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600
            )
        except PermissionError as error:
            advice = (
                "run the command as the owner of the data directory, or make the depot's user the "
                f"owner: chown -R USER: {directory}"
            )
            raise StorageError(
                f"depot in {directory}", "belongs to another user", next=advice
            ) from error
        inherit_owner(lock_fd, directory)
        try:
            fcntl.flock(lock_fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(lock_fd)
            raise ConflictError(
                f"depot in {directory}",
                "is in use by another process",
                next="stop the running `stead depot serve` first",
                lock=True,
            ) from None
    return lock_fd


def now_us() -> int:
    """Return the current time in microseconds since the Unix epoch.

    This is the only place where the depot server reads the wall clock.
    """
    return time.time_ns() // 1000
