"""DESCRIBE ME."""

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
    with database() as found:
        yield found


@pytest.fixture(scope="session")
def endpoint() -> Iterator[str]:
    """An object store with the bucket `packages`."""
    with object_store() as url:
        yield url


@pytest.fixture
def bucket_url(endpoint: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """The URL of an object store that takes any credentials; a prefix can be added after
    `packages`.
    """
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    for name in ("AWS_SESSION_TOKEN", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"):
        monkeypatch.delenv(name, raising=False)
    return f"s3://packages/{os.getpid()}-{next(_numbers)}?endpoint={endpoint}"


@contextmanager
def in_postgres(
    server: Database, monkeypatch: pytest.MonkeyPatch, blobs: str = ""
) -> Iterator[None]:
    """Each data directory that this process opens has its catalog there."""
    made: dict[Path, tuple[str, str]] = {}

    def recorded(directory: Path) -> StorageLocations:
        if directory not in made:
            name = f"depot_{os.getpid()}_{next(_numbers)}"
            made[directory] = name, server.place(name)
        return StorageLocations(made[directory][1], blobs.replace("?", f"/{made[directory][0]}?"))

    monkeypatch.setattr(locations, "load_locations", recorded)
    monkeypatch.setattr(locations, "save_locations", lambda _directory, _places: None)
    yield
    for name, _url in made.values():
        server.remove(name)
