"""Services whose address only the code has."""

from __future__ import annotations

import pytest

from builder.detect.configuration.fixed_addresses import find_fixed_addresses
from tests.builder.detect.sample_applications import application

CASES = {
    "db = Redis(host='redis', db=0)": "Redis at the hard-coded address redis:6379",
    (
        "pool = new Pool({\n  connectionString: 'postgres://me:secret@db/shop'\n})"
    ): "PostgreSQL at the hard-coded address db:5432",
    (
        "mysql.createConnection({ user: 'me', host: 'store' })"
    ): "MariaDB at the hard-coded address store:3306",
    "connect('redis://cache:6380')": "Redis at the hard-coded address cache:6380",
    "connect('redis://localhost:6379')": "",
    "connect('redis://cache.example.org')": "",
    "connect(process.env.STORE || 'redis://cache')": "",
}


@pytest.mark.parametrize("code", CASES)
def test_an_address_that_the_code_fixes_is_named(code: str) -> None:
    """Without that the service would be ready, and fail at its first request."""
    found = [
        finding.what.partition(": ")[0]
        for finding in find_fixed_addresses(application({"index.js": code}), (".js",), ())
    ]
    assert found == ([f"needs {CASES[code]}"] if CASES[code] else [])


def test_a_service_that_is_bound_is_not_named() -> None:
    assert not list(
        find_fixed_addresses(application({"index.js": "Redis(host='redis')"}), (".js",), ("redis",))
    )
