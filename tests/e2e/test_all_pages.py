"""Layout, accessibility and keyboard tests for every page of the supervisor's web UI.

The pages are checked during an incident, so that they have realistic content. The checks are in
tests/support/page_checks.py. The pages are served by the watcher, a supervisor that runs no service
itself.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlencode

import pytest
from playwright.async_api import Page, expect

from hart.ident import Ident
from hart.keys.cache import generate_ring_key
from supervisor import features
from supervisor.base import clock
from tests.support.browser import browser_page, needs_chromium
from tests.support.fleet.dashboard import TIMEOUT_MS, empty_depot
from tests.support.fleet.fleet import GROUP, Fleet, fleet
from tests.support.fleet.sign_in import sign_in
from tests.support.gateway.project_record import write_project
from tests.support.page_checks import (
    find_axe_violations,
    find_usability_problems,
    press_enter_on,
    tab_to,
)
from tests.support.ring.large_ring import write_sample_metrics
from tests.support.supervisor.real_supervisor import install_package

PAGE_URLS = {  # The keys are template names. A suffix marks another view of the same template.
    "home": "/",
    "groups": "/groups",
    "project": "/projects/web",
    "group": f"/groups/{GROUP}",
    "configuration": f"/groups/{GROUP}/configuration",
    "configuration-toml": f"/groups/{GROUP}/configuration?as=toml",
    "incidents": "/incidents",
    "events": "/events",
    "host": "/hosts/{member}",
    "host-table": "/hosts/{member}?table=hour",
    "service": "/hosts/{member}/services/web",
    "service-job": "/hosts/{member}/services/report",
    "logs": "/hosts/{member}/services/web/lines",
    "pipeline": "/pipelines/t/web",
    "restore": "/restore?{moment}",
    "error": "/hosts/{member}/services/unknown",
    "sign_in": "/sign-in",
}


def test_every_page_template_has_a_url_to_check() -> None:
    templates = Path(features.__file__).parent.glob("*/templates/*.html")
    page_templates = {
        template.stem
        for template in templates
        if re.search(r'{% extends "(fleet|live_page).html" %}', template.read_text())
    }
    # The first is a layout. The second needs a lost host, so tests/browser/ checks it.
    # The third needs a declaration, so tests/supervisor/features/web_ui/test_project.py checks it.
    page_templates -= {"live_page", "unknown_service", "declared_project"}
    assert page_templates == {name.partition("-")[0] for name in PAGE_URLS}


@pytest.fixture
def failing_fleet(tmp_path: Path) -> Iterator[tuple[Fleet, dict[str, str]]]:
    """Yield a fleet with two incidents, and the URLs of its pages.

    A release has become unhealthy after its rollout, and a job has failed. The job's incident is
    silenced.
    """
    key = generate_ring_key("prod", "20260101000000").text()
    with (
        empty_depot() as depot,
        fleet(
            tmp_path,
            2,
            environ=lambda _: {"STEAD_RING_KEY": key, "STEAD_DEPOT_URL": depot},
            extra_arguments=["--no-mdns"],
        ) as cluster,
    ):
        first = cluster.members[0]
        for host in (*cluster.members, cluster.watcher):
            write_sample_metrics(host.settings.metrics_path, [GROUP])
        install_package(
            first.root,
            "t/report/1.0/20260101000000",
            files={"hooks/run": "#!/bin/sh\necho no space left on device\nexit 1\n"},
        )
        first.load("t/report", every="7d", wait_s=0)
        cluster.until(
            "the group has a restorable history",
            lambda: (
                cluster.watcher.send_command("deploy restore difference", at="2s")["groups"][0][
                    "action"
                ]
                != "blocked"
            ),
        )
        restore_time, bad_release = (
            clock.format_timestamp(clock.wall() - 1),
            cluster.install_release(2, fails="when told"),
        )
        first.send_command(
            "deploy start",
            group=GROUP,
            release=bad_release,
            by="ann",
            body=b'word = "second"\n',
            why="the new checkout",
        )
        assert cluster.wait_for_rollout(first)["result"] == "done"
        first.send_command("run once", ident="report", id="firstrun")
        for host in cluster.members:
            # This file makes the release fail its health checks.
            (host.root.package(Ident.parse(bad_release)) / "sick").touch()
        cluster.until(
            "both incidents are open",
            lambda: (
                {"group down", "job failed"}
                <= {row["event"] for row in list_incidents(cluster)["incidents"]}
            ),
        )
        cluster.watcher.send_command(
            "incident silence",
            matchers=["group=report"],
            for_s=3600,
            by="eve",
            why="the disk is ordered",
        )
        values = {
            "member": first.send_command("sup status")["member_id"],
            "moment": urlencode({"at": restore_time}),
        }
        yield cluster, {name: address.format(**values) for name, address in PAGE_URLS.items()}


def list_incidents(cluster: Fleet) -> dict[str, list[dict[str, str]]]:
    return cluster.watcher.send_command("incident list")


async def silence_and_find_events(page: Page, cluster: Fleet) -> None:
    """Silence and unsilence an incident, and filter the events, using only the keyboard."""
    await page.goto("/")
    await press_enter_on(page, "header a[href='/incidents']")
    await page.wait_for_url("**/incidents")
    await press_enter_on(page, "summary:text-is('Silence')")
    await tab_to(page, "select")
    await page.keyboard.press("ArrowDown")
    await press_enter_on(page, "button:text-is('Silence')")
    # The other silence is the one that the fixture created for the job.
    await expect(page.locator("#silences tbody tr")).to_have_count(2, timeout=TIMEOUT_MS)
    assert ["event=group down", f"group={GROUP}"] in [
        silence["matchers"] for silence in list_incidents(cluster)["silences"]
    ]
    await press_enter_on(page, "#silences tr:has-text('group down') summary")
    await press_enter_on(page, "button:text-is('Unsilence')")
    await expect(page.locator("#silences tbody tr")).to_have_count(1, timeout=TIMEOUT_MS)
    await press_enter_on(page, "header a[href='/events']")
    await page.wait_for_url("**/events")
    await tab_to(page, "[name=group]")
    await page.keyboard.type(GROUP)
    await tab_to(page, "[name=kind]")
    await page.keyboard.type("rollout")
    await press_enter_on(page, "button:text-is('Find')")
    await page.wait_for_url(lambda url: "kind=rollout" in url)
    await expect(page.locator("#events")).to_contain_text("began: the new checkout")
    await expect(page.locator("#events")).not_to_contain_text("is unhealthy")


async def assert_failures_are_prominent(page: Page) -> None:
    await page.goto("/incidents")
    await expect(page.locator("h2")).to_have_text([GROUP, "report.default", "Silences"])
    await page.goto("/groups")
    await expect(page.locator("tr", has_text=GROUP)).to_contain_text("HTTP 500")
    await page.goto("/events")
    await expect(page.locator("#events .tag.bad")).to_contain_text(["health", "crash"])


@needs_chromium
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.asyncio
async def test_all_pages_fit_are_accessible_and_work_by_keyboard_without_scripts(
    failing_fleet: tuple[Fleet, dict[str, str]],
) -> None:
    """All pages share one test because the incidents are slow to set up."""
    cluster, urls = failing_fleet
    token, faults = (
        cluster.watcher.send_command("sup token create", name="ann", role="operate")["token"],
        [],
    )
    cluster.until(
        "every host has the token",
        lambda: all(host.send_command("sup token list") for host in cluster.members),
    )
    for scripts, find_faults in ((False, find_usability_problems), (True, find_axe_violations)):
        async with browser_page(
            f"http://127.0.0.1:{cluster.gateways[-1]}", scripts=scripts, expected="status of 404"
        ) as page:
            # Disable live updates, so that the page does not change during the checks.
            await page.route(
                "**/live.js*", lambda route: route.fulfill(content_type="text/javascript")
            )
            await sign_in(page, token)
            if not scripts:
                await assert_failures_are_prominent(page)
                await silence_and_find_events(page, cluster)
                # This adds an incident, because the watcher does not run the project's service.
                write_project(cluster.watcher.root.path, "web", [cluster.status()["to"].split()[0]])
            for name, address in urls.items():
                await page.goto(address)
                faults += await find_faults(page, name)
    assert not faults, "\n".join(faults)


@needs_chromium
@pytest.mark.slow
@pytest.mark.asyncio
async def test_page_checks_detect_deliberate_faults() -> None:
    html_by_fault = {
        "is cut off": '<p style="width: 500px">wide</p>',
        "Tab does not reach": '<button tabindex="-1">skipped</button><button>next</button>',
        "the focus is not visible": '<button style="outline: none">plain</button>',
        "color-contrast": '<p style="color: #ccc">pale</p>',
    }
    async with browser_page("http://127.0.0.1") as page:
        for fault, html in html_by_fault.items():
            await page.set_content(
                "<style>:focus { outline: 3px solid "
                f"}}</style><main><button>first</button>{html}</main>"
            )
            assert fault in "".join(
                await (
                    find_axe_violations if fault == "color-contrast" else find_usability_problems
                )(page, "planted")
            )
