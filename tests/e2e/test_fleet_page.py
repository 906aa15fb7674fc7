"""A bad release is seen and rolled back in a browser, on the page of a host that runs no
service.
"""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest
from playwright.async_api import expect

from hart.ident import Ident
from hart.keys.cache import generate_ring_key
from tests.support.browser import needs_chromium
from tests.support.fleet.balancer import Traffic
from tests.support.fleet.dashboard import SOON_MS, empty_depot, signed_in
from tests.support.fleet.fleet import GROUP, fleet, kill_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.asyncio, needs_chromium]


@pytest.mark.parametrize("count", [3, 9])
async def test_a_bad_release_is_rolled_back_from_the_page_of_a_host_without_services(
    tmp_path: Path, count: int
) -> None:
    """Under load. Then the supervisor that served the page is killed, and another host's page says
    what became of the command.
    """
    key = generate_ring_key("prod", "20260101000000").text()
    with ExitStack() as stack:
        environ = {"STEAD_DEPOT_URL": stack.enter_context(empty_depot()), "STEAD_RING_KEY": key}
        made = stack.enter_context(
            fleet(
                tmp_path, count, environ=lambda _: environ, more=["--no-mdns"], auto_rollback=False
            )
        )
        bad = made.lay(2, fails="crash")
        token = made.watcher.ask("sup token create", name="ann", role="operate")["token"]
        made.until(
            "the token is everywhere",
            lambda: all(host.ask("sup token list") for host in made.members),
        )
        with Traffic(made.gateways, members=count) as traffic:
            made.members[0].ask("deploy start", group=GROUP, release=bad, by="ann")
            async with signed_in(made.gateways[-1], token) as page:
                rollout = page.locator("#rollouts tr", has=page.get_by_role("link", name=GROUP))
                await expect(rollout).to_contain_text("halted", timeout=SOON_MS)
                await expect(rollout).to_contain_text("no such table: users")
                await rollout.get_by_role("link", name=GROUP).click()
                question = page.locator("details.confirm").filter(
                    has=page.locator("summary").get_by_text("Roll back", exact=True)
                )
                await question.locator("summary").click()
                await question.get_by_role("button", name="Roll back").click()
                await expect(page.get_by_role("status")).to_contain_text(
                    "is cancelled", timeout=SOON_MS
                )
                address = page.url.partition(str(made.gateways[-1]))[2]
                made.until_over()
                await expect(page.locator("#page")).to_contain_text("aborted", timeout=SOON_MS)
        assert traffic.report.failed == []
        kill_supervisor(made.watcher)
        async with signed_in(made.gateways[0], token) as page:
            await page.goto(address)
            await expect(page.get_by_role("status")).to_contain_text(
                "is cancelled", timeout=SOON_MS
            )
            await expect(page.locator("#page")).to_contain_text("aborted")
        commands = [
            row["result"] for row in made.members[0].ask("deploy history", group=GROUP)["rows"]
        ]
        assert commands == ["aborted"], "the command was carried out once"


async def test_a_release_that_fails_after_its_rollout_is_one_click_from_its_cause_and_its_way_back(
    tmp_path: Path,
) -> None:
    key = generate_ring_key("prod", "20260101000000").text()
    with fleet(tmp_path, 2, environ=lambda _: {"STEAD_RING_KEY": key}, more=["--no-mdns"]) as made:
        first, late = made.members[0].row("web")["release"], made.lay(2, fails="when told")
        token = made.watcher.ask("sup token create", name="ann", role="operate")["token"]
        made.deploy(late)
        assert made.until_over()["result"] == "done"
        for host in made.members:
            (host.root.package(Ident.parse(late)) / "sick").touch()
        async with signed_in(made.gateways[-1], token) as page:
            incident = page.locator("#incidents tbody tr")
            for text in ("no member is serving", "500", "Last change", late):
                await expect(incident).to_contain_text(text, timeout=SOON_MS)
            await expect(page.locator("#lately")).to_contain_text("by ann")
            await incident.get_by_role("link", name=GROUP).click()
            await expect(page.locator("#now")).to_contain_text("no member is serving")
            await expect(page.locator("#page .good")).to_have_count(0)
            question = page.locator("details.confirm").first
            await question.locator("summary").click()
            await expect(question).to_contain_text(first)
            await question.get_by_role("button", name="Roll back").click()
            await expect(page.locator("#now")).to_have_text("2 of 2 serving", timeout=SOON_MS)
        made.until("all are back", lambda: made.all_serve(first))
