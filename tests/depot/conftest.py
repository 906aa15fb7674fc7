"""`storage`: a test with this fixture runs with each place for a depot's data;
`pytest.mark.usefixtures` applies it to a whole file.

With PostgreSQL, the packages are in an object store if the file says `OBJECTS = True`. `make
test-postgres` runs all other tests of the server with PostgreSQL too, through STEAD_TEST_STORAGE.
"""

from __future__ import annotations

import itertools
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from depot.server.accounts_and_login import passwords
from depot.server.storage import locations
from depot.server.storage.locations import StorageLocations
from tests.depot.conformance.object_store import object_store
from tests.depot.conformance.postgres import Database, database

_numbers = itertools.count()
# a real hash takes a tenth of a second, on purpose
passwords.ARGON2_PASSES, passwords.MEMORY_BYTES = 1, 8 << 10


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
def objects(endpoint: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """The URL of an object store that takes any credentials; a prefix can be added after
    `packages`.
    """
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    for name in ("AWS_SESSION_TOKEN", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"):
        monkeypatch.delenv(name, raising=False)
    return f"s3://packages/{os.getpid()}-{next(_numbers)}?endpoint={endpoint}"


@pytest.fixture(
    params=[
        "sqlite",
        pytest.param("postgres", marks=pytest.mark.slow),
    ]
)
def storage(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """With PostgreSQL each data directory gets a catalog there when it is opened first, as if it
    had been opened with its URL.
    """
    if request.param == "sqlite":
        yield "sqlite"
        return
    blobs = (
        str(request.getfixturevalue("objects")) if getattr(request.module, "OBJECTS", False) else ""
    )
    with in_postgres(request.getfixturevalue("postgres"), monkeypatch, blobs):
        yield "postgres"


@pytest.fixture(autouse=True)
def _everywhere(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    if os.environ.get("STEAD_TEST_STORAGE") != "postgres" or "storage" in request.fixturenames:
        yield
        return
    with in_postgres(request.getfixturevalue("postgres"), monkeypatch):
        yield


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
