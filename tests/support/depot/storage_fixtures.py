"""Fixtures for depots that keep their catalog in PostgreSQL and their packages in S3."""

from __future__ import annotations

import itertools
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from depot.server.storage import locations
from depot.server.storage.locations import StorageLocations
from tests.support.depot.object_store import object_store
from tests.support.depot.postgres import Database, database

_numbers = itertools.count()


@pytest.fixture(scope="session")
def postgres() -> Iterator[Database]:
    with database() as server:
        yield server


@pytest.fixture(scope="session")
def endpoint() -> Iterator[str]:
    """Yield the URL of an object store that has the bucket `packages`."""
    with object_store() as url:
        yield url


@pytest.fixture
def bucket_url(endpoint: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """Set dummy AWS credentials and return an S3 URL with a prefix unique to this test."""
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    for name in ("AWS_SESSION_TOKEN", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"):
        monkeypatch.delenv(name, raising=False)
    return f"s3://packages/{os.getpid()}-{next(_numbers)}?endpoint={endpoint}"


@contextmanager
def in_postgres(
    server: Database, monkeypatch: pytest.MonkeyPatch, blobs: str = ""
) -> Iterator[None]:
    """Give each depot that this process opens its own PostgreSQL schema instead of SQLite."""
    schemas: dict[Path, tuple[str, str]] = {}

    def load_locations(directory: Path) -> StorageLocations:
        if directory not in schemas:
            name = f"depot_{os.getpid()}_{next(_numbers)}"
            schemas[directory] = name, server.create_schema(name)
        return StorageLocations(
            schemas[directory][1], blobs.replace("?", f"/{schemas[directory][0]}?")
        )

    monkeypatch.setattr(locations, "load_locations", load_locations)
    monkeypatch.setattr(locations, "save_locations", lambda _directory, _locations: None)
    yield
    for name, _url in schemas.values():
        server.remove(name)
