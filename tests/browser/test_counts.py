"""The pages count the instances that should run, and a fleet's pages show its verdict."""

from pathlib import Path

import pytest
from msgspec.structs import replace
from playwright.async_api import expect

from supervisor.fleet.core.declaration import Declaration, DeclaredHost
from tests.support.browser import needs_chromium
from tests.support.fleet.fleet import GROUP, Fleet
from tests.support.fleet.watched_ring import get_member_id, kill_host, open_dashboard, watched_ring
from tests.support.gateway.buttons import click_and_confirm
from tests.support.page_checks import find_axe_violations, find_usability_problems
from tests.support.sim.fleet.declarations import apply, declare_service, publish, read_state
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), pytest.mark.asyncio, needs_chromium]


def declare_fleet(ring: Fleet) -> None:
    hosts = {
        f"h{number + 1}": DeclaredHost(("web",), get_member_id(host))
        for number, host in enumerate(ring.members)
    }
    policy = {"min_healthy_time": "1s", "deadline": "60s"}
    service = declare_service("web", update_strategy="rolling", update=policy)
    apply(ring.watcher, Declaration(services={"web": service}, hosts=hosts))


@pytest.mark.parametrize("has_fleet_file", [False, True])
async def test_stopped_and_unreachable_instances_are_counted(
    tmp_path: Path, *, has_fleet_file: bool
) -> None:
    with watched_ring(tmp_path, 3) as ring:
        if has_fleet_file:
            declare_fleet(ring)
        async with open_dashboard(ring, f"/groups/{GROUP}") as page:
            overview, services = [await page.context.new_page() for _ in range(2)]
            await overview.goto("/")
            await services.goto("/groups")
            await expect(page.locator("#now .good")).to_have_text("3 of 3 serving")

            ring.members[1].send_command("stop", name="web")
            await expect(page.locator("#now .tag:not(.good)")).to_contain_text(["2 of 3 serving"])
            await expect(services.locator("tbody .bad").first).to_have_text("2 of 3")
            row = overview.locator("#hosts tr", has_text="h2")
            await expect(row.get_by_role("link", name="web not running")).to_be_visible()
            await expect(row.locator(".good")).to_have_count(0)
            await click_and_confirm(page, "Start", "Start web on h2?")
            await expect(page.locator("#now .good")).to_have_text("3 of 3 serving")

            kill_host(ring.members[2])
            await expect(services.locator("tbody .bad").first).to_have_text("2 of 3")
            await expect(page.locator("#now")).to_contain_text("2 of 3 serving")


async def test_group_whose_only_instance_is_stopped_can_be_started(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        ring.members[0].send_command("stop", name="web")
        async with open_dashboard(ring, "/groups") as page:
            await expect(page.locator("tbody tr")).to_contain_text("0 of 1")
            await page.get_by_role("link", name=GROUP).click()
            await click_and_confirm(page, "Start", "Start web on h1?")
            await expect(page.locator("#now .good")).to_have_text("1 of 1 serving")


async def test_overview_shows_the_problems_of_the_fleet_first(tmp_path: Path) -> None:
    """A declared host that has never joined leaves every host of the ring healthy."""
    with watched_ring(tmp_path, 1) as ring:
        declare_fleet(ring)
        async with open_dashboard(ring, "/") as page:
            await expect(page.locator("#declared .good")).to_have_count(1)
            declaration = read_state(ring.watcher).declaration
            hosts = {**declaration.hosts, "absent": DeclaredHost(("web",))}
            publish(ring.watcher, replace(declaration, hosts=hosts))

            async def shows_every_problem() -> bool:
                problems = ring.watcher.send_command("fleet status")["problems"]
                shown = await page.locator("#problems > div").all_inner_texts()
                return len(problems) == len(shown) > 0 and all(
                    problem[key] in text
                    for problem, text in zip(problems, shown, strict=True)
                    for key in ("level", "text", "next_step")
                )

            await expect(page.locator("h1 + #problems")).to_contain_text("absent")
            await until_async("the page agrees with the status", shows_every_problem, interval_s=1)
            await expect(page.locator("#declared .good, #hosts span.good")).to_have_count(0)
            assert not await find_axe_violations(page, "problems")
            assert not await find_usability_problems(page, "problems")
            await page.goto(f"/groups/{GROUP}")
            await expect(page.locator("#now .tag:not(.good)")).to_have_text("1 of 2 serving")
