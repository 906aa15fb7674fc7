"""A place in PostgreSQL for a test."""

from __future__ import annotations

import itertools
import os
from collections.abc import Iterator

import pytest

from tests.support.depot.postgres import Database

_numbers = itertools.count()


@pytest.fixture
def place(postgres: Database) -> Iterator[str]:
    """The URL of a new catalog."""
    name = f"shared_{os.getpid()}_{next(_numbers)}"
    yield postgres.place(name)
    postgres.remove(name)
