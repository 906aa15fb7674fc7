"""A Playwright helper for dashboard buttons that ask for confirmation."""

from __future__ import annotations

from playwright.async_api import Page, expect


async def click_and_confirm(page: Page, label: str, question: str) -> None:
    """Click a button, check its confirmation question and confirm."""
    dialog = page.locator("details.confirm").filter(
        has=page.locator("summary").get_by_text(label, exact=True)
    )
    await dialog.locator("summary").click()
    await expect(dialog.get_by_text(question)).to_be_visible()
    await dialog.get_by_role("button", name=label, exact=True).click()
