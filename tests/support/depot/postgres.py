"""PostgreSQL for the depot's tests: the server that STEAD_TEST_POSTGRES names, else one for each
worker, on a socket and without a network.

Each depot has a schema of its own, which costs less than a database.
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
    """A database for tests; `url` ends with a query."""

    def __init__(self, url: str, server: PostgresServer | None = None) -> None:
        self.url, self._server = url, server

    def place(self, name: str) -> str:
        """The URL of a new depot's catalog."""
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
    def away(self) -> Iterator[None]:
        """The server has crashed, and comes back at the end of the block."""
        if self._server is None:
            pytest.skip("the server in STEAD_TEST_POSTGRES is not stopped")
        self._server.crash()
        try:
            yield
        finally:
            self._server.start()

    def disconnect(self) -> None:
        """End all other connections, as a restart of the server does."""
        self.execute(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = "
            "current_database() AND pid <> pg_backend_pid()"
        )


@contextmanager
def database() -> Iterator[Database]:
    """Skips where there is none."""
    pytest.importorskip("psycopg", reason="psycopg is not installed")
    if url := os.environ.get("STEAD_TEST_POSTGRES"):
        yield Database(url)
        return
    directory = Path(mkdtemp(prefix="stead-pg-"))  # the path of a socket is short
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
    """A server of its own. PostgreSQL refuses root, so there it runs as the user of Debian's
    package.
    """

    def __init__(self, directory: Path) -> None:
        self._user = "postgres" if os.geteuid() == 0 else None
        self._directory, self._programs = directory, _programs()
        if self._user:
            shutil.chown(directory, self._user)
        options = ["--auth=trust", "--username=stead", "--encoding=UTF8", "--locale=C", "--no-sync"]
        command = [self._programs / "initdb", *options, "-D", directory / "data"]
        made = subprocess.run(
            command, user=self._user, cwd=directory, capture_output=True, text=True, check=False
        )
        assert made.returncode == 0, made.stderr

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
        self._process.send_signal(signal.SIGINT)  # TERM would wait for the connections
        try:
            self._process.wait(10)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()


def _programs() -> Path:
    """Where Debian has them, else on PATH."""
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"), reverse=True) or [
        Path(shutil.which("initdb") or "")
    ]
    if not found[0].is_file():
        pytest.skip("PostgreSQL is not installed: apt-get install postgresql")
    return found[0].parent
