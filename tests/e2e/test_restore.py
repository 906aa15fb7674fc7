"""End-to-end tests of rollout restore, which must work without the depot."""

from __future__ import annotations

import os
import signal
from pathlib import Path

import pytest
from playwright.async_api import expect

from hart.root import Root
from supervisor.base import clock
from tests.support.browser import browser_page, needs_chromium
from tests.support.fleet.restored_fleet import changed_fleet
from tests.support.gateway.buttons import click_and_confirm
from tests.support.ports import free_port
from tests.support.rollouts.restoring_supervisor import install_numbered_release, make_release_ident
from tests.support.supervisor.real_supervisor import run_supervisor

pytestmark = pytest.mark.slow


def test_restore_completes_when_the_initiating_host_hangs(tmp_path: Path) -> None:
    """Another host records the result, and can undo the restore.

    The watcher, h2, runs no service and starts the restore. A response is (release number,
    configured word), and was (1, "then") at the target time `fleet.moment`.
    """
    with changed_fleet(tmp_path, 2, min_healthy_time="1s") as fleet:
        member, watcher = fleet.members[0], fleet.watcher
        assert fleet.fetch_responses() == [(3, "now")] * 2
        (row,) = watcher.send_command("deploy restore difference", at=fleet.moment)["groups"]
        # The preview shows the earlier route, and hides configuration values.
        assert (row["routes"]["then"], row["config"]) == (
            ["then.example.org/"],
            [{"key": "word", "now": "***", "then": "***"}],
        )
        pid = watcher.send_command("sup status")["pid"]
        watcher.send_command("deploy restore", at=fleet.moment)
        member.until(
            "the member has received the restore request",
            lambda: member.send_command("ring records", prefix="ring/restore")["rows"],
        )
        os.kill(pid, signal.SIGSTOP)
        try:
            assert member.send_command("deploy restore status", wait_s=120)["result"] == "done"
            assert fleet.fetch_responses() == [(1, "then")] * 2
            member.until(
                "a member has recorded the result",
                lambda: (
                    "h2"
                    not in member.send_command("ring records", prefix="ring/restore")["rows"][0][
                        "author"
                    ]
                ),
            )
        finally:
            os.kill(pid, signal.SIGCONT)
        member.send_command(
            "deploy restore", undo=True, wait_s=120, policy={"max_unavailable": "2"}
        )
        assert fleet.fetch_responses() == [(3, "now")] * 2


@needs_chromium
@pytest.mark.asyncio
async def test_web_ui_previews_and_runs_a_restore_without_javascript(tmp_path: Path) -> None:
    root, port = Root(tmp_path), free_port()
    install_numbered_release(root, "web", 1)
    with run_supervisor(
        root,
        f"--listen-http=127.0.0.1:{port}",
        f"--listen-gossip=127.0.0.1:{free_port()}",
        "--no-mdns",
    ) as host:
        host.load("t/web", strategy="rolling", policy={"min_healthy_time": "0s"})
        host.until(
            "the group has a history",
            lambda: host.send_command("ring records", prefix="ring/history/")["rows"],
        )
        restore_time = int(clock.wall()) + 1
        host.until("the restore time is in the past", lambda: clock.wall() > restore_time)
        host.send_command(
            "deploy start",
            group="web",
            release=install_numbered_release(root, "web", 2),
            body=b'word = "hidden"\n',
            wait_s=60,
        )
        # Freeze all rollouts. The page offers no restore until "Ignore freezes" is checked.
        host.send_command("deploy hold")
        async with browser_page(f"http://127.0.0.1:{port}", width=400, scripts=False) as page:
            await page.goto("/groups/web.default")
            await page.get_by_label("Token").fill(
                host.send_command("sup token create", name="ann", role="operate")["token"]
            )
            await page.get_by_role("button", name="Sign in").click()
            await page.get_by_role("link", name="Rollout restore").click()
            await page.get_by_label("Time").fill(clock.format_timestamp(restore_time))
            await page.get_by_role("button", name="Preview changes").click()
            await expect(page.get_by_text("everything is frozen")).to_be_visible()
            await expect(
                page.get_by_role("cell", name=make_release_ident("web", 1))
            ).to_be_visible()
            assert not await page.locator("details.confirm").count()
            assert '"hidden"' not in await page.locator("#page").inner_text()
            await page.get_by_label("Ignore freezes").check()
            await page.get_by_role("button", name="Preview changes").click()
            await click_and_confirm(page, "Restore", "Restore web.default to")
            await expect(page.get_by_role("heading", name="Last restore")).to_be_visible()
        assert host.send_command("deploy restore status", wait_s=60)["by"].startswith("ann@")
        assert host.service_status("web")["release"] == make_release_ident("web", 1)
