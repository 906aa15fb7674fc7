"""Connections, threads and transactions for a catalog (the depot's database) in PostgreSQL.

Any number of servers can share one database. Every write first locks the head of the audit trail,
so writes are serialized as in SQLite and each sees all earlier ones. All queries within one `read`
see the same snapshot.

A transaction is retried after a lost connection or a conflict. If the connection was lost during
COMMIT, the audit trail shows whether the commit succeeded. Errors and messages never include the
URL, which may contain a password.

The SQL itself is shared with SQLite (see sqlite_reader.py and sqlite_writer.py).
"""

from __future__ import annotations

import asyncio
import re
import secrets
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator
from collections.abc import Set as AbstractSet
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Final, cast

import psycopg
from psycopg.conninfo import conninfo_to_dict

from depot.server.database import schema
from depot.server.database.audit import GENESIS
from depot.server.database.catalog import ChannelPackage
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.storage import dialect
from depot.server.storage.change_listener import NOTIFY_CHANNEL, ChangeListener, encode_notification
from depot.server.storage.database_password import DatabasePassword, split_secret_parameter
from depot.server.storage.interfaces import Notify
from depot.server.storage.postgres_connection import PostgresConnection
from depot.server.storage.postgres_errors import STANDBY, is_conflict, translate_error
from steadlib.errors import StorageError, UnavailableError, UsageError

# The number of reader threads, each with its own connection. They mostly wait on I/O.
READER_THREADS: Final = 7
# The number of attempts if the connection is lost or another program's transaction conflicts.
MAX_ATTEMPTS: Final = 3
# How long to wait for the database to return after an unacknowledged COMMIT. Reporting a failure
# instead would make the client repeat the request.
UNCERTAIN_COMMIT_TIMEOUT_S: Final = 60.0
UNCERTAIN_COMMIT_RETRY_S: Final = 0.2
SCHEMA_LOCK_ID: Final = 0x57EAD  # The advisory lock that serializes table creation across servers.
# A server that hangs in the middle of a write must not block the others forever.
SETTINGS: Final = "SET lock_timeout = '30s'; SET idle_in_transaction_session_timeout = '60s'"
BEGIN_WRITE: Final = "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT seq FROM audit_head FOR UPDATE"
BEGIN_READ: Final = "BEGIN ISOLATION LEVEL REPEATABLE READ, READ ONLY"


class PostgresCatalog:
    """A catalog stored in PostgreSQL. Use `open_postgres` to create an instance."""

    shared: Final = True

    def __init__(self, url: str) -> None:
        url, secret = split_secret_parameter(url)
        self._options = _parse_url(url)
        self._password = DatabasePassword(secret) if secret else None
        self.location = format_public_url(self._options)
        self.has_disk_failed = False  # Set after a failure of the local disk.
        self._server_id = secrets.token_hex(8)  # Identifies this server in its own notifications.
        self._listener: ChangeListener | None = None
        self._connections = set[PostgresConnection]()
        # The number of times that a connection turned out to point to a standby.
        self._standby_count = 0
        self._thread_local = threading.local()
        self._write_executor = ThreadPoolExecutor(1, thread_name_prefix="catalog-writer")
        self._read_executor = ThreadPoolExecutor(
            READER_THREADS, thread_name_prefix="catalog-reader"
        )

    async def read[T](self, query: Callable[[SqliteReader], T]) -> T:
        """Run a query function in one transaction in a worker thread.

        The function is called again if the connection is lost.
        """
        return await asyncio.get_running_loop().run_in_executor(
            self._read_executor, self._read, query, BEGIN_READ
        )

    async def read_inline[T](self, query: Callable[[SqliteReader], T]) -> T:
        """Run a small index lookup without a transaction.

        `query` may be called several times.
        """
        no_transaction = ""
        return await asyncio.get_running_loop().run_in_executor(
            self._read_executor, self._read, query, no_transaction
        )

    async def write[T](self, change: Callable[[SqliteWriter], T], *, by: str, at_us: int) -> T:
        """Run a write function for an account, and commit it with its audit entries.

        The function may be called more than once if the transaction is retried.
        """
        return await asyncio.get_running_loop().run_in_executor(
            self._write_executor, self._write, change, by, at_us
        )

    def read_blocking[T](self, query: Callable[[SqliteReader], T]) -> T:
        """Run a query like `read`, but in the calling thread."""
        return self._read(query, BEGIN_READ)

    def advance_id_sequences(self, writer: SqliteWriter) -> None:
        """Advance the identity sequences, which ignore rows inserted with explicit IDs."""
        identity_tables_query = """
            SELECT table_name FROM information_schema.columns
            WHERE is_identity = 'YES' AND table_schema = current_schema()
        """
        for (table,) in writer.reader.fetch_all(identity_tables_query):
            # The table name comes from the database's own schema.
            next_id = f"(SELECT coalesce(max(id), 0) + 1 FROM {table})"  # noqa: S608
            writer.execute(
                f"SELECT setval(pg_get_serial_sequence('{table}', 'id'), {next_id}, false)"
            )

    def watch_changes(self, notify: Notify) -> None:
        loop = asyncio.get_running_loop()

        def on_change(changed: AbstractSet[ChannelPackage] | None) -> None:
            with suppress(RuntimeError):  # The event loop may already be closed.
                loop.call_soon_threadsafe(notify, changed)

        assert self._listener is None, "watch_changes may be called only once"
        self._listener = ChangeListener(self._connect, self._server_id, on_change)

    def check_writable(self) -> None:
        if self.has_disk_failed:
            raise UnavailableError(
                "this depot",
                "is read-only because its disk failed",
                next="check the disk, then restart the depot",
            )

    async def close(self) -> None:
        await asyncio.to_thread(self.close_blocking)

    def close_blocking(self) -> None:
        """Block until running queries finish, then close all connections."""
        if self._listener is not None:
            self._listener.close()
        for executor in (self._read_executor, self._write_executor):
            executor.shutdown()
        for connection in self._connections:
            connection.close()

    def create_tables(self) -> None:
        """Create any missing tables.

        This call blocks, and is safe to run on several servers at once.
        """
        with self._translate_errors():
            connection = self._connect()
            try:
                connection.execute("BEGIN")
                connection.execute("SELECT pg_advisory_xact_lock(?)", (SCHEMA_LOCK_ID,))
                self._check_database(connection)
                self._create_missing_tables(connection)
                connection.execute("COMMIT")
            finally:
                connection.close()

    def _create_missing_tables(self, connection: PostgresConnection) -> None:
        tables_query = "SELECT tablename FROM pg_tables WHERE schemaname = current_schema()"
        existing = {name for (name,) in connection.execute(tables_query)}
        definitions: list[str] = []
        if existing:
            self._check_schema(connection, existing)
        else:
            definitions.append(schema.TABLES)
        definitions += [sql for name, sql in schema.ADDED_TABLES.items() if name not in existing]
        for statement in dialect.translate_schema("".join(definitions)):
            connection.execute(statement)
        if not existing:
            connection.execute("INSERT INTO schema_version VALUES (?)", (schema.VERSION,))
            # The audit trail's head is a single row with ID 1, which starts at sequence number 0.
            connection.execute("INSERT INTO audit_head VALUES (1, 0, ?)", (GENESIS,))

    def _check_schema(self, connection: PostgresConnection, tables: set[str]) -> None:
        """Raise StorageError unless the tables belong to a depot with a supported schema."""
        if "schema_version" not in tables:
            raise StorageError(
                self.location,
                "contains tables of another application",
                next="create a database for the depot: createdb stead",
            )
        (version,) = connection.execute("SELECT version FROM schema_version").fetchone()
        if version != schema.VERSION:
            cause = (
                f"has schema version {version}, but this version of Stead supports "
                f"version {schema.VERSION}"
            )
            raise StorageError(self.location, cause, next="upgrade Stead")

    def _check_database(self, connection: PostgresConnection) -> None:
        (encoding,) = connection.execute("SHOW server_encoding").fetchone()
        if encoding != "UTF8":
            raise StorageError(
                self.location,
                f"uses the encoding {encoding} instead of UTF8",
                next="createdb --template template0 --encoding UTF8 stead",
            )

    @property
    def _generation(self) -> tuple[int, int]:
        """A pair of counters that changes whenever a failover may have happened.

        They count how often a write has reached a standby, and how often the listener has
        connected. Each connection records the pair when it is opened. If the pair has changed
        since, the connection may point to the former primary, so it is replaced.
        """
        listener_count = 0 if self._listener is None else self._listener.connection_count
        return self._standby_count, listener_count

    def _connect(self) -> PostgresConnection:
        generation = self._generation
        connection = (
            self._password.connect(PostgresConnection, self._options)
            if self._password
            else PostgresConnection(self._options)
        )
        connection.execute(SETTINGS)
        connection.generation = generation
        return connection

    def _get_connection(self) -> PostgresConnection:
        """Return the current thread's connection, reconnecting if necessary."""
        connection: PostgresConnection | None = getattr(self._thread_local, "connection", None)
        if connection is None or connection.is_lost or connection.generation != self._generation:
            if connection is not None:
                self._connections.discard(connection)
                connection.close()
            # Translating the error here prevents an immediate retry, which would take just as long
            # to fail.
            with self._translate_errors():
                connection = self._thread_local.connection = self._connect()
            self._connections.add(connection)
        return connection

    def _read[T](self, query: Callable[[SqliteReader], T], begin_statement: str) -> T:
        """Run a query in the transaction that `begin_statement` starts, if one is given."""

        def attempt() -> T:
            connection = self._get_connection()
            reader = SqliteReader(_cast_to_sqlite(connection))
            if not begin_statement:
                return query(reader)
            with _rollback_on_exit(connection):
                connection.execute(begin_statement)
                return query(reader)

        return self._run_with_retries(attempt)

    def _write[T](self, transaction: Callable[[SqliteWriter], T], by: str, at_us: int) -> T:
        """Run a write transaction, and never commit it twice.

        If the connection is lost during COMMIT, keep reconnecting until the audit trail shows
        whether the commit succeeded, or until UNCERTAIN_COMMIT_TIMEOUT_S has passed.
        """
        self.check_writable()
        # The audit hash and result of a write whose COMMIT may or may not have succeeded.
        pending_commit: tuple[bytes, T] | None = None

        def attempt() -> T:
            nonlocal pending_commit
            connection = self._get_connection()
            with _rollback_on_exit(connection):
                # This can fail after its BEGIN if the lock times out.
                connection.execute(BEGIN_WRITE)
                if pending_commit is not None:
                    pending_hash, pending_result = pending_commit
                    if _has_audit_entry(connection, pending_hash):
                        return pending_result  # The earlier attempt was committed after all.
                pending_commit = None
                writer = SqliteWriter(_cast_to_sqlite(connection), account_name=by, at_us=at_us)
                result = transaction(writer)
                if writer.has_audit_entry:
                    audit_hash = self._notify_other_servers(connection, writer)
                    pending_commit = (audit_hash, result)
                cursor = connection.execute("COMMIT")
                assert cursor.statusmessage == "COMMIT", "an error inside a change was ignored"
                return result

        deadline = time.monotonic() + UNCERTAIN_COMMIT_TIMEOUT_S
        while True:
            try:
                return self._run_with_retries(attempt)
            except UnavailableError as error:
                if pending_commit is None:
                    raise
                if time.monotonic() > deadline:
                    raise _build_uncertain_commit_error() from error
                time.sleep(UNCERTAIN_COMMIT_RETRY_S)

    def _notify_other_servers(self, connection: PostgresConnection, writer: SqliteWriter) -> bytes:
        """Queue a notification that COMMIT will send, and return the newest audit entry's hash."""
        query = "SELECT hash, pg_notify(?, ?) FROM audit_head"
        payload = encode_notification(self._server_id, writer.changed_packages)
        audit_hash: bytes = connection.execute(query, (NOTIFY_CHANNEL, payload)).fetchone()["hash"]
        return audit_hash

    def _run_with_retries[T](self, attempt: Callable[[], T]) -> T:
        """Call `attempt`, retrying after a lost connection, a failover or a conflict."""
        with self._translate_errors():
            for _ in range(MAX_ATTEMPTS - 1):
                try:
                    return attempt()
                except psycopg.Error as error:
                    connection = getattr(self._thread_local, "connection", None)
                    is_disconnected = connection is None or connection.is_lost
                    if error.sqlstate == STANDBY:
                        self._standby_count += 1
                    elif not is_disconnected and not is_conflict(_get_sqlstate(error)):
                        raise
            return attempt()

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        try:
            yield
        except psycopg.Error as error:
            translated = translate_error(self.location, _get_sqlstate(error), str(error))
            if translated is None:
                raise
            raise translated from error


def _has_audit_entry(connection: PostgresConnection, audit_hash: bytes) -> bool:
    query = "SELECT 1 FROM audit WHERE hash = ?"
    return bool(connection.execute(query, (audit_hash,)).fetchone())


def _build_uncertain_commit_error() -> UnavailableError:
    return UnavailableError(
        "this depot",
        "lost its database connection during a write, which may or may not have been committed",
        next="check whether the change was applied before you retry",
    )


def _get_sqlstate(error: psycopg.Error) -> str:
    """Return an error's SQLSTATE, or an empty string for a connection error."""
    is_connection_error = isinstance(error, psycopg.OperationalError | psycopg.InterfaceError)
    if error.sqlstate is None and not is_connection_error:
        return "XX000"  # The query was rejected by psycopg rather than by the server.
    return error.sqlstate or ""


@contextmanager
def _rollback_on_exit(connection: PostgresConnection) -> Iterator[None]:
    """Roll back on exit unless the transaction has been committed."""
    try:
        yield
    finally:
        if (
            not connection.is_lost
            and connection.raw.info.transaction_status != psycopg.pq.TransactionStatus.IDLE
        ):
            # If the connection has just been lost, its next use will detect that.
            with suppress(psycopg.OperationalError):
                connection.execute("ROLLBACK")


def _cast_to_sqlite(connection: PostgresConnection) -> sqlite3.Connection:
    """Cast a connection for the readers and writers, which only execute statements."""
    return cast("sqlite3.Connection", connection)


def _parse_url(url: str) -> dict[str, object]:
    try:
        options = dict(conninfo_to_dict(url))
        # An unescaped `@` or `/` in the password shifts parts of the URL into the wrong fields.
        has_stray_at_sign = "@" in f"{options.get('host')}{options.get('dbname')}"
        has_invalid_port = re.search(r"[^\d,]", options.get("port", "")) is not None
        is_invalid = has_stray_at_sign or has_invalid_port
    except psycopg.Error:
        is_invalid = True
    # The cause is often a special character in the password, so show no part of the URL.
    if is_invalid:
        advice = (
            "use postgresql://USER:PASSWORD@HOST:5432/DATABASE, with %40 for @ and %2F for / in "
            "the password"
        )
        raise UsageError("the catalog's URL", "is not a valid PostgreSQL URL", next=advice)
    if "," in options.get("host", ""):  # Multiple hosts are a primary and its standbys.
        options.setdefault("target_session_attrs", "read-write")
    return options


def format_public_url(options: dict[str, object]) -> str:
    """Format the database's URL for messages, without the user name or password."""
    port = f":{options['port']}" if "port" in options else ""
    return f"postgresql://{options.get('host', '')}{port}/{options.get('dbname', '')}"


def open_postgres(url: str) -> PostgresCatalog:
    """Connect to a PostgreSQL catalog and create its tables.

    This call blocks. Raise UnavailableError if the database is unreachable.
    """
    catalog = PostgresCatalog(url)
    try:
        catalog.create_tables()
    except BaseException:
        catalog.close_blocking()
        raise
    return catalog
