"""Tests for the depot's server-rendered web pages, fetched without JavaScript."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.ident import Ident
from tests.support.depot.artifacts import RELEASE, artifact
from tests.support.depot.running_depot import RunningDepot, running_depot

pytestmark = pytest.mark.asyncio

BROWSER = {"Accept": "text/html,application/xhtml+xml"}
MARKUP = "<script>alert('x')</script><b>&"
WEB = f"acme/web/1.0/{RELEASE}"


async def get_page(depot: RunningDepot, path: str, status: int = 200) -> str:
    """Fetch a page, check its status and XSS protection, and return its HTML."""
    async with depot.session.get(depot.url + path, headers=BROWSER) as response:
        text = await response.text()
        assert response.status == status, text
        assert response.content_type == "text/html"
        assert "script-src 'self'" in response.headers["Content-Security-Policy"]
        assert "<script>alert" not in text
        return text


async def test_an_empty_depot_shows_the_first_steps(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        text = await get_page(depot, "/")
        assert "This depot is empty" in text
        assert f"export STEAD_DEPOT_URL={depot.url}" in text


async def test_every_page_shows_the_package_and_escapes_its_metadata(tmp_path: Path) -> None:
    manifest = f'# acme / web\n{MARKUP}\n\n* __Maintainer__: {MARKUP}\n* __Upstream URL__: https://example.org/"{MARKUP}\n'
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        package = artifact(
            tmp_path / "w", manifest=manifest, default_config=f'title = "{MARKUP}"\n'
        )
        assert (await depot.upload(package, token)).status == 201
        assert (await depot.promote(package, "stable", token)).status == 200
        for path, expected in {
            "/": "acme/<strong>web</strong>",
            "/search?q=we": "1 package for “we”",
            "/origins/acme": "Signing keys",
            "/origins/acme/channels": "1.0",
            "/pkgs/acme/web": "stead pkg install acme/web",
            f"/pkgs/{WEB}": package.checksum,
            f"/pkgs/{WEB}/files": "bin/it",
        }.items():
            assert expected in await get_page(depot, path), path
        assert "&lt;script&gt;" in await get_page(depot, f"/pkgs/{WEB}")


async def test_search_query_is_escaped(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        assert "No packages found for “&lt;b&gt;”" in await get_page(depot, "/search?q=%3Cb%3E")


async def test_search_matches_descriptions_and_suggests_corrections(tmp_path: Path) -> None:
    """New uploads are searchable immediately. Private releases are never matched or suggested."""
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        for name, release, description in (
            ("redis", RELEASE, "An in-memory database"),
            ("ledger", RELEASE, "A secret database"),
            ("redis", "20260102030406", "Codename walrus"),
        ):
            package = artifact(
                tmp_path / "w",
                Ident("acme", name, "1.0", release),
                manifest=f"# a\n{description}\n\n* __License__: MIT\n",
            )
            assert (await depot.upload(package, token)).status == 201
            # Only the first release stays public.
            if description != "An in-memory database":
                assert (
                    await depot.request(
                        f"/depot/pkgs/{package.ident}/private", method="PATCH", token=token
                    )
                ).status == 200
            html = await get_page(depot, "/search?q=MEMORY")
            assert "acme/<strong>redis</strong>" in html
        html = await get_page(depot, "/search?q=database")
        assert "ledger" not in html
        assert 'Did you mean <a href="/search?q=redis">redis</a>?' in await get_page(
            depot, "/search?q=rediss"
        )
        assert "Did you mean" not in await get_page(depot, "/search?q=ledgr")
        assert "redis</strong>" not in await get_page(depot, "/search?q=walrus")


async def test_a_package_is_shown_although_all_its_releases_are_yanked(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        assert (await depot.upload(artifact(tmp_path / "w"), token)).status == 201
        notice = {"reason": "It loses data.", "successor": None}
        assert (
            await depot.request(f"/depot/notices/{WEB}", method="PUT", token=token, json=notice)
        ).status == 204
        assert "yanked" in await get_page(depot, "/")
        assert "yanked" in await get_page(depot, "/pkgs/acme/web")
        assert "It loses data." in await get_page(depot, f"/pkgs/{WEB}")


async def test_read_only_depot_shows_a_warning(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        assert "read-only" not in await get_page(depot, "/")
        depot.store.catalog.has_disk_failed = True
        assert "This depot is read-only because its disk failed" in await get_page(depot, "/search")


async def test_channel_comparison_can_show_only_differences(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        for name, version, stable in (
            ("web", "1.0", True),
            ("web", "2.0", False),
            ("api", "1.0", True),
        ):
            package = artifact(tmp_path / "w", Ident("acme", name, version, RELEASE))
            assert (await depot.upload(package, token)).status == 201
            if stable:
                assert (await depot.promote(package, "stable", token)).status == 200
        text = await get_page(depot, "/origins/acme/channels?differing=true")
        assert "/pkgs/acme/web" in text
        assert "/pkgs/acme/api" not in text


@pytest.mark.parametrize(
    "path",
    [
        "/pkgs/acme/none",
        f"/pkgs/acme/none/1/{RELEASE}",
        "/origins/none",
        "/nowhere",
        "/static/none.js",
        "/pkgs/_/%00",
    ],
)
async def test_browser_gets_an_html_404_page(tmp_path: Path, path: str) -> None:
    async with running_depot(tmp_path) as depot:
        assert "Not found" in await get_page(depot, path, 404)


async def test_api_client_gets_a_plain_text_404(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        response = await depot.request("/depot/origins/none", headers={"Accept": "*/*"})
        assert (response.status, response.data) == (404, b"origin none: does not exist")


@pytest.mark.slow
async def test_pages_are_served_under_the_parent_of_the_api_prefix(tmp_path: Path) -> None:
    async with running_depot(tmp_path, prefix="/bldr/v1") as depot:
        assert 'href="/bldr/static/stead.css' in await get_page(depot, "/bldr/")
        async with depot.session.get(f"{depot.url}/bldr/static/stead.css") as response:
            assert (response.status, response.content_type) == (200, "text/css")
            assert "max-age=31536000" in response.headers["Cache-Control"]
