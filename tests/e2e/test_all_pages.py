"""Every page of the gateway during an incident: at two widths, light and dark, by keyboard, and
without scripts (tests/support/page_checks.py).
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urlencode

import pytest
from playwright.async_api import Page, expect

from hart.ident import Ident
from hart.keys.cache import generate_ring_key
from supervisor.api.gateway import pages
from supervisor.base import clock
from tests.support.browser import browser_page, needs_chromium
from tests.support.fleet.dashboard import SOON_MS, empty_depot
from tests.support.fleet.fleet import GROUP, Fleet, fleet
from tests.support.fleet.sign_in import sign_in
from tests.support.gateway.project_record import write_project
from tests.support.page_checks import enter, faults_by_axe, faults_without_scripts, tab_to
from tests.support.ring.large_ring import busy_figures
from tests.support.supervisor.real_supervisor import lay_package

ADDRESSES = {  # by template; a further view of one has a suffix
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


def test_each_page_has_an_address_here() -> None:
    templates = (Path(pages.__file__).parent / "templates").glob("*.html")
    whole = {each.stem for each in templates if '{% extends "fleet.html" %}' in each.read_text()}
    assert whole == {name.partition("-")[0] for name in ADDRESSES}


@pytest.fixture
def night(tmp_path: Path) -> Iterator[tuple[Fleet, dict[str, str]]]:
    """A release has failed after its rollout, and so has a job, which is silenced. With the
    addresses of the pages.
    """
    key = generate_ring_key("prod", "20260101000000").text()
    with (
        empty_depot() as depot,
        fleet(
            tmp_path,
            2,
            environ=lambda _: {"STEAD_RING_KEY": key, "STEAD_DEPOT_URL": depot},
            more=["--no-mdns"],
        ) as made,
    ):
        first = made.members[0]
        for host in (*made.members, made.watcher):
            busy_figures(host.settings.metrics_path, [GROUP])
        lay_package(
            first.root,
            "t/report/1.0/20260101000000",
            files={"hooks/run": "#!/bin/sh\necho no space left on device\nexit 1\n"},
        )
        first.load("t/report", every="7d", wait_s=0)
        made.until(
            "its history begins",
            lambda: (
                made.watcher.ask("deploy restore difference", at="2s")["groups"][0]["action"]
                != "blocked"
            ),
        )
        moment, late = clock.format_timestamp(clock.wall() - 1), made.lay(2, fails="when told")
        first.ask(
            "deploy start",
            group=GROUP,
            release=late,
            by="ann",
            body=b'word = "second"\n',
            why="the new checkout",
        )
        assert made.until_over(first)["result"] == "done"
        first.ask("run once", ident="report", id="firstrun")
        for host in made.members:
            (host.root.package(Ident.parse(late)) / "sick").touch()
        made.until(
            "both fail",
            lambda: (
                {"group down", "job failed"}
                <= {row["event"] for row in incidents(made)["incidents"]}
            ),
        )
        made.watcher.ask(
            "incident silence",
            matchers=["group=report"],
            for_s=3600,
            by="eve",
            why="the disk is ordered",
        )
        values = {
            "member": first.ask("sup status")["member_id"],
            "moment": urlencode({"at": moment}),
        }
        yield made, {name: address.format(**values) for name, address in ADDRESSES.items()}


def incidents(made: Fleet) -> dict[str, list[dict[str, str]]]:
    return made.watcher.ask("incident list")


async def silence_and_find_events(page: Page, made: Fleet) -> None:
    """By keyboard."""
    await page.goto("/")
    await enter(page, "header a[href='/incidents']")
    await page.wait_for_url("**/incidents")
    await enter(page, "summary:text-is('Silence')")
    await tab_to(page, "select")
    await page.keyboard.press("ArrowDown")
    await enter(page, "button:text-is('Silence')")
    await expect(page.locator("#silences tbody tr")).to_have_count(2, timeout=SOON_MS)
    assert ["event=group down", f"group={GROUP}"] in [
        each["matchers"] for each in incidents(made)["silences"]
    ]
    await enter(page, "#silences tr:has-text('group down') summary")
    await enter(page, "button:text-is('Unsilence')")
    await expect(page.locator("#silences tbody tr")).to_have_count(1, timeout=SOON_MS)
    await enter(page, "header a[href='/events']")
    await page.wait_for_url("**/events")
    await tab_to(page, "[name=group]")
    await page.keyboard.type(GROUP)
    await tab_to(page, "[name=kind]")
    await page.keyboard.type("rollout")
    await enter(page, "button:text-is('Find')")
    await page.wait_for_url(lambda url: "kind=rollout" in url)
    await expect(page.locator("#events")).to_contain_text("began: the new checkout")
    await expect(page.locator("#events")).not_to_contain_text("is unhealthy")


async def see_the_worst_first(page: Page) -> None:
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
    night: tuple[Fleet, dict[str, str]],
) -> None:
    """In one test, since the incident takes long to make."""
    made, addresses = night
    token, faults = made.watcher.ask("sup token create", name="ann", role="operate")["token"], []
    made.until(
        "the token is everywhere", lambda: all(host.ask("sup token list") for host in made.members)
    )
    for scripts, faults_of in ((False, faults_without_scripts), (True, faults_by_axe)):
        async with browser_page(
            f"http://127.0.0.1:{made.gateways[-1]}", scripts=scripts, expected="status of 404"
        ) as page:
            # the page stays as it is while it is checked
            await page.route("**/live", lambda route: route.fulfill(status=204))
            await sign_in(page, token)
            if not scripts:
                await see_the_worst_first(page)
                await silence_and_find_events(page, made)
                # This adds an incident, because the watcher does not run the project's service.
                write_project(made.watcher.root.path, "web", [made.status()["to"].split()[0]])
            for name, address in addresses.items():
                await page.goto(address)
                faults += await faults_of(page, name)
    assert not faults, "\n".join(faults)


@needs_chromium
@pytest.mark.slow
@pytest.mark.asyncio
async def test_the_checks_find_planted_faults() -> None:
    planted = {
        "is cut off": '<p style="width: 500px">wide</p>',
        "Tab does not reach": '<button tabindex="-1">skipped</button><button>next</button>',
        "the focus is not visible": '<button style="outline: none">plain</button>',
        "color-contrast": '<p style="color: #ccc">pale</p>',
    }
    async with browser_page("http://127.0.0.1") as page:
        for fault, part in planted.items():
            await page.set_content(
                "<style>:focus { outline: 3px solid "
                f"}}</style><main><button>first</button>{part}</main>"
            )
            assert fault in "".join(
                await (faults_by_axe if fault == "color-contrast" else faults_without_scripts)(
                    page, "planted"
                )
            )
