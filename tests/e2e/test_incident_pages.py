"""From a notification to cause and remedy in a browser: its link, the events before it, and a
silence.
"""

from __future__ import annotations

import json
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.async_api import expect

from hart.ident import Ident
from hart.keys.cache import generate_ring_key
from tests.support.browser import needs_chromium
from tests.support.fleet.dashboard import SOON_MS, signed_in
from tests.support.fleet.fleet import GROUP, fleet

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.asyncio, needs_chromium]


async def test_the_link_of_a_message_leads_to_the_events_before_it_and_an_incident_is_silenced(
    tmp_path: Path,
) -> None:
    key, told, hook = (
        generate_ring_key("prod", "20260101000000").text(),
        tmp_path / "told",
        tmp_path / "hook",
    )
    hook.write_text(f"#!/bin/sh\n(cat; echo) >>{told}\n")
    hook.chmod(0o755)

    def incidents():
        return [
            found
            for line in told.read_text().splitlines()
            if not (found := json.loads(line))["type"].startswith("rollout")
        ]

    with fleet(
        tmp_path,
        2,
        environ=lambda _: {"STEAD_RING_KEY": key},
        more=["--no-mdns", f"--notify=exec:{hook}"],
    ) as made:
        late = made.lay(2, fails="when told")
        token = made.watcher.ask("sup token create", name="bob", role="operate")["token"]
        made.members[0].ask("restart", name="web", by="eve")
        made.deploy(late)
        assert made.until_over()["result"] == "done"
        for host in made.members:
            (host.root.package(Ident.parse(late)) / "sick").touch()
        made.until("it is told", lambda: told.exists() and incidents())
        link = urlsplit(incidents()[0]["data"]["page"])
        assert link.port in made.gateways
        async with signed_in(made.gateways[-1], token) as page:
            await page.goto(link.path)
            await expect(page.locator("#events")).to_contain_text("is unhealthy", timeout=SOON_MS)
            await page.get_by_role("link", name="All events").click()
            for text in ("stead svc restart web by eve@", "began by ann@", "is unhealthy", "500"):
                await expect(page.locator("#events")).to_contain_text(text, timeout=SOON_MS)
            await page.goto(f"/hosts/{made.members[0].ask('sup status')['member_id'][:8]}")
            await expect(page.locator("#events")).to_contain_text("began by ann@")
            await page.get_by_role("link", name="Incidents").click()
            await expect(page.locator(".command")).to_contain_text(
                f"stead rollout rollback {GROUP}"
            )
            await page.locator("details.confirm summary").click()
            await page.get_by_role("button", name="Silence").click()
            await expect(page.locator("#silences")).to_contain_text(
                f"event=group down and group={GROUP}", timeout=SOON_MS
            )
            made.until(
                "all hosts have it",
                lambda: all(host.ask("incident list")["silences"] for host in made.members),
            )
            await page.locator("#silences summary").click()
            await page.get_by_role("button", name="Unsilence").click()
            await expect(page.locator("#silences")).to_have_count(0, timeout=SOON_MS)
        assert [each["type"] for each in incidents()] == ["group down"]
