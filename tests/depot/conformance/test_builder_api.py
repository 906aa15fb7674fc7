"""Check the depot's response to every route, for every role, against the conformance table.

The table is in tests/support/depot/api_table. For routes that Chef Habitat's Builder also has, it
records Builder's behavior.
"""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest

from depot import routes
from tests.support.depot.api_table import accounts, channels, extensions, lists, packages
from tests.support.depot.api_table.row import Row
from tests.support.depot.api_table.runner import run_conformance_depot

TABLE = {
    "accounts": accounts.ACCOUNTS,
    "origins": accounts.ORIGINS,
    "reads": packages.READS,
    "packages": packages.PACKAGES,
    "channels": channels.CHANNELS,
    "keys": channels.KEYS,
    "lists": lists.LISTS,
    "missing": lists.MISSING_RESOURCES,
    "extensions": extensions.EXTENSIONS,
}


@pytest.mark.slow
@pytest.mark.usefixtures("storage")
@pytest.mark.parametrize("section", TABLE)
def test_responses_match_the_table(tmp_path: Path, section: str) -> None:
    setup_steps = lists.SETUP_STEPS if section == "lists" else packages.SETUP_STEPS

    async def compare() -> list[str]:
        async with run_conformance_depot(tmp_path, setup_steps) as depot:
            return [mismatch for row in TABLE[section] for mismatch in await depot.check_row(row)]

    mismatches = asyncio.run(compare())
    assert not mismatches, "\n".join(mismatches)


def test_every_route_has_a_row() -> None:
    covered_routes = {find_route(row) for rows in TABLE.values() for row in rows}
    assert set(routes.ROUTES) - covered_routes == set()


def find_route(row: Row) -> routes.Route | None:
    method, path = row.request.partition("?")[0].split(" ")
    # The table uses this pseudo-method for a package upload.
    if method == "UPLOAD":
        return routes.UPLOAD
    return next(
        (
            route
            for route in routes.ROUTES
            if route.method == method
            and re.fullmatch(re.sub(r"{\w+}", "[^/]+", route.pattern), path)
        ),
        None,
    )
