"""A refresh keeps the focus, the selection, the user's input and every log line."""

import asyncio
import re
from pathlib import Path

import pytest
from playwright.async_api import Locator, Page, expect

from tests.support.browser import needs_chromium
from tests.support.fleet.fleet import GROUP
from tests.support.fleet.watched_ring import (
    COUNTER,
    build_service_path,
    deploy_fragile_release,
    get_member_id,
    load_script,
    open_dashboard,
    wait_for_refreshes,
    watched_ring,
)
from tests.support.page_checks import tab_to
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), pytest.mark.asyncio, needs_chromium]
SELECTION = "getSelection().toString()"
# The service prints a numbered burst of lines, of the size that the test writes to the file `go`.
BURSTS = """#!/bin/sh
cd {{pkg.svc_data_path}}
echo "line 1"
while :; do
  if [ -s go ]; then seq -f "line %.0f" $(cat go); rm go; fi
  sleep 0.05
done
"""


async def read_line_numbers(page: Page) -> list[int]:
    text = await page.locator("#log").inner_text()
    return [int(number) for number in re.findall(r"line (\d+)\n", text)]


async def select_text(element: Locator) -> str:
    await element.select_text()
    selection = str(await element.page.evaluate(SELECTION))
    assert selection
    return selection


async def test_log_shows_every_line_once_and_keeps_a_selection(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        host = ring.members[0]
        load_script(host, "counter", COUNTER)
        async with open_dashboard(ring, build_service_path(host, "counter")) as page:
            await wait_for_refreshes(page)
            await page.locator("#log").evaluate(
                "log => getSelection().setBaseAndExtent(log.firstChild, 0, log.firstChild, 31)"
            )
            # The page's other content changes meanwhile.
            for command in ("stop", "start"):
                await asyncio.to_thread(host.send_command, command, name="web")
            await expect(page.locator("#log")).to_contain_text("line 100")
            numbers = await read_line_numbers(page)
            assert numbers == list(range(1, len(numbers) + 1))
            assert (await page.evaluate(SELECTION)).endswith("line 1")


async def test_log_shows_a_burst_completely_or_marks_the_gap(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        host = ring.members[0]
        load_script(host, "bursts", BURSTS)
        trigger = host.root.service("bursts") / "data/go"
        path = build_service_path(host, "bursts")
        async with open_dashboard(ring, path, expected="net::") as page:
            await wait_for_refreshes(page)
            trigger.write_text("2 3000")
            await expect(page.locator("#log")).to_contain_text("line 3000")
            assert await read_line_numbers(page) == list(range(1, 3001))
            await expect(page.locator("#log")).not_to_contain_text("omitted")
            await page.context.set_offline(True)
            trigger.write_text("3001 20000")
            await until_async("the lines are written", lambda: not trigger.exists())
            await page.context.set_offline(False)
            await expect(page.locator("#log")).to_contain_text("line 20000")
            await expect(page.locator("#log")).to_contain_text("omitted")


async def test_focus_and_selection_survive_changes_around_them(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 2) as ring:
        fault = deploy_fragile_release(ring)
        link = f"#hosts a[href='{build_service_path(ring.members[1])}']"
        async with open_dashboard(ring, "/") as page:
            await tab_to(page, link)
            address = page.locator("#hosts tr", has_text="h2").locator(".name .quiet")
            fault.touch()  # A table of incidents appears above the hosts.
            await expect(page.locator("#incidents")).to_be_visible()
            await expect(page.locator(link)).to_be_focused()
            selection = await select_text(address)
            fault.unlink()
            await expect(page.locator("#incidents")).to_have_count(0)
            assert await page.evaluate(SELECTION) == selection


async def test_every_control_keeps_the_focus_during_a_refresh(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        deploy_fragile_release(ring)
        host = ring.members[0]
        paths = ["/", "/groups", f"/groups/{GROUP}", "/events", "/incidents", "/restore"]
        paths += [f"/hosts/{get_member_id(host)}", build_service_path(host)]
        async with open_dashboard(ring, "/") as page:
            for path in paths:
                await page.goto(path)
                await page.locator("#main a, #main input").first.focus()
                while await page.locator("#main :focus").count():
                    is_kept = await page.evaluate("""async () => {
                        const focused = document.activeElement;
                        await refreshPage();
                        return document.activeElement === focused;
                    }""")
                    assert is_kept, path
                    await page.keyboard.press("Tab")


async def test_page_refreshes_while_the_user_types_and_keeps_the_input(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        host = ring.members[0]
        async with open_dashboard(ring, build_service_path(host)) as page:
            await page.locator("#log-since").fill("2h")
            await page.locator("#log-text").press_sequentially("says")
            await asyncio.to_thread(host.send_command, "stop", name="web")
            await expect(page.locator("#now")).not_to_contain_text("ready")
            await page.keyboard.type(" first")
            await expect(page.locator("#log-text")).to_have_value("says first")
            await expect(page.locator("#log-since")).to_have_value("2h")
