"""Provide PostgreSQL for depot tests.

Tests use the server in STEAD_TEST_POSTGRES if it is set. Otherwise, each pytest worker starts a
server on a Unix socket. Each depot gets its own schema, which is cheaper than a database.
"""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp
from typing import Any
from urllib.parse import quote

import pytest

from tests.support.waiting import until

START_S = 60.0
SETTINGS = ("fsync=off", "full_page_writes=off", "listen_addresses=", "timezone=UTC")


class Database:
    """A test database. `url` must have a query string, because options are appended to it."""

    def __init__(self, url: str, server: PostgresServer | None = None) -> None:
        self.url, self._server = url, server

    def create_schema(self, name: str) -> str:
        """Create a schema and return a connection URL that uses it."""
        self.execute(f'CREATE SCHEMA "{name}"')
        return f"{self.url}&options=-csearch_path%3D{name}"

    def remove(self, name: str) -> None:
        self.execute(f'DROP SCHEMA "{name}" CASCADE')

    def execute(self, statement: str) -> list[Any]:
        import psycopg

        with psycopg.connect(
            self.url, autocommit=True, options="-cclient_min_messages=warning"
        ) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else []

    @contextmanager
    def outage(self) -> Iterator[None]:
        """Crash the server and restart it when the block exits."""
        if self._server is None:
            pytest.skip("the server in STEAD_TEST_POSTGRES is not stopped")
        self._server.crash()
        try:
            yield
        finally:
            self._server.start()

    def disconnect(self) -> None:
        """Terminate all other connections, as a server restart would."""
        self.execute(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = "
            "current_database() AND pid <> pg_backend_pid()"
        )


@contextmanager
def database() -> Iterator[Database]:
    """Yield a test database, or skip the test if PostgreSQL is unavailable."""
    pytest.importorskip("psycopg", reason="psycopg is not installed")
    if url := os.environ.get("STEAD_TEST_POSTGRES"):
        yield Database(url)
        return
    directory = Path(mkdtemp(prefix="stead-pg-"))  # Unix socket paths must be short.
    try:
        server = PostgresServer(directory)
        server.start()
        try:
            yield Database(
                f"postgresql:///postgres?user=stead&host={quote(str(directory), safe='')}", server
            )
        finally:
            server.stop()
    finally:
        shutil.rmtree(directory)


class PostgresServer:
    """A temporary server.

    PostgreSQL does not run as root, so root starts it as the user `postgres`.
    """

    def __init__(self, directory: Path) -> None:
        self._user = "postgres" if os.geteuid() == 0 else None
        self._directory, self._programs = directory, _find_bin_directory()
        if self._user:
            shutil.chown(directory, self._user)
        options = ["--auth=trust", "--username=stead", "--encoding=UTF8", "--locale=C", "--no-sync"]
        command = [self._programs / "initdb", *options, "-D", directory / "data"]
        result = subprocess.run(
            command, user=self._user, cwd=directory, capture_output=True, text=True, check=False
        )
        assert result.returncode == 0, result.stderr

    def start(self) -> None:
        settings = [part for setting in SETTINGS for part in ("-c", setting)]
        command = [
            self._programs / "postgres",
            "-D",
            self._directory / "data",
            "-k",
            self._directory,
            *settings,
        ]
        with (self._directory / "log").open("ab") as log:
            self._process = subprocess.Popen(
                command, user=self._user, cwd=self._directory, stdout=log, stderr=log
            )
        read_log = (self._directory / "log").read_text

        def is_ready() -> bool:
            assert self._process.poll() is None, read_log()
            probe = [self._programs / "pg_isready", "-q", "-h", self._directory]
            return subprocess.run(probe, check=False).returncode == 0

        until("PostgreSQL is ready", is_ready, within_s=START_S, retry_on=(), details=read_log)

    def crash(self) -> None:
        self._process.send_signal(signal.SIGQUIT)
        self._process.wait(START_S)

    def stop(self) -> None:
        self._process.send_signal(signal.SIGINT)  # SIGTERM would wait for clients to disconnect.
        try:
            self._process.wait(10)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()


def _find_bin_directory() -> Path:
    """Return the directory of PostgreSQL's binaries, trying Debian's location before PATH."""
    candidates = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"), reverse=True) or [
        Path(shutil.which("initdb") or "")
    ]
    if not candidates[0].is_file():
        pytest.skip("PostgreSQL is not installed: apt-get install postgresql")
    return candidates[0].parent
