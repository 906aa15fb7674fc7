"""A browser test that follows an incident notification to its events, and silences it."""

from __future__ import annotations

import json
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from playwright.async_api import expect

from hart.ident import Ident
from hart.keys.cache import generate_ring_key
from tests.support.browser import needs_chromium
from tests.support.fleet.dashboard import TIMEOUT_MS, signed_in
from tests.support.fleet.fleet import GROUP, fleet

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600), pytest.mark.asyncio, needs_chromium]


async def test_notification_links_to_the_events_and_the_incident_can_be_silenced(
    tmp_path: Path,
) -> None:
    key, notification_log, hook = (
        generate_ring_key("prod", "20260101000000").text(),
        tmp_path / "told",
        tmp_path / "hook",
    )
    hook.write_text(f"#!/bin/sh\n(cat; echo) >>{notification_log}\n")
    hook.chmod(0o755)

    def read_incident_notifications():
        return [
            notification
            for line in notification_log.read_text().splitlines()
            if not (notification := json.loads(line))["type"].startswith("rollout")
        ]

    with fleet(
        tmp_path,
        2,
        environ=lambda _: {"STEAD_RING_KEY": key},
        extra_arguments=["--no-mdns", f"--notify=exec:{hook}"],
    ) as cluster:
        bad_release = cluster.install_release(2, fails="when told")
        cluster.watcher.send_command(
            "incident rules", pages=f"http://127.0.0.1:{cluster.gateways[0]}"
        )
        token = cluster.watcher.send_command("sup token create", name="bob", role="operate")[
            "token"
        ]
        cluster.members[0].send_command("restart", name="web", by="eve")
        cluster.deploy(bad_release)
        assert cluster.wait_for_rollout()["result"] == "done"
        for host in cluster.members:
            # This file makes the release fail its health checks with HTTP 500.
            (host.root.package(Ident.parse(bad_release)) / "sick").touch()
        cluster.until(
            "a notification is sent",
            lambda: notification_log.exists() and read_incident_notifications(),
        )
        link = urlsplit(read_incident_notifications()[0]["data"]["page"])
        assert link.port in cluster.gateways
        async with signed_in(cluster.gateways[-1], token) as page:
            # The linked page leads to the restart, the rollout and the failure.
            await page.goto(link.path)
            await expect(page.locator("#events")).to_contain_text(
                "is unhealthy", timeout=TIMEOUT_MS
            )
            await page.get_by_role("link", name="All events").click()
            for text in ("stead svc restart web by eve@", "began by ann@", "is unhealthy", "500"):
                await expect(page.locator("#events")).to_contain_text(text, timeout=TIMEOUT_MS)
            await page.goto(
                f"/hosts/{cluster.members[0].send_command('sup status')['member_id'][:8]}"
            )
            await expect(page.locator("#events")).to_contain_text("began by ann@")
            # The incident suggests a rollback, and can be silenced and unsilenced.
            await page.get_by_role("link", name="Incidents").click()
            await expect(page.locator(".command")).to_contain_text(
                f"stead rollout rollback {GROUP}"
            )
            await page.locator("details.confirm summary").click()
            await page.get_by_role("button", name="Silence").click()
            await expect(page.locator("#silences")).to_contain_text(
                f"event=group down and group={GROUP}", timeout=TIMEOUT_MS
            )
            cluster.until(
                "all hosts have the silence",
                lambda: all(
                    host.send_command("incident list")["silences"] for host in cluster.members
                ),
            )
            await page.locator("#silences summary").click()
            await page.get_by_role("button", name="Unsilence").click()
            await expect(page.locator("#silences")).to_have_count(0, timeout=TIMEOUT_MS)
        assert [entry["type"] for entry in read_incident_notifications()] == ["group down"]
