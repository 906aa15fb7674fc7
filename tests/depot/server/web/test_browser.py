"""Tests for the depot's web UI in Chromium: search, keyboard use, file lists and phone layout."""

from __future__ import annotations

from pathlib import Path

import pytest

from hart.ident import Ident
from tests.support.browser import browser_page, needs_chromium
from tests.support.depot.artifacts import RELEASE, artifact
from tests.support.depot.large_depot import insert_packages
from tests.support.depot.running_depot import running_depot

pytestmark = [pytest.mark.asyncio, pytest.mark.slow, needs_chromium]


@pytest.mark.parametrize("width", [1200, 360])
async def test_a_visitor_finds_a_package_and_its_files(tmp_path: Path, width: int) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        for name in ("web", "api"):
            package = artifact(
                tmp_path / "w",
                Ident("acme", name, "1.0", RELEASE),
                manifest="# a\n<img src=x onerror=alert(1)>\n",
            )
            assert (await depot.upload(package, token)).status == 201
        async with browser_page(depot.url, width=width) as page:
            await page.goto("/")
            # The search box receives focus shortly after the page loads.
            await page.locator("input[type=search]:focus").wait_for()
            await page.keyboard.type("we")
            await page.get_by_role("heading", name="1 package for “we”").wait_for()
            assert await page.get_by_role("searchbox").input_value() == "we"
            await page.get_by_role("link", name="acme/web").click()
            await page.get_by_role("link", name="1.0").first.click()
            await page.get_by_role("heading", name="Files").evaluate("e => e.scrollIntoView()")
            await page.get_by_text("bin/it").wait_for()
            assert await page.locator("img[src=x]").count() == 0
            assert await page.evaluate("document.documentElement.scrollWidth <= innerWidth"), (
                "the page is wider than the screen"
            )
            await page.keyboard.press("/")
            await page.keyboard.type("api")
            await page.get_by_role("link", name="acme/api").wait_for()
            assert page.url.endswith("/search?q=api")


async def test_pages_work_without_javascript(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        assert (await depot.upload(artifact(tmp_path / "w"), token)).status == 201
        async with browser_page(depot.url, scripts=False) as page:
            await page.goto("/")
            await page.get_by_role("searchbox").fill("web")
            await page.keyboard.press("Enter")
            await page.get_by_role("link", name="acme/web").click()
            await page.get_by_role("link", name="1.0").first.click()
            await page.get_by_role("link", name="Show the files").click()
            await page.get_by_text("bin/it").wait_for()


async def test_package_list_is_filtered_while_typing(tmp_path: Path) -> None:
    """The URL is updated to include the filter."""
    async with running_depot(tmp_path) as depot:
        await depot.create_acme_origin("ada")
        await depot.store.write(
            lambda writer: insert_packages(writer, writer.ensure_account("ada").id, 60), by="ada"
        )
        async with browser_page(depot.url) as page:
            for path in ("/origins/acme", "/origins/acme/channels"):
                await page.goto(path)
                assert await page.get_by_role("link", name="db-00001").count() == 1
                await page.get_by_label("Filter by name").press_sequentially("Queue-")
                await page.get_by_text("db-00001").first.wait_for(state="detached")
                await page.wait_for_url("**q=Queue-*")
                # A quarter of the 60 generated packages are named queue-*.
                assert await page.get_by_role("link", name="queue-").count() == 15
                assert await page.get_by_label("Filter by name").input_value() == "Queue-"
