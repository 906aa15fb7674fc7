"""Browser tests for the web UI that shows and controls all hosts of a cluster.

`fleet` has two real supervisors. The browser connects to h1, and the service `web` runs on h2.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
import pytest
from playwright.async_api import Page, expect

from tests.support.browser import browser_page, needs_chromium
from tests.support.gateway.buttons import click_and_confirm
from tests.support.gateway.remote_control import Fleet, fleet
from tests.support.supervisor.real_supervisor import install_package

__all__ = ["fleet"]  # a fixture
pytestmark = [pytest.mark.slow, pytest.mark.asyncio, needs_chromium]

BLOCKING_JOB = "#!/bin/sh\nwhile ! test -e {{pkg.svc_data_path}}/go; do sleep 0.02; done\n"


@asynccontextmanager
async def signed_in(
    fleet: Fleet, role: str = "operate", *, width: int = 1200, scripts: bool = True
) -> AsyncIterator[Page]:
    """Yield the home page, signed in with a token for `role`."""
    async with browser_page(fleet.url(fleet.local), width=width, scripts=scripts) as page:
        await sign_in(page, fleet.tokens[role])
        yield page


async def sign_in(page: Page, token: str) -> None:
    await page.goto("/")
    await page.get_by_label("Token").fill(token)
    await page.get_by_role("button", name="Sign in").click()
    await expect(page.get_by_role("button", name="Sign out")).to_be_visible()


async def test_hosts_and_services_are_reachable_from_home_page(fleet: Fleet) -> None:
    async with signed_in(fleet) as page:
        await expect(page.get_by_text("2 hosts · 1 service in 1 group")).to_be_visible()
        await page.get_by_placeholder("Host, service or release").fill("web")
        await expect(page.locator("#hosts tbody tr")).to_have_count(1)
        await page.locator("#hosts").get_by_role("link", name="web", exact=True).click()
        await expect(page.locator("#log")).to_contain_text("hello from first")
        await page.get_by_role("link", name="web.default").click()
        await expect(page.get_by_role("heading", name="web.default")).to_be_visible()


async def test_restart_button_acts_on_remote_host_and_shows_result(
    fleet: Fleet,
) -> None:
    old_pid = fleet.remote.service_status("web")["pid"]
    async with signed_in(fleet) as page:
        await page.goto(f"/hosts/{fleet.remote_id}/services/web")
        await click_and_confirm(page, "Restart", "Restart web on h2?")
        await expect(page.get_by_role("status")).to_contain_text("web is restarting")
        fleet.remote.until_restarted("web", old_pid)
        new_pid = fleet.remote.service_status("web")["pid"]
        await page.reload()  # Reloading must not resubmit the form.
        assert fleet.remote.service_status("web")["pid"] == new_pid


async def test_run_now_button_starts_job_without_waiting_for_it(
    fleet: Fleet,
) -> None:
    data_dir = fleet.remote.root.service("slow") / "data"
    install_package(
        fleet.remote.root,
        "t/slow/1.0/20260101000000",
        files={"hooks/run": BLOCKING_JOB, "service.toml": ""},
    )
    fleet.remote.send_command("load", ident="t/slow", options={"every": "7d"}, wait_s=0)
    try:
        async with signed_in(fleet) as page:
            await page.goto(f"/hosts/{fleet.remote_id}/services/slow")
            await click_and_confirm(page, "Run now", "Run slow on h2 now?")
            await expect(page.get_by_role("status")).to_contain_text(
                "a run of slow was started. The command is in progress.", timeout=30_000
            )
            (data_dir / "go").touch()
            await expect(page.get_by_text("exited with code 0").first).to_be_visible()
    finally:
        fleet.remote.send_command("unload", name="slow")


async def test_page_updates_live(fleet: Fleet) -> None:
    async with signed_in(fleet) as page:
        fleet.remote.send_command("stop", name="web", wait_s=60)
        await expect(page.locator("#hosts a.tag", has_text="web")).to_have_text("web not running")
        fleet.remote.send_command("start", name="web", wait_s=60)
        await expect(page.locator("#hosts a.tag", has_text="web")).to_have_class(re.compile("good"))


async def test_pages_and_buttons_work_without_javascript(fleet: Fleet) -> None:
    async with signed_in(fleet, scripts=False, width=390) as page:
        await page.goto("/groups/web.default")
        await click_and_confirm(page, "Freeze", "Block further updates on")
        await expect(page.get_by_text("web.default is frozen by ann-operate")).to_be_visible()
        await click_and_confirm(page, "Unfreeze", "Allow rollouts on")
        await expect(page.locator("summary", has_text="Freeze")).to_be_visible()


async def test_a_viewer_has_no_buttons(fleet: Fleet) -> None:
    async with signed_in(fleet, "view") as page:
        await page.goto(f"/hosts/{fleet.remote_id}/services/web")
        await expect(page.get_by_role("heading", name="web")).to_be_visible()
        assert await page.locator("summary", has_text="Restart").count() == 0


async def test_session_ends_on_sign_out_or_token_revocation(fleet: Fleet) -> None:
    async with signed_in(fleet, "view") as page:
        await page.get_by_role("button", name="Sign out").click()
        await expect(page.get_by_role("heading", name="Sign in")).to_be_visible()

        token = fleet.local.send_command("sup token create", name="bob", role="view")["token"]
        await sign_in(page, token)
        fleet.local.send_command("sup token revoke", id=token)
        # The open page shows the sign-in form instead of going blank.
        await expect(page.get_by_role("heading", name="Sign in")).to_be_visible()
        await page.goto("/groups")
        await expect(page.get_by_role("heading", name="Sign in")).to_be_visible()


async def test_cross_site_requests_are_rejected(fleet: Fleet) -> None:
    async with signed_in(fleet) as page:
        cookies = {cookie["name"]: cookie["value"] for cookie in await page.context.cookies()}
    form = {"action": "stop", "name": "web", "on": fleet.remote_id, "id": "0" * 32}
    async with aiohttp.ClientSession(
        cookies=cookies, cookie_jar=aiohttp.CookieJar(unsafe=True)
    ) as session:
        for headers in ({"Sec-Fetch-Site": "cross-site"}, {"Origin": "https://evil.example"}, {}):
            async with session.post(
                f"{fleet.url(fleet.local)}/actions", data=form, headers=headers
            ) as response:
                assert response.status == 403
    assert fleet.remote.service_status("web")["desired"] == "up"


async def test_release_pipeline_page_works_without_depot(fleet: Fleet) -> None:
    """Without a depot (package server), the page shows a notice and the hosts' data."""
    fleet.remote.send_command("start", name="web", wait_s=60)
    async with signed_in(fleet, "view") as page:
        await page.goto("/groups/web.default")
        await page.get_by_role("link", name="Release pipeline for").click()
        await expect(page.get_by_text("This page shows host data only")).to_be_visible()
        row = page.locator("#releases tbody tr")
        await expect(row).to_have_count(1)
        await expect(row).to_contain_text(re.compile(r"ready\s+since"))


async def test_confirmation_stays_open_when_earlier_refresh_completes(
    fleet: Fleet,
) -> None:
    async with signed_in(fleet) as page:
        for _ in range(10):  # The page omits data if a host is slow, so retry.
            await page.goto("/groups/web.default")
            if await page.locator("#in-force").count():
                break
        assert "word = " in await page.locator("#in-force + pre").inner_text()
        await expect(page.locator("#now")).to_have_text("1 of 1 serving")
        # Start a refresh, and open a confirmation before the response arrives.
        await page.evaluate("""async () => {
            const refreshed = refreshPage();
            document.querySelector("details.confirm").open = true;
            await refreshed;
        }""")
        await expect(page.locator("details.confirm[open]")).to_have_count(1)
