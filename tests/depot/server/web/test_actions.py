"""Tests for the forms in the depot's web UI and for its audit log export.

`submit_form` returns the HTTP status, followed by the redirect location or the page's text. An
accepted form usually redirects with 303.
"""

from __future__ import annotations

import csv
import io
from pathlib import Path
from urllib.parse import quote, unquote

import pytest

from depot import routes
from depot.channel_state import ChannelState, sign
from depot.server.store import now_us
from depot.server.web import members
from depot.server.web.account_pages import describe_entry
from hart.ident import Ident
from tests.support.browser import browser_page, needs_chromium
from tests.support.depot.artifacts import KEY, RELEASE, artifact
from tests.support.depot.running_depot import RunningDepot, running_depot
from tests.support.depot.web_forms import FORM_HEADERS, submit_form

RELEASE_PATH = f"/pkgs/acme/web/1.0/{RELEASE}"


async def get_page(depot: RunningDepot, token: str, path: str) -> str:
    async with depot.session.get(
        depot.url + path, headers={"Accept": "text/html", "Cookie": f"stead_session={token}"}
    ) as response:
        return await response.text()


async def publish_package(depot: RunningDepot, directory: Path) -> str:
    """Publish acme/web and return the owner's token."""
    token = await depot.create_acme_origin()
    assert (await depot.upload(artifact(directory / "w"), token)).status == 201
    return token


@pytest.mark.asyncio
async def test_maintainer_can_promote_and_demote(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await publish_package(depot, tmp_path)
        fields = {"channel": "stable", "target": "x86_64-linux", "next": RELEASE_PATH}
        assert await submit_form(depot, token, f"{RELEASE_PATH}/promote", **fields) == (
            303,
            RELEASE_PATH,
        )
        assert "Demote from stable" in await get_page(depot, token, RELEASE_PATH)
        assert "will no longer be able to install the package from this channel" in await get_page(
            depot, token, RELEASE_PATH
        ), "the page should explain the effect of a demotion"
        assert await submit_form(depot, token, f"{RELEASE_PATH}/demote", **fields) == (
            303,
            RELEASE_PATH,
        )
        assert "Demote from stable" not in await get_page(depot, token, RELEASE_PATH)


@pytest.mark.asyncio
async def test_promote_form_enforces_channel_rules(tmp_path: Path) -> None:
    """The channel requires two approvals, so the first account's form only records one."""
    async with running_depot(tmp_path) as depot:
        token, bob = await publish_package(depot, tmp_path), await depot.token("bob")
        assert (
            await submit_form(
                depot, token, "/origins/acme/invite", account="bob", role="maintainer"
            )
        )[0] == 303
        assert (await submit_form(depot, bob, "/origins/acme/invitation", answer="accept"))[
            0
        ] == 303
        rules = {"token": token, "json": {"approvals": 2}, "origin": "acme", "channel": "stable"}
        assert (await depot.request(routes.CHANNEL_RULES_CHANGE, **rules)).status == 200
        fields = {"channel": "stable", "target": "x86_64-linux", "next": RELEASE_PATH}
        for account, expected_count in ((token, 0), (token, 0), (bob, 1)):
            assert await submit_form(depot, account, f"{RELEASE_PATH}/promote", **fields) == (
                303,
                RELEASE_PATH,
            )
            assert (await depot.request(routes.CHANNEL_PKGS, origin="acme", channel="stable")).json[
                "total_count"
            ] == expected_count


@pytest.mark.asyncio
async def test_last_channel_change_can_be_reverted(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await publish_package(depot, tmp_path)
        assert (
            await submit_form(
                depot, token, f"{RELEASE_PATH}/promote", channel="stable", target="x86_64-linux"
            )
        )[0] == 303
        number = str(
            (await depot.request(routes.CHANNEL_HISTORY, origin="acme", channel="stable")).json[
                "data"
            ][0]["number"]
        )
        assert (
            await submit_form(depot, token, "/origins/acme/channels/stable/revert", number="1")
        )[0] == 409, "a stale change number should be rejected"
        assert (
            await submit_form(depot, token, "/origins/acme/channels/stable/revert", number=number)
        )[0] == 303
        assert "Demote from stable" not in await get_page(depot, token, RELEASE_PATH)
        assert (await submit_form(depot, token, "/origins/acme/channels/unstable/revert"))[0] == 403


@pytest.mark.asyncio
async def test_private_packages_are_visible_only_to_members(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await publish_package(depot, tmp_path)
        assert (
            await depot.request(
                f"/depot/pkgs/acme/web/1.0/{RELEASE}/private", method="PATCH", token=token
            )
        ).status == 200
        stranger = await depot.token("mallory")
        for path in (
            "/",
            "/search?q=web",
            "/origins/acme",
            "/origins/acme/channels",
            "/pkgs/acme/web",
            RELEASE_PATH,
            f"{RELEASE_PATH}/files",
        ):
            assert "1.0" in await get_page(depot, token, path), path
            for other in (stranger, ""):
                content = unquote(
                    (await get_page(depot, other, path))
                    .partition("<main")[2]
                    .partition("</main>")[0]
                )
                # Ignore the requested ident, which an error page repeats.
                assert "1.0" not in content.replace(f"web/1.0/{RELEASE}", ""), path


@pytest.mark.asyncio
async def test_non_members_cannot_see_or_submit_forms(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        await publish_package(depot, tmp_path)
        stranger = await depot.token("mallory")
        fields = {"channel": "stable", "target": "x86_64-linux"}
        assert "<button" in await get_page(depot, stranger, RELEASE_PATH), (
            "expected the sign-out button"
        )
        assert "/promote" not in await get_page(depot, stranger, RELEASE_PATH)
        for token, status in ((stranger, 403), ("", 401)):
            assert (await submit_form(depot, token, f"{RELEASE_PATH}/promote", **fields))[
                0
            ] == status
        assert (
            await submit_form(
                depot, stranger, "/origins/acme/invite", account="mallory", role="administrator"
            )
        )[0] == 403
        assert "Access denied" in await get_page(depot, stranger, "/origins/acme/history")
        assert "stead origin invite acme mallory" in await get_page(
            depot, stranger, "/origins/acme/members"
        )


@pytest.mark.asyncio
async def test_signed_channel_cannot_be_changed_in_the_browser(tmp_path: Path) -> None:
    """The depot lacks the signing key, so the error suggests the command to run instead."""
    async with running_depot(tmp_path) as depot:
        token = await publish_package(depot, tmp_path)
        state = ChannelState(
            origin="acme",
            channel="stable",
            version=1,
            expires_us=now_us() + 10**12,
            lasts_days=9,
            releases={},
        )
        path = "/depot/channels/acme/stable/state"
        assert (
            await depot.request(path, method="PUT", token=token, data=sign(state, KEY))
        ).status == 201
        status, text = await submit_form(
            depot, token, f"{RELEASE_PATH}/promote", channel="stable", target="x86_64-linux"
        )
        assert status == 403
        assert "stead pkg promote acme/web" in text


@pytest.mark.asyncio
async def test_members_are_invited_changed_and_removed(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token, bob = await publish_package(depot, tmp_path), await depot.token("bob")
        assert (
            await submit_form(depot, token, "/origins/acme/invite", account="bob", role="member")
        )[0] == 303
        assert "You are invited to <strong>acme</strong> as member" in await get_page(
            depot, bob, "/account"
        )
        assert (await submit_form(depot, bob, "/origins/acme/invitation", answer="accept"))[
            0
        ] == 303
        assert (await submit_form(depot, bob, "/origins/acme/members/bob", role="administrator"))[
            0
        ] == 403
        assert (await submit_form(depot, token, "/origins/acme/members/bob", role="maintainer"))[
            0
        ] == 303
        assert (
            "changed the role of <strong>bob</strong> from member to maintainer"
            in await get_page(depot, bob, "/origins/acme/history")
        )
        # An empty role removes the member. Only the confirmation message may still name him.
        assert (await submit_form(depot, token, "/origins/acme/members/bob", role=""))[0] == 303
        assert "bob" not in (await get_page(depot, token, "/origins/acme/members")).replace(
            "bob is no longer a member of acme", ""
        )


@pytest.mark.asyncio
async def test_maintainer_can_invite_only_read_only_members(tmp_path: Path) -> None:
    """Otherwise a maintainer could invite their own second account as an administrator."""
    async with running_depot(tmp_path) as depot:
        token, bob = await publish_package(depot, tmp_path), await depot.token("bob")
        await depot.token("eve")
        assert (
            await submit_form(
                depot, token, "/origins/acme/invite", account="bob", role="maintainer"
            )
        )[0] == 303
        assert (await submit_form(depot, bob, "/origins/acme/invitation", answer="accept"))[
            0
        ] == 303
        for role, status in (("administrator", 403), ("member", 403), ("readonly_member", 303)):
            assert (
                await submit_form(depot, bob, "/origins/acme/invite", account="eve", role=role)
            )[0] == status, role
        # Withdrawing an invitation requires an administrator, and the error says how to become one.
        status, text = await submit_form(depot, bob, "/origins/acme/invitations/eve/withdraw")
        assert (status, "stead origin role acme bob administrator" in text) == (403, True)
        assert (await submit_form(depot, token, "/origins/acme/invitations/eve/withdraw"))[0] == 303
        assert (await submit_form(depot, token, "/origins/acme/invitations/eve/withdraw"))[0] == 404


@pytest.mark.asyncio
async def test_administrators_change_settings(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token, stranger = await publish_package(depot, tmp_path), await depot.token("mallory")
        stable = "/origins/acme/channels/stable/rules"
        for fields, status in (
            ({"approvals": "2"}, 303),
            ({"approvals": "0"}, 400),
            ({"approvals": "²"}, 400),
            ({}, 400),
        ):
            assert (await submit_form(depot, token, stable, **fields))[0] == status, fields
        assert (
            await depot.request(routes.CHANNEL_RULES, origin="acme", channel="stable")
        ).json == {
            "approvals": 2,
            "tested": False,
        }
        assert (await submit_form(depot, token, "/origins/acme/visibility", visibility="private"))[
            0
        ] == 303
        assert (await depot.request(routes.ORIGIN_SHOW, origin="acme")).json[
            "default_package_visibility"
        ] == "private"
        assert (await submit_form(depot, token, "/origins/acme/visibility", visibility="secret"))[
            0
        ] == 400
        for path, field in (
            (stable, {"approvals": "1"}),
            ("/origins/acme/visibility", {"visibility": "public"}),
        ):
            assert (await submit_form(depot, stranger, path, **field))[0] == 403


@pytest.mark.asyncio
async def test_flash_message_is_shown_once_and_escaped(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await publish_package(depot, tmp_path)
        session = f"stead_session={token}"
        fields = {"channel": "stable", "target": "x86_64-linux", "next": RELEASE_PATH}
        headers = FORM_HEADERS | {"Cookie": session}
        async with depot.session.post(
            f"{depot.url}{RELEASE_PATH}/promote",
            data=fields,
            headers=headers,
            allow_redirects=False,
        ) as response:
            notice = response.cookies["stead_notice"].value
        async with depot.session.get(
            depot.url + RELEASE_PATH,
            headers=FORM_HEADERS | {"Cookie": f"{session}; stead_notice={notice}"},
        ) as response:
            assert f"acme/web/1.0/{RELEASE} is now in stable." in await response.text()
            assert response.cookies["stead_notice"]["max-age"] == "0"
        async with depot.session.get(
            depot.url + RELEASE_PATH, headers={"Cookie": f"stead_notice={quote('<b>x</b>')}"}
        ) as response:
            assert "&lt;b&gt;x&lt;/b&gt;" in await response.text()


@pytest.mark.asyncio
async def test_form_without_a_session_links_to_the_sign_in_page(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        await publish_package(depot, tmp_path)
        headers = FORM_HEADERS | {"Referer": f"{depot.url}{RELEASE_PATH}?target=x86_64-linux"}
        fields = {"channel": "stable", "target": "x86_64-linux"}
        async with depot.session.post(
            f"{depot.url}{RELEASE_PATH}/promote", data=fields, headers=headers
        ) as response:
            text = await response.text()
            assert (response.status, "Nothing was changed" in text) == (401, True)
            assert f'href="/sign-in?next={quote(RELEASE_PATH, safe="")}%3Ftarget' in text


@pytest.mark.asyncio
async def test_page_with_a_new_token_is_not_cacheable(tmp_path: Path) -> None:
    """The browser's back button must not reveal the token after signing out."""
    async with running_depot(tmp_path) as depot:
        headers = FORM_HEADERS | {"Cookie": f"stead_session={await depot.token()}"}
        async with depot.session.post(
            f"{depot.url}/account/tokens", data={"expires": "30d"}, headers=headers
        ) as response:
            assert (response.status, response.headers["Cache-Control"]) == (200, "no-store")


@pytest.mark.asyncio
async def test_a_token_is_shown_once_and_revoked_by_its_owner(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token, stranger = await publish_package(depot, tmp_path), await depot.token("mallory")
        status, text = await submit_form(
            depot, token, "/account/tokens", scopes="publish:acme", expires="30d"
        )
        assert status == 200
        new_token = text.partition('data-copy="')[2].partition('"')[0]
        assert (await depot.request("/profile", token=new_token)).status == 200
        assert new_token not in await get_page(depot, token, "/account")
        # The token's public ID is the 16 characters after the `stead_` prefix.
        path = f"/account/tokens/{new_token[6:22]}/revoke"
        assert (await submit_form(depot, stranger, path))[0] == 404
        assert (await submit_form(depot, token, path))[0] == 303
        assert (await depot.request("/profile", token=new_token)).status == 401


@pytest.mark.asyncio
async def test_audit_log_is_exported_as_csv_for_a_date_range(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(members.limits, "UNPAGINATED_ROWS_MAX", 2)  # Force several batches.
    async with running_depot(tmp_path) as depot:
        token = await publish_package(depot, tmp_path)
        await depot.promote(artifact(tmp_path / "w"), "stable", token)
        cookie = {"Cookie": f"stead_session={token}"}

        async def export_rows(query: str) -> list[dict[str, str]]:
            async with depot.session.get(
                f"{depot.url}/origins/acme/history.csv?{query}", headers=cookie
            ) as response:
                assert (response.status, response.content_type) == (200, "text/csv")
                return [*csv.DictReader(io.StringIO(await response.text()))]

        entries = await export_rows("from=&until=")
        assert [row["change"] for row in entries][:3] == [
            "promoted",
            "published",
            "added the signing key",
        ]
        assert entries[-1]["change"] == "created the origin"
        assert (entries[0]["account"], entries[0]["subject"], entries[0]["detail"]) == (
            "alice",
            f"acme/web/1.0/{RELEASE}",
            "to stable",
        )
        day = entries[0]["at"][:10]
        assert await export_rows(f"from={day}&until={day}") == entries
        assert await export_rows("until=2020-01-31") == await export_rows("from=2990-1-1") == []
        assert await depot.get("/origins/acme/history.csv") == 401


def test_csv_export_escapes_spreadsheet_formulas() -> None:
    """Administrators choose the names of groups, and others open the file."""
    (row,) = csv.reader(
        io.StringIO(
            members.format_csv(
                [
                    describe_entry(
                        0,
                        "ada",
                        "group.role",
                        "acme",
                        {"group": '=HYPERLINK("x")', "role": "member"},
                    )
                ]
            )
        )
    )
    # The leading apostrophe makes a spreadsheet treat the cell as text.
    assert row[1:] == ["ada", "granted a role to the group", '\'=HYPERLINK("x")', "as member"]


def test_audit_entries_are_described_as_sentences() -> None:
    # The arguments are the time, the acting account, the action, its subject and its details.
    entry = describe_entry(
        0,
        "ada",
        "package.promote",
        f"acme/web/1.0/{RELEASE}",
        {"channel": "stable", "target": "x86_64-linux"},
    )
    assert (entry.verb, entry.object_name, entry.suffix) == (
        "promoted",
        f"acme/web/1.0/{RELEASE}",
        "to stable",
    )
    sentences = {
        "bob": ("accepted the invitation", "", "as member"),  # bob himself
        "ada": ("added", "bob", "as member"),
    }
    for account, sentence in sentences.items():
        entry = describe_entry(
            0, account, "member.add", "acme", {"account": "bob", "role": "member"}
        )
        assert (entry.verb, entry.object_name, entry.suffix) == sentence
    entry = describe_entry(
        0, "(openid)", "group.leave", "acme", {"account": "bob", "group": "platform"}
    )
    assert (entry.verb, entry.object_name, entry.suffix) == (
        "removed",
        "bob",
        "from the group platform",
    )
    # An unknown action is shown unchanged.
    assert describe_entry(0, "bob", "something.new", "acme", {}).verb == "something.new"


@needs_chromium
@pytest.mark.slow
@pytest.mark.asyncio
async def test_release_is_promoted_and_demoted_in_a_real_browser(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await publish_package(depot, tmp_path)
        newer = artifact(tmp_path / "w", Ident("acme", "web", "2.0", RELEASE))
        assert (await depot.upload(newer, token)).status == 201
        async with browser_page(depot.url) as page:
            await page.context.add_cookies(
                [{"name": "stead_session", "value": token, "url": depot.url}]
            )
            await page.goto("/origins/acme/channels")
            await page.get_by_text("Promote 2.0", exact=True).click()
            await page.get_by_text("get web 2.0, the first release in this channel").wait_for()
            await page.get_by_role("button", name="Promote to stable").click()
            await (
                page.get_by_role("status")
                .get_by_text(f"acme/web/2.0/{RELEASE} is now in stable.")
                .wait_for()
            )
            await page.goto(f"/pkgs/acme/web/2.0/{RELEASE}")
            await page.get_by_text("Demote", exact=True).click()
            await page.keyboard.press("Escape")
            assert not await page.get_by_role("button", name="Demote from stable").is_visible()
            await page.keyboard.press("Enter")  # the focus is where it was
            await page.get_by_role("button", name="Demote from stable").click()
            await page.get_by_role("status").get_by_text("has been removed from stable").wait_for()
            await page.get_by_role("button", name="Sign out").click()
            await page.get_by_role("link", name="Sign in").wait_for()
            assert (await depot.request("/profile", token=token)).status == 401
