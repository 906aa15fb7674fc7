"""DESCRIBE ME."""

from __future__ import annotations

from playwright.async_api import Page, expect

from tests.support.fleet.dashboard import SOON_MS


async def sign_in(page: Page, token: str) -> None:
    page.set_default_timeout(SOON_MS)
    await page.goto("/")
    await page.get_by_label("Token").fill(token)
    await page.keyboard.press("Enter")
    await expect(page.get_by_role("button", name="Sign out")).to_be_visible(timeout=SOON_MS)
