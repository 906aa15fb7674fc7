"""Connections, threads and transactions for a catalog (the depot's database) in a SQLite file.

One thread owns the only write connection. Reader threads have read-only connections, so a slow
query blocks neither the event loop nor a write. The event loop has its own read-only connection for
queries that cost less than a handoff to a thread.

The database uses WAL mode with `synchronous=FULL`, so every commit is durable. A catalog with a
newer schema is rejected. A disk failure makes the catalog read-only until a restart, because a
failed fsync cannot safely be retried. Running out of space does not have this effect.

The SQL is in sqlite_reader.py and sqlite_writer.py.
"""

from __future__ import annotations

import asyncio
import errno
import os
import re
import sqlite3
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from urllib.parse import quote

from depot.server.database import schema
from depot.server.database.audit import GENESIS
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.storage.disk_space import build_no_space_error, is_no_space, probe_write
from depot.server.storage.failure import StorageUnavailableError
from depot.server.storage.interfaces import Notify
from steadlib.errors import SteadError, StorageError, UnavailableError
from steadlib.files import inherit_owner, is_out_of_space, translate_os_errors

# The number of reader threads. With several, one slow query does not block the rest.
CATALOG_READERS: Final = 4
# This is SQLite's default. With 4 KiB pages, it leaves 4 MiB of WAL to replay after a crash.
CATALOG_CHECKPOINT_PAGES: Final = 1000
# The lock timeout. Only another program, such as a backup tool, can be holding the lock.
CATALOG_LOCK_TIMEOUT_S: Final = 5.0

# How long a client should wait before retrying. A backup holds the lock for less time.
BUSY_RETRY_AFTER_S: Final = 5
# SQLite's primary result codes, which are stable across versions.
_BUSY = 5
_READONLY = 8
_IOERR = 10
_FULL = 13
_CANTOPEN = 14
# Extended result codes that can mean either a lack of space or a disk failure.
_AMBIGUOUS_IO_ERRORS = frozenset(
    {
        sqlite3.SQLITE_IOERR_WRITE,
        sqlite3.SQLITE_IOERR_SHMSIZE,
        sqlite3.SQLITE_IOERR_SHMOPEN,
        sqlite3.SQLITE_IOERR_SHMMAP,
    }
)


class SqliteCatalog:
    """A catalog stored in a SQLite file.

    Use `open_catalog` to open it for writing. An instance on which `start` has not been called is
    read-only, and can be used while another process writes to the file.
    """

    shared: Final = False

    def __init__(self, path: Path) -> None:
        self.path = path
        # Set after a disk failure, which makes the catalog read-only until a restart.
        self.has_disk_failed = False
        self._connections: list[sqlite3.Connection] = []
        self._thread_local = threading.local()
        self._write_executor = ThreadPoolExecutor(1, thread_name_prefix="catalog-writer")
        self._read_executor = ThreadPoolExecutor(
            CATALOG_READERS, thread_name_prefix="catalog-reader"
        )

    async def read[T](self, query: Callable[[SqliteReader], T]) -> T:
        """Run a query function in one transaction in a worker thread.

        The function may block, and must not use the event loop.
        """
        return await asyncio.get_running_loop().run_in_executor(
            self._read_executor, self._read, query
        )

    async def read_inline[T](self, query: Callable[[SqliteReader], T]) -> T:
        """Run a small index lookup directly in the event loop's thread."""
        try:
            return self._read(query, lock_timeout_s=0)
        except UnavailableError:
            # Another program has locked the catalog, so wait for it in a worker thread.
            return await self.read(query)

    async def write[T](self, change: Callable[[SqliteWriter], T], *, by: str, at_us: int) -> T:
        """Run a write function for an account in the writer thread.

        The changes are committed together with their audit entries.
        """
        return await asyncio.get_running_loop().run_in_executor(
            self._write_executor, self._write, change, by, at_us
        )

    def read_blocking[T](self, query: Callable[[SqliteReader], T]) -> T:
        """Run a query like `read`, but in the calling thread."""
        return self._read(query)

    def advance_id_sequences(self, writer: SqliteWriter) -> None:
        """Do nothing, because SQLite advances its ID sequences automatically."""

    def watch_changes(self, notify: Notify) -> None:
        """Do nothing, because no other process can write to this catalog."""

    async def close(self) -> None:
        """Wait for running queries, checkpoint the WAL and close the database."""
        loop = asyncio.get_running_loop()
        await loop.run_in_executor(None, self._read_executor.shutdown)
        if not self.has_disk_failed:
            try:
                await loop.run_in_executor(self._write_executor, self._checkpoint)
            except StorageError as error:
                # If the disk is full, the WAL is left in place and replayed at the next start.
                if not is_no_space(error):
                    raise
        await loop.run_in_executor(None, self._write_executor.shutdown)
        # Close the writer last, because the last connection is the one that deletes the WAL.
        for connection in reversed(self._connections):
            connection.close()

    def start(self, is_stead_format: Callable[[str], bool]) -> None:
        """Open the write connection and create any missing tables.

        This call blocks. See `open_catalog` for the argument and the errors.
        """
        self._write_executor.submit(self._open_writer, is_stead_format).result()

    def _open_writer(self, is_stead_format: Callable[[str], bool]) -> None:
        if sqlite3.sqlite_version_info < schema.MIN_SQLITE_VERSION:
            raise _build_version_error("the depot", schema.MIN_SQLITE_VERSION)
        had_unclean_shutdown = self.path.with_name(self.path.name + "-wal").exists()
        # Create the file with the right owner, which SQLite then copies to its auxiliary files.
        if not self.path.exists():
            with translate_os_errors(self.path):
                fd = os.open(self.path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
                inherit_owner(fd, self.path.parent)
                os.close(fd)
        with self._translate_errors():
            connection = self._connect(mode="rwc")  # Read, write and create.
            self._thread_local.writer = connection
            connection.execute("PRAGMA journal_mode = WAL").fetchone()
            connection.execute("PRAGMA synchronous = FULL")
            connection.execute(f"PRAGMA wal_autocheckpoint = {CATALOG_CHECKPOINT_PAGES}")
            if had_unclean_shutdown:
                (check_result,) = connection.execute("PRAGMA quick_check(1)").fetchone()
                if check_result != "ok":
                    raise StorageError(
                        str(self.path),
                        f"is damaged: {check_result}",
                        next="restore the catalog and the blobs from a backup",
                        reason="damaged",
                    )
            self._create_tables(connection, is_stead_format)

    def _create_tables(
        self, connection: sqlite3.Connection, is_stead_format: Callable[[str], bool]
    ) -> None:
        tables = _list_tables(connection)
        if "schema_version" in tables:
            (version,) = connection.execute("SELECT version FROM schema_version").fetchone()
            if version != schema.VERSION:
                raise StorageError(
                    str(self.path),
                    f"has schema version {version}, but this version of Stead supports version "
                    f"{schema.VERSION}",
                    next="upgrade Stead",
                    reason="schema_version",
                )
            _add_tables(connection, tables, is_stead_format)
            return
        if tables:
            raise StorageError(
                str(self.path),
                "is a database of another application",
                next="choose another directory with --data DIR",
                reason="foreign_database",
            )
        connection.execute("BEGIN IMMEDIATE")
        for statement in (schema.TABLES + "".join(schema.ADDED_TABLES.values())).split(";"):
            connection.execute(statement)
        connection.execute("INSERT INTO schema_version VALUES (?)", (schema.VERSION,))
        # The audit trail's head is a single row with ID 1, which starts at sequence number 0.
        connection.execute("INSERT INTO audit_head VALUES (1, 0, ?)", (GENESIS,))
        connection.execute("COMMIT")

    def _connect(
        self, mode: str, lock_timeout_s: float = CATALOG_LOCK_TIMEOUT_S
    ) -> sqlite3.Connection:
        # Each connection is used by only one thread. The same-thread check is disabled because
        # close() runs in a different thread after the workers have exited.
        uri = f"file:{quote(str(self.path))}?mode={mode}"
        connection = sqlite3.connect(
            uri, uri=True, isolation_level=None, timeout=lock_timeout_s, check_same_thread=False
        )
        self._connections.append(connection)
        connection.row_factory = sqlite3.Row
        for pragma in (
            "foreign_keys = ON",
            "trusted_schema = OFF",
            "cell_size_check = ON",
            "wal_autocheckpoint = 0",
        ):
            connection.execute(f"PRAGMA {pragma}")
        return connection

    def _read[T](
        self, query: Callable[[SqliteReader], T], lock_timeout_s: float = CATALOG_LOCK_TIMEOUT_S
    ) -> T:
        with self._translate_errors():
            connection: sqlite3.Connection | None = getattr(self._thread_local, "reader", None)
            if connection is None:
                connection = self._thread_local.reader = self._connect("ro", lock_timeout_s)
                _create_placeholder_tables(connection)
            connection.execute("BEGIN")
            try:
                return query(SqliteReader(connection))
            finally:
                connection.execute("ROLLBACK")

    def _write[T](self, change: Callable[[SqliteWriter], T], by: str, at_us: int) -> T:
        self.check_writable()
        connection: sqlite3.Connection | None = getattr(self._thread_local, "writer", None)
        assert connection is not None, "opened for reading only"
        with self._translate_errors():
            connection.execute("BEGIN IMMEDIATE")
            writer = SqliteWriter(connection, account_name=by, at_us=at_us)
            try:
                result = change(writer)
                connection.execute("COMMIT")
            except BaseException:
                # If the disk is full, SQLite has already rolled back.
                if connection.in_transaction:
                    connection.execute("ROLLBACK")
                raise
            return result

    def check_writable(self) -> None:
        if self.has_disk_failed:
            raise UnavailableError(
                "this depot",
                "is read-only because its disk failed",
                next="check the disk, then restart the depot",
            )

    def _checkpoint(self) -> None:
        with self._translate_errors():
            if hasattr(self._thread_local, "writer"):
                self._thread_local.writer.execute("PRAGMA wal_checkpoint(TRUNCATE)").fetchone()

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        """Translate sqlite3 errors to Stead errors, and record any disk failure."""
        try:
            yield
        except sqlite3.IntegrityError, sqlite3.ProgrammingError:
            raise
        except sqlite3.Error as error:
            raise self._convert_error(error) from error

    def _convert_error(self, error: sqlite3.Error) -> SteadError:
        path = self.path
        code = getattr(error, "sqlite_errorcode", 0)
        primary_code = code & 0xFF  # The low byte of an extended result code.
        # SQLite reports an exceeded quota as an I/O error, and exhausted inodes as "cannot open".
        if primary_code in (_FULL, _CANTOPEN) or code in _AMBIGUOUS_IO_ERRORS:
            database_files = [path.with_name(path.name + suffix) for suffix in ("", "-wal", "-shm")]
            probe_error = probe_write(path.parent, database_files)
            if probe_error is not None and is_out_of_space(probe_error):
                return build_no_space_error(path, probe_error)
            # The disk was full, but space has since been freed.
            if primary_code == _FULL or code == sqlite3.SQLITE_IOERR_SHMSIZE:
                return build_no_space_error(path, OSError(errno.ENOSPC, ""))
            # The disk works, so the rolled-back write can be retried.
            if probe_error is None and code in _AMBIGUOUS_IO_ERRORS:
                return StorageUnavailableError(
                    str(path), f"could not be written: {error}", next="try again"
                )
        if primary_code == _BUSY:
            cause = "is locked by another program"
            return StorageUnavailableError(
                str(path), cause, next="try again later", retry_after_s=BUSY_RETRY_AFTER_S
            )
        if primary_code in (_IOERR, _READONLY):
            self.has_disk_failed = True
            return StorageError(
                str(path),
                f"the disk failed: {error}",
                status=503,
                disk_failed=True,
                told="has a failed disk",
            )
        if "STRICT" in str(error):
            # This version of SQLite is too old to parse the schema.
            return _build_version_error(f"catalog {path}", schema.STRICT_TABLES_SQLITE_VERSION)
        return StorageError(str(path), str(error), status=500)


def _list_tables(connection: sqlite3.Connection) -> set[str]:
    return {
        row[0] for row in connection.execute("SELECT name FROM sqlite_master WHERE type = 'table'")
    }


def _create_placeholder_tables(connection: sqlite3.Connection) -> None:
    """Create an empty temporary table for each table that the catalog lacks.

    A command can read a catalog that an older version of the depot is still serving, and that has
    therefore not been upgraded. The placeholders let the current queries run on it.
    """
    tables = _list_tables(connection)
    for name, sql in schema.ADDED_TABLES.items():
        if name not in tables:
            # Repeat each CREATE TABLE statement, and skip the indexes and data.
            for definition in re.findall(r"CREATE (TABLE [^;]+)", sql):
                connection.execute(f"CREATE TEMP {definition}")


def _add_tables(
    connection: sqlite3.Connection,
    existing_tables: set[str],
    is_stead_format: Callable[[str], bool],
) -> None:
    """Upgrade a catalog from an older Stead release in one transaction."""
    missing = [name for name in schema.ADDED_TABLES if name not in existing_tables]
    if not missing:
        return
    connection.execute("BEGIN IMMEDIATE")
    for name in missing:
        for statement in schema.ADDED_TABLES[name].split(";"):
            connection.execute(statement)
    if "stead_files" in missing:
        _add_stead_files(connection, is_stead_format)
    connection.execute("COMMIT")


def _add_stead_files(
    connection: sqlite3.Connection, is_stead_format: Callable[[str], bool]
) -> None:
    """Record the Stead-format packages that an older release stored without their format."""
    recent = connection.execute(
        "SELECT id, checksum, size, key_name FROM packages WHERE created_us >= ?",
        (schema.STEAD_FORMAT_SINCE_US,),
    )
    stead_rows = [tuple(row) for row in recent if is_stead_format(row["checksum"])]
    connection.executemany("INSERT INTO stead_files VALUES (?, ?, ?, ?)", stead_rows)


def _build_version_error(subject: str, required_version: tuple[int, ...]) -> StorageError:
    return StorageError(
        subject,
        f"requires SQLite {'.'.join(map(str, required_version[:2]))} or newer, but this Python "
        f"has {sqlite3.sqlite_version}",
        next=(
            "run stead with a Python that has a newer SQLite: python3 -c 'import sqlite3; "
            "print(sqlite3.sqlite_version)'"
        ),
        status=500,
    )


def open_catalog(
    path: Path, is_stead_format: Callable[[str], bool] = lambda _checksum: False
) -> SqliteCatalog:
    """Open or create a SQLite catalog. This call blocks.

    Raise StorageError if the file is damaged, has a newer schema or is not a catalog.

    `is_stead_format` takes a checksum and returns whether that blob is in Stead's package format.
    It is used only during the one-time upgrade of an older catalog.
    """
    catalog = SqliteCatalog(path)
    try:
        catalog.start(is_stead_format)
    except BaseException:
        catalog._read_executor.shutdown()  # noqa: SLF001  this function created the catalog
        catalog._write_executor.shutdown()  # noqa: SLF001
        for connection in catalog._connections:  # noqa: SLF001
            connection.close()
        raise
    return catalog
