"""Pages and lists of an origin with 10,000 packages: short ones, whatever they show."""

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
from tests.support.depot.large_depot import RELEASES, fill, name
from tests.support.depot.running_depot import RunningDepot, running_depot

pytestmark = pytest.mark.asyncio
COUNT, LONGEST = 10_000, 200_000
PACKAGE = f"/pkgs/acme/{name(1)}"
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


async def page(depot: RunningDepot, path: str, token: str) -> str:
    headers = {"Cookie": f"stead_session={token}", "Accept": "text/html"}
    async with depot.session.get(depot.url + path, headers=headers) as response:
        text = await response.text()
        assert (response.status, len(text) < LONGEST) == (200, True), (path, len(text))
        return text


def rows(text: str) -> list[str]:
    """The packages of a page."""
    return re.findall(r"<strong>((?:web|db|queue|mail)-\d+)</strong>", text)


@pytest.mark.slow
async def test_no_page_grows_with_the_packages(tmp_path: Path) -> None:
    """As the owner sees them, who gets a form in each row. A change of all packages is shown with
    its first ones.
    """
    async with running_depot(tmp_path) as depot:
        owner = await depot.acme("ada")

        def lay(writer: SqliteWriter) -> None:
            account = writer.ensure_account("ada").id
            fill(writer, account, COUNT)
            stable, following = (
                writer.require_channel("acme", "stable"),
                writer.add_channel("acme", "next", account),
            )
            writer.promote_all(stable, following)

        await depot.store.write(lay, by="ada")
        for path in PAGES:
            await page(depot, path, owner)
        text = await page(
            depot,
            "/origins/acme/channels?channel=stable&channel=unstable&differing=true&q=mail",
            owner,
        )
        # every fourth is one, and each of them has a new release
        assert rows(text) == [name(4 * number + 3) for number in range(25)]
        assert f"1 to 25 of {COUNT // 4}" in text
        (last,) = re.findall(r'href="([^"]*)">Last<', text)
        assert rows(
            await page(depot, f"/origins/acme/channels{last.replace('&amp;', '&')}", owner)
        )[-1] == name(COUNT - 1)
        assert "and 9997 more" in await page(depot, "/origins/acme/channels", owner)
        every = await depot.ask(routes.LIST_ORIGIN, origin="acme", query={"range": "-1"})
        assert len(every.json["data"]) == COUNT


async def test_a_long_list_is_the_same_json_as_a_short_one() -> None:
    """It is encoded in pieces."""
    from depot.server.responses import ROWS_PER_CHUNK, encode_json

    for count in (0, 1, ROWS_PER_CHUNK, ROWS_PER_CHUNK + 1, 3 * ROWS_PER_CHUNK):
        data = {
            "channel": '"data":[]',
            "data": [{"n": number} for number in range(count)],
            "total": count,
        }
        assert json.loads(encode_json(data)) == data


@pytest.mark.slow
async def test_the_files_of_a_release_have_pages(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("depot.server.web.pages.FILES_PER_PAGE", 2)
    async with running_depot(tmp_path) as depot:
        owner, made = await depot.acme(), artifact(tmp_path / "w")
        assert (await depot.upload(made, owner)).status == 201
        first = await page(depot, f"/pkgs/{made.ident}/files", owner)
        assert ("IDENT" in first, "bin/it" in first) == (True, False)
        (following,) = re.findall(r'href="([^"]*)">Next<', first)
        assert "bin/it" in await page(depot, following.replace("&amp;", "&"), owner)


async def test_a_page_of_the_history_has_less_steps_when_they_are_large(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Clients go on after the last one."""
    monkeypatch.setattr(history.limits, "UNPAGINATED_ROWS_MAX", 3)
    async with running_depot(tmp_path) as depot:
        owner = await depot.acme()
        for number in range(4):
            made = artifact(tmp_path / "w", Ident("acme", "web", f"1.{number}", RELEASES[0]))
            assert (await depot.upload(made, owner)).status == 201
            assert (await depot.promote(made, "stable", owner)).status == 200
        found, start = [], 0
        while start is not None:
            got = await depot.ask(
                routes.CHANNEL_HISTORY, origin="acme", channel="stable", query={"range": str(start)}
            )
            found.append([step["added"][0].split("/")[2] for step in got.json["data"]])
            start = routes.next_start(got.json)
        assert found == [["1.3", "1.2", "1.1"], ["1.0"]]


async def test_a_comparison_shows_both_ends_of_the_way_of_a_package() -> None:
    """Also with many channels between them."""
    assert choose_default_channels(["stable", "unstable"]) == ["stable", "unstable"]
    assert choose_default_channels(
        ["stable", *(f"feature-{number}" for number in range(9)), "unstable"]
    )[:: MAX_COMPARED_CHANNELS - 1] == [
        "stable",
        "unstable",
    ]
