"""A headless Chromium for tests of web pages. It can only connect to 127.0.0.1."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from playwright.async_api import Browser, Page

CHROMIUM = shutil.which("chromium")
needs_chromium = pytest.mark.skipif(
    CHROMIUM is None, reason="Chromium is not installed: apt-get install chromium"
)
CHROMIUM_ARGUMENTS = (
    "--no-sandbox",
    "--disable-background-networking",
    "--disable-component-update",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)


@asynccontextmanager
async def browser_page(
    url: str,
    *,
    width: int = 1200,
    scripts: bool = True,
    expected: str = "",
    other_sites: Sequence[str] = (),
    trusted_key: str = "",
) -> AsyncIterator[Page]:
    """Yield a blank page whose base URL is `url`.

    On exit, assert that the page logged no errors and sent no requests to other sites. Errors that
    contain the text `expected` are ignored, and so are requests to the URLs in `other_sites`.
    `trusted_key` is the Base64 SHA-256 hash of the public key of a certificate to accept.
    """
    from playwright.async_api import (
        async_playwright,  # Imported lazily, so that it does not slow down the fast tests.
    )

    errors = list[str]()
    arguments = [*CHROMIUM_ARGUMENTS]
    if trusted_key:
        arguments.append(f"--ignore-certificate-errors-spki-list={trusted_key}")
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=CHROMIUM, args=arguments)
        try:
            yield await _open_page(
                browser, url, width, errors, scripts=scripts, other_sites=other_sites
            )
        finally:
            await browser.close()
    assert not [error for error in errors if not (expected and expected in error)], errors


async def _open_page(
    browser: Browser,
    url: str,
    width: int,
    errors: list[str],
    *,
    scripts: bool,
    other_sites: Sequence[str],
) -> Page:
    context = await browser.new_context(
        base_url=url, viewport={"width": width, "height": 900}, java_script_enabled=scripts
    )
    page = await context.new_page()
    page.on(
        "console", lambda message: errors.append(message.text) if message.type == "error" else None
    )
    page.on("pageerror", lambda error: errors.append(str(error)))
    page.on(
        "request",
        lambda request: (
            None
            if request.url.startswith((url, "data:", *other_sites))
            else errors.append(f"external request to {request.url}")
        ),
    )
    return page
