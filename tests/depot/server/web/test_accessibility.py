"""Every page of a depot with realistic content, on a phone: axe finds no fault, in light and in
dark.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from axe_playwright_python.async_playwright import Axe

from tests.support.browser import browser_page, needs_chromium
from tests.support.depot.example_depot import Example, fill
from tests.support.depot.running_depot import running_depot

PHONE = 390
# bytes of a page with all that it loads, so that it is there at once over a slow connection
LARGEST = 100_000
CONTRAST = {"runOnly": ["color-contrast"], "resultTypes": ["violations"]}
IN_THE_DARK = ("/account", "/origins/acme/channels")  # with all the colours


def pages(made: Example) -> dict[str, list[str]]:
    """By the account that reads them."""
    waiting = f"/pkgs/{made.releases[-2]}"
    acme = [f"/origins/acme{page}" for page in ("", "/channels", "/members", "/history")]
    yanked = "/pkgs/acme/cache/6.2.2/20260102030406"
    return {
        "": [
            "/",
            "/search?q=web",
            "/search?q=wbe",
            "/pkgs/acme/old-web",
            "/sign-in",
            f"{waiting}/files",
        ],
        "ada": ["/account", *acme, "/pkgs/acme/web", waiting, yanked, "/sign-in/password"],
    }


@needs_chromium
@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.asyncio
async def test_pages_are_accessible_fit_a_phone_and_are_small(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        made = await fill(depot, tmp_path / "made", releases=3)
        async with browser_page(depot.url, width=PHONE) as page:
            for account, paths in pages(made).items():
                if account:
                    await page.context.add_cookies(
                        [{"name": "stead_session", "value": made.tokens[account], "url": depot.url}]
                    )
                for path in paths:
                    await page.goto(path)
                    await page.evaluate(
                        "document.querySelectorAll('details').forEach(each => each.open = true)"
                    )
                    found = await Axe().run(page)
                    assert found.violations_count == 0, f"{path}: {found.generate_report()}"
                    assert await page.evaluate(
                        "document.documentElement.scrollWidth <= innerWidth"
                    ), f"{path} is wider than the screen"
                    sizes = (
                        "performance.getEntries().reduce((sum, each) => sum + "
                        "(each.decodedBodySize || 0), 0)"
                    )
                    assert await page.evaluate(sizes) < LARGEST, path
            for path in IN_THE_DARK:
                await page.emulate_media(color_scheme="dark")
                await page.goto(path)
                found = await Axe().run(page, options=CONTRAST)
                assert found.violations_count == 0, f"{path}, dark: {found.generate_report()}"
