"""Sign in to the supervisor's web UI in browser tests."""

from __future__ import annotations

from playwright.async_api import Page, expect

from tests.support.fleet.dashboard import TIMEOUT_MS


async def sign_in(page: Page, token: str) -> None:
    """Submit an operator token on the sign-in form, and wait until the user is signed in."""
    page.set_default_timeout(TIMEOUT_MS)
    await page.goto("/")
    await page.get_by_label("Token").fill(token)
    await page.keyboard.press("Enter")
    await expect(page.get_by_role("button", name="Sign out")).to_be_visible(timeout=TIMEOUT_MS)
