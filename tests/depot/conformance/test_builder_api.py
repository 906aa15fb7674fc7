"""The depot's answers to every request, for each role: to those of Habitat's Builder as it answers
them.
"""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

import pytest

from depot import routes
from tests.support.depot.api_table import accounts, channels, extensions, lists, packages
from tests.support.depot.api_table.row import Row
from tests.support.depot.api_table.world import world

TABLE = {
    "accounts": accounts.ACCOUNTS,
    "origins": accounts.ORIGINS,
    "reads": packages.READS,
    "packages": packages.PACKAGES,
    "channels": channels.CHANNELS,
    "keys": channels.KEYS,
    "lists": lists.LISTS,
    "twice": lists.TWICE,
    "own": extensions.OWN,
}


@pytest.mark.slow
@pytest.mark.usefixtures("storage")
@pytest.mark.parametrize("section", TABLE)
def test_every_request_is_answered_as_the_table_says(tmp_path: Path, section: str) -> None:
    given = lists.GIVEN if section == "lists" else packages.GIVEN

    async def compare() -> list[str]:
        async with world(tmp_path, given) as made:
            return [each for row in TABLE[section] for each in await made.differences(row)]

    found = asyncio.run(compare())
    assert not found, "\n".join(found)


def test_every_route_has_a_row() -> None:
    asked = {route_of(row) for rows in TABLE.values() for row in rows}
    assert set(routes.ROUTES) - asked == set()


def route_of(row: Row) -> routes.Route | None:
    method, path = row.request.partition("?")[0].split(" ")
    if method == "UPLOAD":
        return routes.UPLOAD
    return next(
        (
            each
            for each in routes.ROUTES
            if each.method == method and re.fullmatch(re.sub(r"{\w+}", "[^/]+", each.pattern), path)
        ),
        None,
    )
