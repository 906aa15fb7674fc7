"""Browser tests of the web UI's metrics graphs, configuration form and log filter.

The pages are served by the watcher, a supervisor that runs no service itself.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.async_api import Page, expect

from hart.keys.cache import generate_ring_key
from tests.support.browser import browser_page, needs_chromium
from tests.support.fleet.fleet import GROUP, Fleet, fleet
from tests.support.page_checks import tab_to
from tests.support.ring.large_ring import write_sample_metrics

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.asyncio, needs_chromium]

TIMEOUT_MS = 60_000


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Fleet]:
    """Yield a fleet whose hosts have sample metrics."""
    key = generate_ring_key("prod", "20260101000000").text()
    with fleet(
        tmp_path, 2, environ=lambda _: {"STEAD_RING_KEY": key}, extra_arguments=["--no-mdns"]
    ) as hosts:
        for host in (*hosts.members, hosts.watcher):
            write_sample_metrics(host.settings.metrics_path, [GROUP])
        yield hosts


async def sign_in_as_operator(page: Page, cluster: Fleet) -> None:
    token = cluster.watcher.send_command("sup token create", name="ann", role="operate")["token"]
    cluster.until(
        "every host has the token",
        lambda: all(host.send_command("sup token list") for host in cluster.members),
    )
    page.set_default_timeout(TIMEOUT_MS)
    await page.goto("/")
    await page.get_by_label("Token").fill(token)
    await page.keyboard.press("Enter")
    await expect(page.locator("#figures")).to_be_visible(timeout=TIMEOUT_MS)


async def test_graphs_and_the_form_work_by_keyboard_and_without_scripts(cluster: Fleet) -> None:
    async with browser_page(
        f"http://127.0.0.1:{cluster.gateways[-1]}", width=400, scripts=False
    ) as page:
        await sign_in_as_operator(page, cluster)
        await page.goto(f"/groups/{GROUP}")
        await tab_to(page, "#span-day")
        await page.keyboard.press("Enter")
        await expect(page.get_by_role("img", name="Memory over the last day")).to_be_visible(
            timeout=TIMEOUT_MS
        )
        await expect(page.locator("#figures")).to_contain_text("Sum of 2 reachable members")
        assert await page.evaluate("document.documentElement.scrollWidth") <= 400
        await tab_to(page, "#edit")
        await page.keyboard.press("Enter")
        await page.wait_for_url("**/configuration")
        await tab_to(page, '[name="value:word"]')
        await page.keyboard.type("second\n")
        await expect(page.locator("#changes tbody tr")).to_have_text(
            # The row's cells are the key, the old value and the new value.
            ['word"first""second"'],
            timeout=TIMEOUT_MS,
        )
        await tab_to(page, "button:text-is('Apply')")
        await page.keyboard.press("Enter")
        await expect(page.get_by_role("status")).to_contain_text("is saved", timeout=TIMEOUT_MS)
    assert cluster.wait_for_rollout()["result"] == "done"
    assert [
        host.send_command("config show", target="web")["config"]["word"] for host in cluster.members
    ] == ["second"] * 2


async def test_live_update_keeps_the_text_in_the_log_filter(cluster: Fleet) -> None:
    async with browser_page(f"http://127.0.0.1:{cluster.gateways[-1]}") as page:
        await sign_in_as_operator(page, cluster)
        await page.goto(
            f"/hosts/{cluster.members[0].send_command('sup status')['member_id']}/services/web"
        )
        await page.get_by_label("Text").fill("says")
        await tab_to(page, "#log-download")
        cluster.members[0].send_command("restart", name="web", wait_s=60)
        await expect(page.locator("p.summary")).to_contain_text("1 restart", timeout=TIMEOUT_MS)
        await expect(page.get_by_label("Text")).to_have_value("says")
        async with page.expect_download() as download:
            await page.keyboard.press("Enter")
        lines = (await (await download.value).path()).read_text().splitlines()
        # The service logs this line at each of its two starts.
        assert [line.partition(" ")[2] for line in lines] == ["web 1 says first"] * 2
