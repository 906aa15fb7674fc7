"""Accessibility checks of the depot's web pages with axe, at phone width, in light and dark
mode.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from axe_playwright_python.async_playwright import Axe

from tests.support.browser import browser_page, needs_chromium
from tests.support.depot.example_depot import Example, populate_depot
from tests.support.depot.running_depot import running_depot

PHONE_WIDTH = 390
# This limit includes all resources, so that pages load quickly on slow connections.
MAX_PAGE_BYTES = 100_000
CONTRAST = {"runOnly": ["color-contrast"], "resultTypes": ["violations"]}
DARK_MODE_PATHS = ("/account", "/origins/acme/channels")  # These pages use every color.


def list_pages(example: Example) -> dict[str, list[str]]:
    """Return the paths to check for each account, where "" is an anonymous visitor."""
    pending_release = f"/pkgs/{example.releases[-2]}"
    acme = [f"/origins/acme{page}" for page in ("", "/channels", "/members", "/history")]
    yanked = "/pkgs/acme/cache/6.2.2/20260102030406"
    return {
        "": [
            "/",
            "/search?q=web",
            "/search?q=wbe",
            "/pkgs/acme/old-web",
            "/sign-in",
            f"{pending_release}/files",
        ],
        "ada": ["/account", *acme, "/pkgs/acme/web", pending_release, yanked, "/sign-in/password"],
    }


@needs_chromium
@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.asyncio
async def test_pages_are_accessible_fit_a_phone_and_are_small(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        example = await populate_depot(depot, tmp_path / "made", releases=3)
        async with browser_page(depot.url, width=PHONE_WIDTH) as page:
            for account, paths in list_pages(example).items():
                if account:
                    await page.context.add_cookies(
                        [
                            {
                                "name": "stead_session",
                                "value": example.tokens[account],
                                "url": depot.url,
                            }
                        ]
                    )
                for path in paths:
                    await page.goto(path)
                    await page.evaluate(
                        "document.querySelectorAll('details').forEach(each => each.open = true)"
                    )
                    results = await Axe().run(page)
                    assert results.violations_count == 0, f"{path}: {results.generate_report()}"
                    assert await page.evaluate(
                        "document.documentElement.scrollWidth <= innerWidth"
                    ), f"{path} is wider than the screen"
                    sizes = (
                        "performance.getEntries().reduce((sum, each) => sum + "
                        "(each.decodedBodySize || 0), 0)"
                    )
                    assert await page.evaluate(sizes) < MAX_PAGE_BYTES, path
            for path in DARK_MODE_PATHS:
                await page.emulate_media(color_scheme="dark")
                await page.goto(path)
                results = await Axe().run(page, options=CONTRAST)
                assert results.violations_count == 0, f"{path}, dark: {results.generate_report()}"
