"""Debian's Chromium for tests of web pages. It reaches this host only."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from playwright.async_api import Browser, Page

CHROMIUM = shutil.which("chromium")
needs_chromium = pytest.mark.skipif(
    CHROMIUM is None, reason="Chromium is not installed: apt-get install chromium"
)
QUIET = (
    "--no-sandbox",
    "--disable-background-networking",
    "--disable-component-update",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)


@asynccontextmanager
async def browser_page(
    url: str, *, width: int = 1200, scripts: bool = True, expected: str = ""
) -> AsyncIterator[Page]:
    """An empty page for a site. Afterwards: no error in its console, and no request to another
    site. `expected`: a part of an error that the test causes.
    """
    from playwright.async_api import (
        async_playwright,  # takes long, and files with fast tests import this one
    )

    complaints = list[str]()
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=CHROMIUM, args=QUIET)
        try:
            yield await _page(browser, url, width, complaints, scripts=scripts)
        finally:
            await browser.close()
    assert not [each for each in complaints if not (expected and expected in each)], complaints


async def _page(
    browser: Browser, url: str, width: int, complaints: list[str], *, scripts: bool
) -> Page:
    context = await browser.new_context(
        base_url=url, viewport={"width": width, "height": 900}, java_script_enabled=scripts
    )
    page = await context.new_page()
    page.on("console", lambda said: complaints.append(said.text) if said.type == "error" else None)
    page.on("pageerror", lambda error: complaints.append(str(error)))
    page.on(
        "request",
        lambda asked: (
            None
            if asked.url.startswith((url, "data:"))
            else complaints.append(f"asked {asked.url}")
        ),
    )
    return page
