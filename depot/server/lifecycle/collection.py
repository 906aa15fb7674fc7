"""Background garbage collection of files from deleted releases and interrupted uploads.

A file is removed one day after its release is deleted, and only if no package refers to it. The
delay lets a backup that has already copied the catalog still find the file. Removing files does not
block other writes. See storage/removal.py for what happens if a file is republished during its
removal.

Each deleted release has a row in `deleted_packages`. Its `collected` column goes from KEPT (the
files still exist) to REMOVING and then to REMOVED. `deleted_us` holds the time of the deletion, and
later the time of the REMOVING mark. That mark expires after OBJECT_DELETE_TIMEOUT_S, so that an
interrupted removal is retried.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import count
from typing import Any, Final

from msgspec import Struct

from depot.server.access import DEPOT_ACCOUNT
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.log import log
from depot.server.storage.removal import KEPT, REMOVED, REMOVING
from depot.server.store import Store, now_us
from steadlib import limits
from steadlib.errors import SteadError

INTERVAL_S: Final = 3600.0
BATCH_SIZE: Final = 100  # The number of releases processed per transaction.


class Removal(Struct, frozen=True):
    """A batch of deleted releases marked REMOVING at `marked_us`, and the files to remove."""

    marked_us: int
    releases: list[tuple[str, str]]  # The ident and target of each release.
    checksums: set[str]


async def collect(store: Store, *, now: int) -> int:
    """Remove the files that are due for collection, and return their number.

    `now` is in microseconds since the Unix epoch.
    """
    removed = 0
    while await store.read(lambda reader: _find_due_rows(reader, now)):
        started = time.monotonic()
        removal = await store.write(lambda writer: _begin_removal(writer, now), by=DEPOT_ACCOUNT)
        for checksum in removal.checksums:
            # The REMOVING mark will soon expire, so leave the rest for the next hourly run.
            if time.monotonic() - started > limits.OBJECT_DELETE_TIMEOUT_S / 2:
                return removed
            await asyncio.to_thread(store.blobs.remove, checksum)
            removed += 1
        await store.write(partial(_finish_removal, removal), by=DEPOT_ACCOUNT)
    return removed


def _find_due_rows(reader: SqliteReader, current_us: int) -> list[Any]:
    """Return a batch of releases that were deleted a day ago or whose REMOVING mark has expired."""
    query = (
        "SELECT * FROM deleted_packages "
        "WHERE (collected = ? AND deleted_us < ?) OR (collected = ? AND deleted_us < ?) "
        "LIMIT ?"
    )
    return reader.fetch_all(
        query,
        KEPT,
        current_us - int(limits.ORPHAN_AGE_S * 1e6),
        REMOVING,
        current_us - int(limits.OBJECT_DELETE_TIMEOUT_S * 1e6),
        BATCH_SIZE,
    )


def _begin_removal(writer: SqliteWriter, current_us: int) -> Removal:
    """Mark a batch of due releases as REMOVING, and collect their unreferenced files."""
    removal = Removal(marked_us=current_us, releases=[], checksums=set())
    for row in _find_due_rows(writer.reader, current_us):
        removal.releases.append((row["ident"], row["target"]))
        files = {row["checksum"], row["stead_checksum"]} - {None}
        removal.checksums.update(
            checksum for checksum in files if not writer.reader.is_blob_referenced(checksum)
        )
        mark_statement = (
            "UPDATE deleted_packages SET collected = ?, deleted_us = ? "
            "WHERE ident = ? AND target = ?"
        )
        writer.execute(mark_statement, REMOVING, current_us, row["ident"], row["target"])
    return removal


def _finish_removal(removal: Removal, writer: SqliteWriter) -> None:
    """Mark the releases in a batch as REMOVED.

    A row is updated only if it still has this batch's REMOVING mark. If a release was republished
    in the meantime, its row is gone. If it was then deleted again, its new row has a different
    `deleted_us` and stays unchanged, so that the new file is collected later.
    """
    for ident, target in removal.releases:
        statement = (
            "UPDATE deleted_packages SET collected = ? "
            "WHERE ident = ? AND target = ? AND collected = ? AND deleted_us = ?"
        )
        writer.execute(statement, REMOVED, ident, target, REMOVING, removal.marked_us)


async def collect_orphans(store: Store, *, now: int) -> int:
    """Remove files that are over a day old and never belonged to a package.

    Other files that are due are removed as well. Return the total number removed.
    """
    blobs = await asyncio.to_thread(list, store.blobs.list_blobs(now / 1e6))
    old_checksums = [blob.checksum for blob in blobs if blob.age_s > limits.ORPHAN_AGE_S]
    for start in range(0, len(old_checksums), BATCH_SIZE):
        batch = old_checksums[start : start + BATCH_SIZE]
        if unused := await store.read(partial(_find_unused, batch)):
            await store.write(partial(_schedule_removal, unused), by=DEPOT_ACCOUNT)
    return await collect(store, now=now)


def _find_unused(checksums: Collection[str], reader: SqliteReader) -> list[str]:
    """Return the checksums that are neither used by a package nor awaiting removal."""
    pending_query = (
        "SELECT 1 FROM deleted_packages "
        "WHERE collected <> ? AND (checksum = ? OR stead_checksum = ?)"
    )
    return [
        checksum
        for checksum in checksums
        if not reader.is_blob_referenced(checksum)
        and not reader.fetch_all(pending_query, REMOVED, checksum, checksum)
    ]


def _schedule_removal(checksums: Collection[str], writer: SqliteWriter) -> None:
    """Schedule orphaned files for removal by recording them as deleted releases.

    Each file's checksum serves as its ident, and the target is empty.
    """
    target = ""
    for checksum in _find_unused(checksums, writer.reader):
        ident = checksum
        writer.execute("DELETE FROM deleted_packages WHERE ident = ? AND target = ?", ident, target)
        # The row has no `stead_checksum`, and a `deleted_us` of 0 makes it due immediately.
        writer.execute(
            "INSERT INTO deleted_packages VALUES (?, ?, ?, NULL, 0, ?)",
            ident,
            target,
            checksum,
            KEPT,
        )


@asynccontextmanager
async def run_garbage_collector(store: Store) -> AsyncIterator[None]:
    """Collect garbage now and then hourly for the duration of the context.

    The search for orphaned files, which lists all blobs, runs once a day.
    """

    async def collect_hourly() -> None:
        for hour in count():
            collect_files = collect_orphans if hour % 24 == 0 else collect
            try:
                if removed := await collect_files(store, now=now_us()):
                    log("files.removed", count=removed)
            except SteadError as error:
                # The disk is full or faulty, or a server is unreachable. The next run may succeed.
                log("files.kept", error=str(error))
            await asyncio.sleep(INTERVAL_S)

    task = asyncio.get_running_loop().create_task(collect_hourly())
    try:
        yield
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task
