"""Fixtures that run depot tests against each storage backend.

A test that uses `storage` runs once with SQLite and once with PostgreSQL. If its module sets
`OBJECTS = True`, the PostgreSQL run also keeps packages in an object store.

`make test-postgres` sets STEAD_TEST_STORAGE to run all other depot tests with PostgreSQL too.
"""

from __future__ import annotations

import os
from collections.abc import Iterator

import pytest

from depot.server.accounts_and_login import passwords
from tests.support.depot.storage_fixtures import bucket_url, endpoint, in_postgres, postgres

__all__ = ["bucket_url", "endpoint", "postgres"]  # Fixtures.

# Use cheap password hashing. The production settings deliberately take 0.1 s per hash.
passwords.ARGON2_PASSES, passwords.MEMORY_BYTES = 1, 8 << 10


@pytest.fixture(
    params=[
        "sqlite",
        pytest.param("postgres", marks=pytest.mark.slow),
    ]
)
def storage(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """Select the catalog backend for every depot that the test opens, and yield its name."""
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
def _use_postgres_if_requested(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> Iterator[None]:
    if os.environ.get("STEAD_TEST_STORAGE") != "postgres" or "storage" in request.fixturenames:
        yield
        return
    with in_postgres(request.getfixturevalue("postgres"), monkeypatch):
        yield
