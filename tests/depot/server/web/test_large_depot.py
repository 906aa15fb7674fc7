"""Tests that pages and lists stay small in an origin with up to 10,000 packages."""

from __future__ import annotations

import json
import re
from pathlib import Path

import pytest

from depot import routes
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.lifecycle import history
from depot.server.web.comparison import MAX_COMPARED_CHANNELS, choose_default_channels
from hart.ident import Ident
from tests.support.depot.artifacts import artifact
from tests.support.depot.large_depot import RELEASES, get_package_name, insert_packages
from tests.support.depot.running_depot import RunningDepot, running_depot

pytestmark = pytest.mark.asyncio
COUNT, MAX_PAGE_LENGTH = 10_000, 200_000
PACKAGE = f"/pkgs/acme/{get_package_name(1)}"
PAGES = (
    "/",
    "/search?q=web",
    "/search?q=component",
    "/search?q=a",
    "/origins/acme",
    "/origins/acme?range=9975",
    "/origins/acme?q=mail",
    "/origins/acme/channels",
    "/origins/acme/channels?differing=true",
    "/origins/acme/channels?q=WEB&range=2000",
    "/origins/acme/members",
    "/origins/acme/history",
    PACKAGE,
    f"{PACKAGE}/2.1/{RELEASES[1]}",
    "/account",
)


async def get_page(depot: RunningDepot, path: str, token: str) -> str:
    headers = {"Cookie": f"stead_session={token}", "Accept": "text/html"}
    async with depot.session.get(depot.url + path, headers=headers) as response:
        text = await response.text()
        assert (response.status, len(text) < MAX_PAGE_LENGTH) == (200, True), (path, len(text))
        return text


def extract_names(text: str) -> list[str]:
    """Return the package names that a page lists."""
    return re.findall(r"<strong>((?:web|db|queue|mail)-\d+)</strong>", text)


@pytest.mark.slow
async def test_page_size_is_bounded(tmp_path: Path) -> None:
    """The owner's pages are the largest, with a form in each row. Bulk changes are abbreviated."""
    async with running_depot(tmp_path) as depot:
        owner = await depot.create_acme_origin("ada")

        def populate(writer: SqliteWriter) -> None:
            account = writer.ensure_account("ada").id
            insert_packages(writer, account, COUNT)
            stable, next_channel = (
                writer.require_channel("acme", "stable"),
                writer.add_channel("acme", "next", account),
            )
            writer.promote_all(stable, next_channel)

        await depot.store.write(populate, by="ada")
        for path in PAGES:
            await get_page(depot, path, owner)
        text = await get_page(
            depot,
            "/origins/acme/channels?channel=stable&channel=unstable&differing=true&q=mail",
            owner,
        )
        # Every fourth package is named mail-*, and each of those has a newer release.
        assert extract_names(text) == [get_package_name(4 * number + 3) for number in range(25)]
        assert f"1 to 25 of {COUNT // 4}" in text
        (last,) = re.findall(r'href="([^"]*)">Last<', text)
        assert extract_names(
            await get_page(depot, f"/origins/acme/channels{last.replace('&amp;', '&')}", owner)
        )[-1] == get_package_name(COUNT - 1)
        # The bulk promotion of 10,000 releases names only three of them.
        assert "and 9997 more" in await get_page(depot, "/origins/acme/channels", owner)
        # A negative range requests all rows from the API.
        response = await depot.request(routes.LIST_ORIGIN, origin="acme", query={"range": "-1"})
        assert len(response.json["data"]) == COUNT


async def test_chunked_json_encoding_round_trips() -> None:
    from depot.server.responses import ROWS_PER_CHUNK, encode_json

    for count in (0, 1, ROWS_PER_CHUNK, ROWS_PER_CHUNK + 1, 3 * ROWS_PER_CHUNK):
        data = {
            # This value resembles the list's JSON, and must not confuse the encoder.
            "channel": '"data":[]',
            "data": [{"n": number} for number in range(count)],
            "total": count,
        }
        assert json.loads(encode_json(data)) == data


@pytest.mark.slow
async def test_file_list_is_paginated(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("depot.server.web.pages.FILES_PER_PAGE", 2)
    async with running_depot(tmp_path) as depot:
        owner, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        assert (await depot.upload(package, owner)).status == 201
        first = await get_page(depot, f"/pkgs/{package.ident}/files", owner)
        # The metadata file IDENT is on the first page, and the package's content on the second.
        assert ("IDENT" in first, "bin/it" in first) == (True, False)
        (next_url,) = re.findall(r'href="([^"]*)">Next<', first)
        assert "bin/it" in await get_page(depot, next_url.replace("&amp;", "&"), owner)


async def test_channel_history_page_is_shortened_at_the_row_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Clients continue from the last entry that they received."""
    monkeypatch.setattr(history.limits, "UNPAGINATED_ROWS_MAX", 3)
    async with running_depot(tmp_path) as depot:
        owner = await depot.create_acme_origin()
        for number in range(4):
            package = artifact(tmp_path / "w", Ident("acme", "web", f"1.{number}", RELEASES[0]))
            assert (await depot.upload(package, owner)).status == 201
            assert (await depot.promote(package, "stable", owner)).status == 200
        pages, start = [], 0
        while start is not None:
            response = await depot.request(
                routes.CHANNEL_HISTORY, origin="acme", channel="stable", query={"range": str(start)}
            )
            pages.append([step["added"][0].split("/")[2] for step in response.json["data"]])
            start = routes.next_start(response.json)
        assert pages == [["1.3", "1.2", "1.1"], ["1.0"]]


async def test_default_comparison_always_includes_stable_and_unstable() -> None:
    assert choose_default_channels(["stable", "unstable"]) == ["stable", "unstable"]
    # The slice selects the first and the last of the MAX_COMPARED_CHANNELS results.
    assert choose_default_channels(
        ["stable", *(f"feature-{number}" for number in range(9)), "unstable"]
    )[:: MAX_COMPARED_CHANNELS - 1] == [
        "stable",
        "unstable",
    ]
