"""Signing in to the dashboard, and the end of a session."""

from pathlib import Path

import pytest
from playwright.async_api import expect

from tests.support.browser import browser_page, needs_chromium
from tests.support.fleet.watched_ring import (
    COUNTER,
    build_service_path,
    create_token,
    load_script,
    open_dashboard,
    watched_ring,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), pytest.mark.asyncio, needs_chromium]


async def test_rings_on_two_ports_of_one_host_have_separate_sessions(tmp_path: Path) -> None:
    with watched_ring(tmp_path / "a", 1) as first, watched_ring(tmp_path / "b", 1) as second:
        async with open_dashboard(first, "/") as page:
            other = await page.context.new_page()
            await other.goto(f"http://127.0.0.1:{second.gateways[-1]}/")
            await other.get_by_label("Token").fill(create_token(second.watcher))
            await other.keyboard.press("Enter")
            await expect(other.locator("#hosts")).to_be_visible()
            await page.reload()
            assert await page.locator("#hosts").count() == 1
            await other.get_by_role("button", name="Sign out").click()
            await expect(other.get_by_label("Token")).to_be_visible()
            await page.reload()
            assert await page.locator("#hosts").count() == 1


async def test_log_stops_when_the_token_is_revoked_while_the_user_types(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        load_script(ring.members[0], "counter", COUNTER)
        token = create_token(ring.watcher)
        path = build_service_path(ring.members[0], "counter")
        async with open_dashboard(ring, path, token=token) as page:
            await page.locator("#log-text").press_sequentially("line")
            log_path = await page.locator("#log").get_attribute("data-log")
            assert "line 1" in await (await page.request.get(str(log_path))).text()
            ring.watcher.send_command("sup token revoke", id=token)
            assert "line 1" not in await (await page.request.get(str(log_path))).text()
            await expect(page.get_by_label("Token")).to_be_visible()
            await expect(page.locator("#log")).to_have_count(0)


async def test_page_of_another_host_opens_directly_after_signing_in(tmp_path: Path) -> None:
    """The new session has not reached that host yet."""
    with watched_ring(tmp_path, 1) as ring:
        token = create_token(ring.watcher)
        async with browser_page(f"http://127.0.0.1:{ring.gateways[-1]}") as page:
            for _ in range(5):
                await page.context.clear_cookies()
                await page.goto(build_service_path(ring.members[0]))
                await page.get_by_label("Token").fill(token)
                await page.keyboard.press("Enter")
                await expect(page.locator("#now .good, #error")).to_contain_text("ready")
