"""DESCRIBE ME."""

from __future__ import annotations

from playwright.async_api import Page, expect


async def press(page: Page, label: str, question: str) -> None:
    """Open a button's question, and answer it."""
    asked = page.locator("details.confirm").filter(
        has=page.locator("summary").get_by_text(label, exact=True)
    )
    await asked.locator("summary").click()
    await expect(asked.get_by_text(question)).to_be_visible()
    await asked.get_by_role("button", name=label, exact=True).click()
