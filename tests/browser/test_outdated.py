"""A page shows the current state, or says that it cannot."""

import asyncio
import re
from pathlib import Path

import pytest
from playwright.async_api import Page, expect

from tests.support.browser import needs_chromium
from tests.support.fleet.fleet import GROUP
from tests.support.fleet.watched_ring import (
    build_service_path,
    deploy_fragile_release,
    hang,
    kill_host,
    open_dashboard,
    wait_for_refreshes,
    watched_ring,
)
from tests.support.gateway.buttons import click_and_confirm
from tests.support.page_checks import find_axe_violations, find_usability_problems

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), pytest.mark.asyncio, needs_chromium]


async def assert_nothing_looks_healthy(page: Page) -> None:
    green = await page.evaluate("getComputedStyle(document.body).getPropertyValue('--good')")
    badges = page.locator("#page .good")
    assert await badges.count()
    for badge in await badges.all():
        await expect(badge).not_to_have_css("--good", green)
        await expect(badge).to_have_css("text-decoration-line", "line-through")
    await expect(page.locator("details.confirm").first).to_be_hidden()


async def test_service_of_a_killed_host_is_shown_as_unreachable(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 2) as ring:
        host = ring.members[1]
        async with open_dashboard(ring, build_service_path(host)) as page:
            await expect(page.locator("#now .good")).to_contain_text("ready")
            await expect(page.locator("#log")).to_contain_text("web 1 says first")
            kill_host(host)
            await expect(page.locator("#now")).to_contain_text("unreachable")
            await expect(page.locator("#page .good, details.confirm")).to_have_count(0)
            await expect(page.locator("#page")).not_to_contain_text("PID")
            await expect(page.locator("#log-outdated")).to_be_visible()
            await expect(page.locator("#log")).to_contain_text("web 1 says first")
            assert not await find_axe_violations(page, "unknown_service")
            assert not await find_usability_problems(page, "unknown_service")


async def test_service_of_a_host_that_hangs_is_unreachable_until_it_responds(
    tmp_path: Path,
) -> None:
    with watched_ring(tmp_path, 2) as ring:
        async with open_dashboard(ring, build_service_path(ring.members[1])) as page:
            with hang(ring.members[1]):
                await expect(page.locator("#now")).to_contain_text("unreachable")
            await expect(page.locator("#now .good")).to_contain_text("ready")
            await expect(page.locator("#log-outdated")).to_be_hidden()


async def test_page_shows_its_age_while_its_own_host_hangs(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        path = build_service_path(ring.members[0])
        async with open_dashboard(ring, path, expected="net::") as page:
            await wait_for_refreshes(page)
            await expect(page.locator("#outdated")).to_be_hidden()
            with hang(ring.watcher):
                await expect(page.locator("#outdated")).to_be_visible()
                age = await page.locator("#outdated-age").inner_text()
                assert int(age.split()[0]) >= 10
                await expect(page.locator("#outdated-age")).not_to_have_text(age)
                await assert_nothing_looks_healthy(page)
            await expect(page.locator("#outdated")).to_be_hidden()
            await expect(page.locator("details.confirm").first).to_be_visible()


async def test_page_is_outdated_when_its_own_host_is_killed(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        async with open_dashboard(ring, f"/groups/{GROUP}", expected="net::") as page:
            kill_host(ring.watcher)
            await expect(page.locator("#outdated")).to_be_in_viewport()
            await expect(page).to_have_title(re.compile("^Outdated"))
            await assert_nothing_looks_healthy(page)
            await page.keyboard.press("End")
            await page.wait_for_function("() => scrollY > 0")
            await expect(page.locator("#outdated")).to_be_in_viewport()
            assert not await find_axe_violations(page, "outdated")


async def test_refresh_that_gets_an_error_page_shows_the_error(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        path = build_service_path(ring.members[0])
        async with open_dashboard(ring, path, expected="status of 404") as page:
            ring.members[0].send_command("unload", name="web")
            await expect(page.locator("#outdated-reason")).to_contain_text("service web")


async def test_failure_appears_while_the_problem_filter_has_the_focus(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 2) as ring:
        fault = deploy_fragile_release(ring)
        async with open_dashboard(ring, "/") as page:
            await expect(page.locator("#hosts tbody tr").first).to_be_in_viewport()
            checkbox = page.get_by_label("with problems")
            await checkbox.check()
            await expect(page.locator("#hosts tbody tr")).to_have_count(0)
            fault.touch()
            await expect(page.locator("#hosts tbody tr")).to_contain_text(["h1"])
            await expect(page.locator("#incidents")).to_contain_text("500")
            await expect(checkbox).to_be_focused()
            await expect(checkbox).to_be_checked()
            await checkbox.uncheck()
            await expect(page.locator("#hosts tbody tr")).to_have_count(3)


async def test_ten_tabs_stay_current_and_can_act(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 2) as ring:
        first, second = ring.members
        async with open_dashboard(ring, build_service_path(first)) as page:
            tabs = [page]
            for _ in range(9):
                tabs.append(await page.context.new_page())
                await tabs[-1].goto(build_service_path(first))
            overview = await page.context.new_page()
            await overview.goto("/")
            await expect(overview.locator("#hosts tbody tr")).to_have_count(3)
            old_pid = first.service_status("web")["pid"]
            await click_and_confirm(page, "Restart", "Restart web on h1?")
            await asyncio.to_thread(first.until_restarted, "web", old_pid)
            new_pid = first.service_status("web")["pid"]
            for tab in tabs:
                await expect(tab.locator("#summary")).to_contain_text(f"PID {new_pid} ")
            # Tabs that wait for a host must leave connections for the other pages.
            other_path = build_service_path(second)
            with hang(first):
                for tab in tabs:
                    await expect(tab.locator("#now")).to_contain_text("unreachable")
                await overview.goto(other_path)
                await expect(overview.locator("#now .good")).to_contain_text("ready")


async def test_success_message_does_not_outlast_the_state_that_it_describes(
    tmp_path: Path,
) -> None:
    with watched_ring(tmp_path, 1) as ring:
        async with open_dashboard(ring, build_service_path(ring.members[0])) as page:
            await click_and_confirm(page, "Stop", "Stop web on h1?")
            await expect(page.locator("#outcome")).to_be_visible()
            ring.members[0].send_command("start", name="web")
            await expect(page.locator("#outcome")).to_have_count(0)
            await page.reload()
            assert await page.locator("#outcome").count() == 0
