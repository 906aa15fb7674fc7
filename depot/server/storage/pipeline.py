"""Small PostgreSQL queries that run in the event loop, using libpq's pipeline mode.

All queries share one connection, need no threads, and are sent without waiting for earlier results.
Catalog query functions are synchronous, so a function is aborted whenever it needs a new result and
is called again once that result arrives. It must therefore have no side effects.

Any error closes the connection. The caller in postgres.py then falls back to a worker thread, which
retries the query and reports errors.
"""

from __future__ import annotations

import asyncio
import sqlite3
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, TypeVar, cast

import psycopg
from msgspec import Struct
from psycopg.adapt import PyFormat, Transformer
from psycopg.pq import ExecStatus

from depot.server.database.sqlite_reader import SqliteReader
from depot.server.storage import dialect
from depot.server.storage.postgres_connection import PostgresConnection, make_row_class, replace_nul

T = TypeVar("T")
Query = tuple[str, tuple[Any, ...]]  # An SQL statement and its parameters.
_FAILED: Final = frozenset({ExecStatus.FATAL_ERROR, ExecStatus.PIPELINE_ABORTED})


class PipelineError(Exception):
    """The connection was closed, or PostgreSQL rejected the query."""


class _UnansweredError(Exception):
    """A query function needs a result that has not been fetched yet."""

    def __init__(self, query: Query) -> None:
        super().__init__(query)
        self.question = query


class _ResultCache(dict[Query, list[Any]]):
    """A stand-in for a reader's connection that serves the results received so far."""

    def execute(self, statement: str, params: tuple[Any, ...] = ()) -> _Rows:
        rows = self.get((statement, params))
        if rows is None:
            raise _UnansweredError((statement, params))
        return _Rows(rows)


class _Rows(list[Any]):
    """A list of rows with the fetch methods of a cursor."""

    def fetchone(self) -> Any:
        return self[0] if self else None

    def fetchall(self) -> list[Any]:
        return self


class _Prepared(Struct):
    """A named prepared statement.

    `make_row` and the transformer's loaders are set up when the first result arrives.
    """

    name: bytes
    result_transformer: Transformer
    make_row: Callable[[Sequence[Any]], Any] | None = None


class Pipeline:
    """A query pipeline that has exclusive use of a connection and closes it when done.

    All methods must be called from the event loop.
    """

    def __init__(self, connection: PostgresConnection) -> None:
        self._connection = connection
        self._raw = connection.raw.pgconn
        # The catalog compares this value with its own to detect a failover.
        self.generation = connection.generation
        self._loop = asyncio.get_running_loop()
        self._waiting: deque[tuple[asyncio.Future[list[Any]], _Prepared]] = deque()
        self._prepared: dict[tuple[str, tuple[int, ...]], _Prepared] = {}
        self._parameter_transformer = Transformer(connection.raw)
        self._raw.nonblocking = 1
        self._raw.enter_pipeline_mode()
        self._socket: int = self._raw.socket
        self._loop.add_reader(self._socket, self._receive)
        self.closed = False

    async def read_inline(self, query: Callable[[SqliteReader], T]) -> T:
        """Run a function that reads a few rows, and return its result.

        Raise PipelineError if the caller must fall back to a regular connection.
        """
        results = _ResultCache()
        reader = SqliteReader(cast("sqlite3.Connection", results))
        while True:
            try:
                return query(reader)
            except _UnansweredError as missing:
                results[missing.question] = await self._submit(*missing.question)

    def _submit(self, statement: str, params: tuple[Any, ...]) -> asyncio.Future[list[Any]]:
        if self.closed:
            raise PipelineError
        try:
            values = self._parameter_transformer.dump_sequence(
                list(map(replace_nul, params)), [PyFormat.AUTO] * len(params)
            )
            types = self._parameter_transformer.types or ()
            prepared = self._prepared.get((statement, types))
            if prepared is None:
                name = b"%d" % len(self._prepared)  # Statements are named by consecutive numbers.
                prepared = _Prepared(name, Transformer(self._connection.raw))
                self._prepared[statement, types] = prepared
                self._raw.send_prepare(
                    prepared.name, dialect.translate_query(statement).encode(), types
                )
            self._raw.send_query_prepared(
                prepared.name, values, self._parameter_transformer.formats
            )
            self._raw.pipeline_sync()
            self._send()
        except psycopg.Error as error:
            self.close()
            raise PipelineError from error
        future: asyncio.Future[list[Any]] = self._loop.create_future()
        self._waiting.append((future, prepared))
        return future

    def _send(self) -> None:
        """Flush the output buffer, sending any remainder when the socket becomes writable."""
        if self._raw.flush():
            self._loop.add_writer(self._socket, self._send_more)

    def _send_more(self) -> None:
        try:
            if not self._raw.flush():
                self._loop.remove_writer(self._socket)
        except psycopg.Error:
            self.close()

    def _receive(self) -> None:
        try:
            self._raw.consume_input()
            # One None marks the end of a query's results. Two in a row mean that no results are
            # left.
            was_previous_none = False
            while not self._raw.is_busy():
                result = self._raw.get_result()
                if result is None:
                    if was_previous_none:
                        return
                    was_previous_none = True
                    continue
                was_previous_none = False
                if result.status in _FAILED:
                    self.close()
                    return
                if result.status == ExecStatus.TUPLES_OK:
                    self._deliver_result(result)
        except psycopg.Error:
            self.close()

    def _deliver_result(self, result: Any) -> None:
        future, prepared = self._waiting.popleft()
        prepared.result_transformer.set_pgresult(result, set_loaders=prepared.make_row is None)
        if prepared.make_row is None:
            prepared.make_row = make_row_class(
                tuple((result.fname(column) or b"").decode() for column in range(result.nfields))
            )
        rows = prepared.result_transformer.load_rows(0, result.ntuples, prepared.make_row)
        if not future.done():  # The future is already cancelled if the client has disconnected.
            future.set_result(rows)

    def close(self) -> None:
        """Close the connection, and fail all pending queries with PipelineError."""
        if self.closed:
            return
        self.closed = True
        for unregister in (self._loop.remove_writer, self._loop.remove_reader):
            # libpq has already closed the socket if the connection was lost.
            with suppress(OSError):
                unregister(self._socket)
        self._connection.close()
        for future, _ in self._waiting:
            if not future.done():
                future.set_exception(PipelineError())
        self._waiting.clear()
