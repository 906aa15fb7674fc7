"""Layout, accessibility and keyboard checks for web pages.

The checks run at phone and desktop widths, in light and dark mode. Set STEAD_TEST_PICTURES to a
directory to save a screenshot of each combination.
"""

from __future__ import annotations

import os
from itertools import product
from pathlib import Path
from typing import Literal

import pytest
from axe_playwright_python.async_playwright import Axe
from playwright.async_api import Page

SCHEMES: tuple[Literal["light", "dark"], ...] = ("light", "dark")
WIDTHS = (400, 1280)
SCREENSHOT_DIR = os.environ.get("STEAD_TEST_PICTURES")
TABS_MAX = 200
CONTRAST = {"runOnly": ["color-contrast"], "resultTypes": ["violations"]}
EXPAND_DETAILS_JS = "document.querySelectorAll('details').forEach(element => element.open = true)"
CONTROLS = """[...document.querySelectorAll('a[href], button, input, select, textarea, summary, [tabindex="0"]')]
    .filter(element => element.checkVisibility())"""  # noqa: E501
INSPECT_FOCUS_JS = f"""() => {{
    const found = document.activeElement, box = found.getBoundingClientRect(), style = getComputedStyle(found);
    const seen = box.right > 0 && box.left < innerWidth && box.bottom > 0 && box.top < innerHeight;
    return [{CONTROLS}.indexOf(found), seen && style.outlineStyle != 'none' && parseFloat(style.outlineWidth) >= 2];
}}"""  # noqa: E501
FIND_OVERFLOW_JS = """[...document.querySelectorAll('html, main *')]
    .filter(element => element.scrollWidth > element.clientWidth + 1 && element.clientWidth)
    .filter(element => !element.matches('input, textarea, .values, pre:not(.command *)'))
    .filter(element => element.matches('html') || getComputedStyle(element).overflowX != 'visible').map(element => element.outerHTML.slice(0, 120))"""  # noqa: E501


async def find_usability_problems(page: Page, name: str) -> list[str]:
    """Return the overflow and keyboard problems of the current page.

    These checks work with JavaScript disabled. Only metrics tables, logs and file contents may
    scroll horizontally.
    """
    problems = []
    for width, scheme in product(WIDTHS, SCHEMES):
        await set_display(page, width, scheme)
        if SCREENSHOT_DIR:
            await page.screenshot(
                path=Path(SCREENSHOT_DIR) / f"{name}-{width}-{scheme}.png", full_page=True
            )
    await page.evaluate(EXPAND_DETAILS_JS)
    # The colour scheme affects neither layout nor tab order, so one scheme per width is enough.
    for width, scheme in zip(WIDTHS, SCHEMES, strict=True):
        await set_display(page, width, scheme)
        problems += [
            f"{name}, {width}: is cut off: {problem}"
            for problem in await page.evaluate(FIND_OVERFLOW_JS)
        ]
        problems += [
            f"{name}, {width}: {problem}" for problem in await find_keyboard_problems(page)
        ]
        if SCREENSHOT_DIR:
            await page.screenshot(
                path=Path(SCREENSHOT_DIR) / f"{name}-{width}-open.png", full_page=True
            )
    return problems


async def find_axe_violations(page: Page, name: str) -> list[str]:
    """Return the accessibility violations that axe finds. JavaScript must be enabled."""
    problems = []
    await page.evaluate(EXPAND_DETAILS_JS)
    for width, scheme in product(WIDTHS, SCHEMES):
        await set_display(page, width, scheme)
        result = await (Axe().run(page) if scheme == "light" else Axe().run(page, options=CONTRAST))
        problems += (
            [f"{name}, {width}, {scheme}: {result.generate_report()}"]
            if result.violations_count
            else []
        )
    return problems


async def set_display(page: Page, width: int, scheme: Literal["light", "dark"]) -> None:
    await page.set_viewport_size({"width": width, "height": 900})
    await page.emulate_media(color_scheme=scheme)


async def find_keyboard_problems(page: Page) -> list[str]:
    """Check that Tab visits every control in document order, with a visible focus outline."""
    controls = await page.evaluate(f"{CONTROLS}.map(element => element.outerHTML.slice(0, 120))")
    await page.evaluate(f"{CONTROLS}[0].focus()")
    for index, control in enumerate(controls[1:], 1):
        await page.keyboard.press("Tab")
        focused_index, is_focus_visible = await page.evaluate(INSPECT_FOCUS_JS)
        if focused_index != index or not is_focus_visible:
            return [
                f"Tab does not reach {control}"
                if focused_index != index
                else f"the focus is not visible on {control}"
            ]
    return []


async def tab_to(page: Page, selector: str) -> None:
    for _ in range(TABS_MAX):
        await page.keyboard.press("Tab")
        if await page.locator(f"{selector}:focus").count():
            return
    pytest.fail(f"the keyboard does not reach {selector}")


async def press_enter_on(page: Page, selector: str) -> None:
    """Tab to a link or button and press Enter."""
    await tab_to(page, selector)
    await page.keyboard.press("Enter")
