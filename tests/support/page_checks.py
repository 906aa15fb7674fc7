"""What every page must offer at each width and in both colour schemes: it fits, axe finds no fault,
and the keyboard reaches all of it.

STEAD_TEST_PICTURES names a folder that gets a picture of each page in each combination, to be
looked at.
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
PICTURES = os.environ.get("STEAD_TEST_PICTURES")
TABS_MAX = 200
CONTRAST = {"runOnly": ["color-contrast"], "resultTypes": ["violations"]}
OPEN_QUESTIONS = "document.querySelectorAll('details').forEach(each => each.open = true)"
CONTROLS = """[...document.querySelectorAll('a[href], button, input, select, textarea, summary, [tabindex="0"]')]
    .filter(each => each.checkVisibility())"""  # noqa: E501
FOCUS = f"""() => {{
    const found = document.activeElement, box = found.getBoundingClientRect(), style = getComputedStyle(found);
    const seen = box.right > 0 && box.left < innerWidth && box.bottom > 0 && box.top < innerHeight;
    return [{CONTROLS}.indexOf(found), seen && style.outlineStyle != 'none' && parseFloat(style.outlineWidth) >= 2];
}}"""  # noqa: E501
CUT_OFF = """[...document.querySelectorAll('html, main *')]
    .filter(each => each.scrollWidth > each.clientWidth + 1 && each.clientWidth)
    .filter(each => !each.matches('input, textarea, .values, pre:not(.command *)'))
    .filter(each => each.matches('html') || getComputedStyle(each).overflowX != 'visible').map(each => each.outerHTML.slice(0, 120))"""  # noqa: E501


async def faults_without_scripts(page: Page, name: str) -> list[str]:
    """Of the page that is open, in a browser without scripts. Only tables of figures, logs and
    files may scroll sideways.
    """
    found = []
    for width, scheme in product(WIDTHS, SCHEMES):
        await show_as(page, width, scheme)
        if PICTURES:
            await page.screenshot(
                path=Path(PICTURES) / f"{name}-{width}-{scheme}.png", full_page=True
            )
    await page.evaluate(OPEN_QUESTIONS)
    # colours change neither the layout nor the order
    for width, scheme in zip(WIDTHS, SCHEMES, strict=True):
        await show_as(page, width, scheme)
        found += [f"{name}, {width}: is cut off: {each}" for each in await page.evaluate(CUT_OFF)]
        found += [f"{name}, {width}: {each}" for each in await keyboard_faults(page)]
        if PICTURES:
            await page.screenshot(path=Path(PICTURES) / f"{name}-{width}-open.png", full_page=True)
    return found


async def faults_by_axe(page: Page, name: str) -> list[str]:
    """Of the page that is open, in a browser with scripts: axe is one."""
    found = []
    await page.evaluate(OPEN_QUESTIONS)
    for width, scheme in product(WIDTHS, SCHEMES):
        await show_as(page, width, scheme)
        result = await (Axe().run(page) if scheme == "light" else Axe().run(page, options=CONTRAST))
        found += (
            [f"{name}, {width}, {scheme}: {result.generate_report()}"]
            if result.violations_count
            else []
        )
    return found


async def show_as(page: Page, width: int, scheme: Literal["light", "dark"]) -> None:
    await page.set_viewport_size({"width": width, "height": 900})
    await page.emulate_media(color_scheme=scheme)


async def keyboard_faults(page: Page) -> list[str]:
    """Tab leads from the first control through all others in the order of the page, and each shows
    that it has the focus.
    """
    controls = await page.evaluate(f"{CONTROLS}.map(each => each.outerHTML.slice(0, 120))")
    await page.evaluate(f"{CONTROLS}[0].focus()")
    for place, control in enumerate(controls[1:], 1):
        await page.keyboard.press("Tab")
        reached, shown = await page.evaluate(FOCUS)
        if reached != place or not shown:
            return [
                f"Tab does not reach {control}"
                if reached != place
                else f"the focus is not visible on {control}"
            ]
    return []


async def tab_to(page: Page, selector: str) -> None:
    for _ in range(TABS_MAX):
        await page.keyboard.press("Tab")
        if await page.locator(f"{selector}:focus").count():
            return
    pytest.fail(f"the keyboard does not reach {selector}")


async def enter(page: Page, selector: str) -> None:
    """Follow a link, or press a button, by keyboard."""
    await tab_to(page, selector)
    await page.keyboard.press("Enter")
