"""Copying of a whole depot, for migration, backup and restore.

The blobs (package files) are copied first and the catalog (the database) afterwards, in one
transaction, so the catalog never refers to a blob that has yet to be copied. Running the copy again
transfers only the missing blobs, which both resumes an interrupted copy and updates a finished one.
The source may be in use throughout.

The target must be empty or, according to its audit trail, an earlier state of the source. Unrelated
data is never overwritten.

See locations.py for storage locations, data_files.py for the other files in the data directory, and
verify.py for signature checks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import islice
from typing import Final

from msgspec import Struct

from depot.server.database import schema
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.storage import dialect
from depot.server.storage.data_files import copy_extra_files
from depot.server.storage.interfaces import Blobs, Catalog, get_attestation_path
from steadlib import limits
from steadlib.errors import ConflictError, NotFoundError, TrustError

# The number of parallel transfers. Object stores have high latency but handle concurrency well.
COPY_THREADS: Final = 4
ROWS_PER_BATCH: Final = 500  # The number of rows inserted per batch.
_BLOBS_QUERY: Final = (
    "SELECT checksum, size FROM packages UNION SELECT checksum, size FROM stead_files"
)
# Selects the checksums of all blobs whose packages have attestations. The `stead_files` table lists
# the blobs in Stead's package format.
_ATTESTED_QUERY: Final = """
    SELECT checksum FROM packages
    WHERE ident IN (SELECT subject FROM audit WHERE action = 'package.evidence')
    UNION
    SELECT s.checksum FROM stead_files s JOIN packages p ON p.id = s.package_id
    WHERE p.ident IN (SELECT subject FROM audit WHERE action = 'package.evidence')
"""
# Called with the number of bytes copied and the total number of bytes.
type Progress = Callable[[int, int], object]


class DepotData(Struct, frozen=True):
    """A depot's catalog and blob store."""

    catalog: Catalog
    blobs: Blobs


class CopyReport(Struct, frozen=True):
    """The result of copying a depot.

    `files` is the total number of blobs, of which `copied` had to be transferred. `problems`
    describes the blobs that were skipped because they are missing or corrupt in the source.
    `omitted` lists the operator's files that were not copied, with the reasons.
    """

    files: int
    copied: int
    audit_entries: int
    problems: list[str]
    omitted: list[str]


class _NewFilesError(Exception):
    """New blobs were added to the source during the copy."""


async def copy_depot(source: DepotData, target: DepotData, progress: Progress) -> CopyReport:
    """Update the target to match the source.

    Raise ConflictError if the target holds unrelated data.
    """
    # These transactions add no audit entries, so they need no account (`by`) or time (`at_us`).
    await target.catalog.write(lambda writer: _check_target(source, writer), by="", at_us=0)
    skipped_extra_files = await asyncio.to_thread(
        copy_extra_files, source.blobs.directory, target.blobs.directory
    )
    problems: dict[str, str] = {}
    existing = await _find_existing_blobs(source, target)
    processed = set(existing)
    # Repeat until no package was published between copying the blobs and copying the catalog.
    while True:
        missing = await source.catalog.read(_list_blobs) - processed
        problems |= await asyncio.to_thread(
            _copy_blobs, source.blobs, target.blobs, missing, progress
        )
        processed |= missing
        await _copy_all_attestations(source, target)
        try:
            audit_entry_count = await target.catalog.write(
                partial(_replace_catalog, source, target, processed), by="", at_us=0
            )
        except _NewFilesError:
            continue
        return CopyReport(
            files=len(processed),
            copied=len(processed - existing) - len(problems),
            audit_entries=audit_entry_count,
            problems=sorted(problems.values()),
            omitted=skipped_extra_files,
        )


async def _find_existing_blobs(source: DepotData, target: DepotData) -> set[tuple[str, int]]:
    """Return the checksum and size of each source blob that the target already has in full."""
    # `now_s` only determines the ages of the blobs, which are not needed here.
    target_blobs = await asyncio.to_thread(list, target.blobs.list_blobs(now_s=0.0))
    target_sizes = {blob.checksum: blob.size for blob in target_blobs}
    return {
        (checksum, size)
        for checksum, size in await source.catalog.read(_list_blobs)
        if target_sizes.get(checksum) == size
    }


async def _copy_all_attestations(source: DepotData, target: DepotData) -> None:
    attested_checksums = await source.catalog.read(
        lambda reader: [row["checksum"] for row in reader.fetch_all(_ATTESTED_QUERY)]
    )
    for checksum in attested_checksums:
        await asyncio.to_thread(_copy_attestations, source.blobs, target.blobs, checksum)


def _list_blobs(reader: SqliteReader) -> set[tuple[str, int]]:
    return {(row["checksum"], row["size"]) for row in reader.fetch_all(_BLOBS_QUERY)}


def _copy_blobs(
    source: Blobs, target: Blobs, files: Collection[tuple[str, int]], progress: Progress
) -> dict[str, str]:
    """Copy blobs in parallel, and return the error messages keyed by checksum."""
    total = sum(size for _, size in files)
    copied = 0
    problems: dict[str, str] = {}

    def copy(file: tuple[str, int]) -> tuple[str, int, str]:
        checksum, size = file
        try:
            _copy_blob(source, target, checksum)
        except (NotFoundError, TrustError) as error:
            return checksum, size, str(error)
        return checksum, size, ""

    with ThreadPoolExecutor(COPY_THREADS, thread_name_prefix="copy") as executor:
        for checksum, size, problem in executor.map(copy, sorted(files)):
            copied += size
            progress(copied, total)
            if problem:
                problems[checksum] = problem
    return problems


def _copy_blob(source: Blobs, target: Blobs, checksum: str) -> None:
    staged = target.stage()
    try:
        with source.open(checksum) as blob:
            while block := blob.read(limits.MIB):
                staged.write(block)
        if staged.checksum() != checksum:
            raise TrustError(f"blob {checksum}", "does not match its checksum")
        target.store_staged(staged, repair=True)
    finally:
        staged.discard()


def _copy_attestations(source: Blobs, target: Blobs, checksum: str) -> None:
    name = get_attestation_path(checksum)
    data = source.read_document(name)
    if data is not None and data != target.read_document(name):
        target.write_document(name, data)


def _check_target(source: DepotData, writer: SqliteWriter) -> None:
    """Raise ConflictError unless the target's last audit entry is also in the source."""
    seq, digest = writer.reader.get_audit_head()
    query = "SELECT 1 FROM audit WHERE seq = ? AND hash = ?"
    if (
        seq
        and source.catalog.read_blocking(lambda reader: reader.fetch_one(query, seq, digest))
        is None
    ):
        cause = "has changes that the source does not have"
        raise ConflictError(
            "the destination depot", cause, next="choose an empty directory, database and bucket"
        )


def _replace_catalog(
    source: DepotData,
    target: DepotData,
    copied_files: Collection[tuple[str, int]],
    writer: SqliteWriter,
) -> int:
    """Replace the target's catalog with a consistent snapshot of the source's.

    Return the number of audit entries.
    """
    _check_target(source, writer)
    schema_sql = schema.TABLES + "".join(schema.ADDED_TABLES.values())
    tables = [name for name in dialect.table_names(schema_sql) if name != "schema_version"]

    def copy(reader: SqliteReader) -> int:
        if _list_blobs(reader) - set(copied_files):
            raise _NewFilesError
        # A table references only earlier tables, so delete in reverse order and insert in order.
        for table in reversed(tables):
            writer.execute(f"DELETE FROM {table}")  # noqa: S608  constants
        for table in tables:
            rows = reader.stream(f"SELECT * FROM {table}")  # noqa: S608  constants
            while batch := list(islice(rows, ROWS_PER_BATCH)):
                writer.insert_rows(table, batch)
        audit_entry_count, _ = reader.get_audit_head()
        return audit_entry_count

    entries = source.catalog.read_blocking(copy)
    target.catalog.advance_id_sequences(writer)
    writer.has_audit_entry = True  # This notifies other servers.
    return entries
