"""`storage`: a test with this fixture runs with each place for a depot's data;
`pytest.mark.usefixtures` applies it to a whole file.

With PostgreSQL, the packages are in an object store if the file says `OBJECTS = True`. `make
test-postgres` runs all other tests of the server with PostgreSQL too, through STEAD_TEST_STORAGE.
"""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from depot.server.accounts_and_login import passwords
from tests.support.depot.storage_fixtures import bucket_url, endpoint, in_postgres, postgres

__all__ = ["bucket_url", "endpoint", "postgres"]  # Fixtures.

# a real hash takes a tenth of a second, on purpose
passwords.ARGON2_PASSES, passwords.MEMORY_BYTES = 1, 8 << 10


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
        str(request.getfixturevalue("bucket_url"))
        if getattr(request.module, "OBJECTS", False)
        else ""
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
