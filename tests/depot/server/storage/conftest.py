"""A fixture that gives each test its own PostgreSQL schema."""

from __future__ import annotations

import itertools
import os
from collections.abc import Iterator

import pytest

from tests.support.depot.postgres import Database

_numbers = itertools.count()


@pytest.fixture
def catalog_url(postgres: Database) -> Iterator[str]:
    """Provide the URL of an empty catalog database."""
    name = f"shared_{os.getpid()}_{next(_numbers)}"
    yield postgres.create_schema(name)
    postgres.remove(name)
