"""Browser tests that find a bad release in the web UI and roll it back.

The pages are served by the watcher, a supervisor that runs no service itself. `cluster.gateways`
has the HTTP port of each supervisor, with the watcher's last.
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
from tests.support.fleet.dashboard import TIMEOUT_MS, empty_depot, signed_in
from tests.support.fleet.fleet import GROUP, fleet, kill_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.asyncio, needs_chromium]


async def test_a_bad_release_is_rolled_back_from_the_page_of_a_host_without_services(
    tmp_path: Path,
) -> None:
    """No request fails, and another host shows the result after the watcher is killed."""
    key = generate_ring_key("prod", "20260101000000").text()
    with ExitStack() as stack:
        environ = {"STEAD_DEPOT_URL": stack.enter_context(empty_depot()), "STEAD_RING_KEY": key}
        cluster = stack.enter_context(
            fleet(
                tmp_path,
                3,
                environ=lambda _: environ,
                extra_arguments=["--no-mdns"],
                auto_rollback=False,
            )
        )
        bad_release = cluster.install_release(2, fails="crash")
        token = cluster.watcher.send_command("sup token create", name="ann", role="operate")[
            "token"
        ]
        cluster.until(
            "every host has the token",
            lambda: all(host.send_command("sup token list") for host in cluster.members),
        )
        with Traffic(cluster.gateways, members=3, rate=50) as traffic:
            cluster.members[0].send_command(
                "deploy start", group=GROUP, release=bad_release, by="ann"
            )
            async with signed_in(cluster.gateways[-1], token) as page:
                rollout = page.locator("#rollouts tr", has=page.get_by_role("link", name=GROUP))
                await expect(rollout).to_contain_text("halted", timeout=TIMEOUT_MS)
                await expect(rollout).to_contain_text("no such table: users")
                await rollout.get_by_role("link", name=GROUP).click()
                confirmation = page.locator("details.confirm").filter(
                    has=page.locator("summary").get_by_text("Roll back", exact=True)
                )
                await confirmation.locator("summary").click()
                await confirmation.get_by_role("button", name="Roll back").click()
                await expect(page.get_by_role("status")).to_contain_text(
                    "is cancelled", timeout=TIMEOUT_MS
                )
                result_path = page.url.partition(str(cluster.gateways[-1]))[2]
                cluster.wait_for_rollout()
                await expect(page.locator("#page")).to_contain_text("aborted", timeout=TIMEOUT_MS)
        assert traffic.report.failed == []
        kill_supervisor(cluster.watcher)
        async with signed_in(cluster.gateways[0], token) as page:
            await page.goto(result_path)
            await expect(page.get_by_role("status")).to_contain_text(
                "is cancelled", timeout=TIMEOUT_MS
            )
            await expect(page.locator("#page")).to_contain_text("aborted")
        results = [
            row["result"]
            for row in cluster.members[0].send_command("deploy history", group=GROUP)["rows"]
        ]
        assert results == ["aborted"], "the command must run exactly once"


async def test_incident_after_a_rollout_shows_its_cause_and_offers_a_rollback(
    tmp_path: Path,
) -> None:
    key = generate_ring_key("prod", "20260101000000").text()
    with fleet(
        tmp_path, 2, environ=lambda _: {"STEAD_RING_KEY": key}, extra_arguments=["--no-mdns"]
    ) as cluster:
        first_release, bad_release = (
            cluster.members[0].service_status("web")["release"],
            cluster.install_release(2, fails="when told"),
        )
        token = cluster.watcher.send_command("sup token create", name="ann", role="operate")[
            "token"
        ]
        cluster.deploy(bad_release)
        assert cluster.wait_for_rollout()["result"] == "done"
        for host in cluster.members:
            # This file makes the release fail its health checks with HTTP 500.
            (host.root.package(Ident.parse(bad_release)) / "sick").touch()
        async with signed_in(cluster.gateways[-1], token) as page:
            incident = page.locator("#incidents tbody tr")
            for text in ("no member is serving", "500", "Last change", bad_release):
                await expect(incident).to_contain_text(text, timeout=TIMEOUT_MS)
            await expect(page.locator("#lately")).to_contain_text("by ann")
            await incident.get_by_role("link", name=GROUP).click()
            await expect(page.locator("#now")).to_contain_text("no member is serving")
            await expect(page.locator("#page .good")).to_have_count(0)
            confirmation = page.locator("details.confirm").first
            await confirmation.locator("summary").click()
            await expect(confirmation).to_contain_text(first_release)
            await confirmation.get_by_role("button", name="Roll back").click()
            await expect(page.locator("#now")).to_have_text("2 of 2 serving", timeout=TIMEOUT_MS)
        cluster.until(
            "all members serve the first release", lambda: cluster.all_serve(first_release)
        )
