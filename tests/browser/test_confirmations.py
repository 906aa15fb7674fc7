"""A confirmation does what it said, or is refused."""

import asyncio
import secrets
from pathlib import Path

import pytest
from playwright.async_api import Locator, Page, expect

from tests.support.browser import needs_chromium
from tests.support.fleet.fleet import GROUP, Fleet
from tests.support.fleet.watched_ring import (
    deploy_fragile_release,
    get_member_id,
    kill_host,
    open_confirmation,
    open_dashboard,
    watched_ring,
)
from tests.support.gateway.buttons import click_and_confirm
from tests.support.waiting import until_async

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), pytest.mark.asyncio, needs_chromium]
GROUP_PAGE = f"/groups/{GROUP}"
HIDE_TAB = "Object.defineProperty(document, 'hidden', {value: true, configurable: true})"
REFUSAL = "status of 409"


async def stop_refreshing(page: Page) -> None:
    """Keep the page as it is, as if the user confirmed just before its next refresh."""
    await page.route("**/live.js*", lambda route: route.fulfill(content_type="text/javascript"))
    await page.reload()


async def confirm_and_expect_refusal(confirmation: Locator) -> None:
    async with confirmation.page.expect_response(lambda reply: "/actions" in reply.url) as reply:
        await confirmation.get_by_role("button").click()
    assert (await reply.value).status == 409
    await expect(confirmation.page.locator("#error")).to_be_visible()


def start_paused_rollout(ring: Fleet, number: int) -> str:
    """Start a rollout that stays open, and return its ID."""
    ring.deploy(ring.install_release(number), policy={"min_healthy_time": "50s"})
    return str(ring.watcher.send_command("deploy pause", group=GROUP)["change"])


def abort_rollout(ring: Fleet) -> None:
    ring.watcher.send_command("deploy abort", group=GROUP)
    ring.wait_for_rollout()


async def test_rollback_is_refused_after_another_rollout_has_begun(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        deploy_fragile_release(ring)
        async with open_dashboard(ring, GROUP_PAGE, expected=REFUSAL) as page:
            await stop_refreshing(page)
            confirmation = await open_confirmation(page, "Roll back")
            rollout_id = start_paused_rollout(ring, 3)
            await confirm_and_expect_refusal(confirmation)
        status = ring.status()
        assert (status["change"], status["result"]) == (rollout_id, "paused")
        assert status["quarantine"] == []


async def test_open_confirmation_keeps_its_text_and_its_condition_during_refreshes(
    tmp_path: Path,
) -> None:
    with watched_ring(tmp_path, 1) as ring:
        deploy_fragile_release(ring)
        async with open_dashboard(ring, GROUP_PAGE, expected=REFUSAL) as page:
            # The tab is in the background during the next rollout.
            confirmation = await open_confirmation(page, "Roll back")
            question = await confirmation.inner_text()
            await page.evaluate(HIDE_TAB)
            release = ring.install_release(3)
            ring.deploy(release)
            await asyncio.to_thread(ring.wait_for_rollout)
            await page.evaluate("delete document.hidden")
            await expect(page.locator("#page")).to_contain_text(release[-14:])
            assert await confirmation.inner_text() == question
            await confirm_and_expect_refusal(confirmation)
        assert ring.all_serve(release)


async def test_rollback_returns_to_the_release_that_it_names(tmp_path: Path) -> None:
    """The last rollout has repeated the current release, so its base is not the previous one."""
    with watched_ring(tmp_path, 1) as ring:
        previous = ring.members[0].service_status("web")["release"]
        for _ in range(2):
            deploy_fragile_release(ring)
        async with open_dashboard(ring, GROUP_PAGE) as page:
            await click_and_confirm(page, "Roll back", previous)
            await until_async("the named release serves", lambda: ring.all_serve(previous))


@pytest.mark.parametrize("label", ["Roll back", "Resume", "Pause"])
async def test_control_of_a_rollout_does_not_affect_the_next_one(
    tmp_path: Path, label: str
) -> None:
    def start_rollout(number: int) -> None:
        start_paused_rollout(ring, number)
        if label == "Pause":
            ring.watcher.send_command("deploy resume", group=GROUP)

    with watched_ring(tmp_path, 1) as ring:
        start_rollout(2)
        async with open_dashboard(ring, GROUP_PAGE, expected=REFUSAL) as page:
            await stop_refreshing(page)
            confirmation = await open_confirmation(page, label)
            abort_rollout(ring)
            start_rollout(3)
            last_command = ring.status()["said"]
            await confirm_and_expect_refusal(confirmation)
            assert ring.status()["said"] == last_command
            # The same button works once the page shows the new rollout.
            await page.goto(GROUP_PAGE)
            await click_and_confirm(page, label, "h1")
            await expect(page.locator("#outcome")).to_be_visible()
            assert ring.status()["said"] != last_command


async def test_retry_does_not_repeat_another_release(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        start_paused_rollout(ring, 2)
        abort_rollout(ring)
        async with open_dashboard(ring, GROUP_PAGE, expected=REFUSAL) as page:
            await stop_refreshing(page)
            confirmation = await open_confirmation(page, "Try again")
            start_paused_rollout(ring, 3)
            abort_rollout(ring)
            await confirm_and_expect_refusal(confirmation)
        assert ring.status()["result"] == "aborted"


async def test_skipping_a_host_applies_only_to_the_rollout_that_was_shown(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 3) as ring:
        start_paused_rollout(ring, 2)
        host_page = f"/hosts/{get_member_id(ring.members[2])}"
        kill_host(ring.members[2])
        ring.watcher.send_command("deploy resume", group=GROUP)
        async with open_dashboard(ring, host_page, expected=REFUSAL) as page:
            confirmation = await open_confirmation(page, "Skip host")
            await confirmation.locator("[name=expected_rollout]").evaluate(
                "field => field.value = 'an earlier rollout'"
            )
            await confirm_and_expect_refusal(confirmation)
            assert "h3" not in ring.status()["said"]
            await page.goto(host_page)
            await click_and_confirm(page, "Skip host", "without h3")
            await until_async("h3 is skipped", lambda: "h3" in ring.status()["said"])


async def test_approval_is_refused_after_another_rollout(tmp_path: Path) -> None:
    """The test submits the button's form itself, because only a depot offers a release."""
    with watched_ring(tmp_path, 1) as ring:
        offered = ring.install_release(3)
        async with open_dashboard(ring, GROUP_PAGE) as page:

            async def approve(expected_rollout: str) -> int:
                form: dict[str, str | float | bool] = {
                    "action": "update",
                    "id": secrets.token_hex(16),
                    "group": GROUP,
                    "release": offered,
                    "expected_rollout": expected_rollout,
                }
                headers = {"Sec-Fetch-Site": "same-origin"}
                return (await page.request.post("/actions", form=form, headers=headers)).status

            deploy_fragile_release(ring)
            assert await approve(expected_rollout="") == 409
            assert offered not in ring.status()["to"]
            assert await approve(expected_rollout=ring.status()["change"]) == 200
            assert offered in ring.status()["to"]


async def test_unfreeze_does_not_lift_a_later_freeze(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        ring.watcher.send_command("deploy hold", group=GROUP, why="the weekend")
        async with open_dashboard(ring, GROUP_PAGE, expected=REFUSAL) as page:
            confirmation = await open_confirmation(page, "Unfreeze")
            ring.watcher.send_command("deploy hold", group=GROUP, why="an outage")
            await expect(page.locator("#page")).to_contain_text("an outage")
            await confirm_and_expect_refusal(confirmation)
            assert "an outage" in ring.status()["frozen"]
            # Lifting the group's freeze would not allow rollouts while the ring is frozen.
            ring.watcher.send_command("deploy hold")
            await page.goto(GROUP_PAGE)
            assert await page.locator("summary", has_text="Unfreeze").count() == 0


def apply_word(ring: Fleet, word: str) -> None:
    body = f'word = "{word}"'.encode()
    ring.members[0].send_command("config apply", group=GROUP, body=body, wait_s=60)


def read_config(ring: Fleet) -> dict[str, object]:
    return dict(ring.members[0].send_command("config show", target=GROUP, applied=True)["config"])


async def test_restoring_a_configuration_does_not_drop_a_later_change(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        apply_word(ring, "one")
        async with open_dashboard(ring, GROUP_PAGE, expected=REFUSAL) as page:
            await expect(page.locator("td[data-label=before]")).to_contain_text("default")
            apply_word(ring, "two")
            await expect(page.locator("#version-2")).to_be_visible()
            await page.locator("#version-1 summary").click()
            apply_word(ring, "three")
            await expect(page.locator("#version-3")).to_be_visible()
            await confirm_and_expect_refusal(page.locator("details.confirm[open]"))
            assert read_config(ring) == {"word": "three"}
            await page.goto(GROUP_PAGE)
            await page.locator("#version-1 summary").click()
            await page.locator("#version-1 button").click()
            await until_async("it is restored", lambda: read_config(ring) == {"word": "one"})


async def test_apply_previews_edits_that_were_made_after_the_preview(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        async with open_dashboard(ring, f"{GROUP_PAGE}/configuration") as page:
            word = page.get_by_label("word", exact=True)
            await word.fill("previewed")
            await page.get_by_role("button", name="Preview changes").click()
            async with page.expect_navigation():
                await word.press("Enter")  # This only repeats the preview.
            await word.fill("edited")
            await page.get_by_role("button", name="Apply").click()
            await expect(page.locator("#changes")).to_contain_text("edited")
            assert read_config(ring) == {}
            await page.get_by_role("button", name="Apply").click()
            await until_async("it is applied", lambda: read_config(ring) == {"word": "edited"})
