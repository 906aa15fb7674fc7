"""What people change in the browser."""

from __future__ import annotations

import csv
import io
from pathlib import Path
from urllib.parse import quote, unquote

import pytest

from depot import routes
from depot.channel_state import ChannelState, sign
from depot.server.store import now_us
from depot.server.web import audit_file
from depot.server.web.account_pages import describe_entry
from hart.ident import Ident
from tests.support.browser import browser_page, needs_chromium
from tests.support.depot.artifacts import KEY, RELEASE, artifact
from tests.support.depot.running_depot import RunningDepot, running_depot
from tests.support.depot.web_forms import FORM, send

WEB = f"/pkgs/acme/web/1.0/{RELEASE}"


async def read(depot: RunningDepot, token: str, path: str) -> str:
    async with depot.session.get(
        depot.url + path, headers={"Accept": "text/html", "Cookie": f"stead_session={token}"}
    ) as response:
        return await response.text()


async def published(depot: RunningDepot, folder: Path) -> str:
    token = await depot.acme()
    assert (await depot.upload(artifact(folder / "w"), token)).status == 201
    return token


@pytest.mark.asyncio
async def test_a_maintainer_promotes_and_takes_back(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await published(depot, tmp_path)
        to = {"channel": "stable", "target": "x86_64-linux", "next": WEB}
        assert await send(depot, token, f"{WEB}/promote", **to) == (303, WEB)
        assert "Demote from stable" in await read(depot, token, WEB)
        assert "will no longer be able to install the package from this channel" in await read(
            depot, token, WEB
        ), "what the button would do"
        assert await send(depot, token, f"{WEB}/demote", **to) == (303, WEB)
        assert "Demote from stable" not in await read(depot, token, WEB)


@pytest.mark.asyncio
async def test_a_button_obeys_the_rules_of_a_channel(tmp_path: Path) -> None:
    """Two accounts must promote to it: the first one's form stores an approval and moves
    nothing.
    """
    async with running_depot(tmp_path) as depot:
        token, bob = await published(depot, tmp_path), await depot.token("bob")
        assert (await send(depot, token, "/origins/acme/invite", account="bob", role="maintainer"))[
            0
        ] == 303
        assert (await send(depot, bob, "/origins/acme/invitation", answer="accept"))[0] == 303
        rules = {"token": token, "json": {"approvals": 2}, "origin": "acme", "channel": "stable"}
        assert (await depot.ask(routes.CHANNEL_RULES_CHANGE, **rules)).status == 200
        to = {"channel": "stable", "target": "x86_64-linux", "next": WEB}
        for account, inside in ((token, 0), (token, 0), (bob, 1)):
            assert await send(depot, account, f"{WEB}/promote", **to) == (303, WEB)
            assert (await depot.ask(routes.CHANNEL_PKGS, origin="acme", channel="stable")).json[
                "total_count"
            ] == inside


@pytest.mark.asyncio
async def test_the_last_change_of_a_channel_is_undone(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await published(depot, tmp_path)
        assert (
            await send(depot, token, f"{WEB}/promote", channel="stable", target="x86_64-linux")
        )[0] == 303
        number = str(
            (await depot.ask(routes.CHANNEL_HISTORY, origin="acme", channel="stable")).json["data"][
                0
            ]["number"]
        )
        assert (await send(depot, token, "/origins/acme/channels/stable/revert", number="1"))[
            0
        ] == 409, "not the change that was shown"
        assert (await send(depot, token, "/origins/acme/channels/stable/revert", number=number))[
            0
        ] == 303
        assert "Demote from stable" not in await read(depot, token, WEB)
        assert (await send(depot, token, "/origins/acme/channels/unstable/revert"))[0] == 403


@pytest.mark.asyncio
async def test_private_packages_are_for_members(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await published(depot, tmp_path)
        assert (
            await depot.ask(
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
            WEB,
            f"{WEB}/files",
        ):
            assert "1.0" in await read(depot, token, path), path
            for other in (stranger, ""):
                shown = unquote(
                    (await read(depot, other, path)).partition("<main")[2].partition("</main>")[0]
                )
                assert "1.0" not in shown.replace(f"web/1.0/{RELEASE}", ""), path


@pytest.mark.asyncio
async def test_others_neither_see_nor_use_the_buttons(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        await published(depot, tmp_path)
        stranger = await depot.token("mallory")
        to = {"channel": "stable", "target": "x86_64-linux"}
        assert "<button" in await read(depot, stranger, WEB), "to sign out"
        assert "/promote" not in await read(depot, stranger, WEB)
        for token, status in ((stranger, 403), ("", 401)):
            assert (await send(depot, token, f"{WEB}/promote", **to))[0] == status
        assert (
            await send(
                depot, stranger, "/origins/acme/invite", account="mallory", role="administrator"
            )
        )[0] == 403
        assert "Access denied" in await read(depot, stranger, "/origins/acme/history")
        assert "stead origin invite acme mallory" in await read(
            depot, stranger, "/origins/acme/members"
        )


@pytest.mark.asyncio
async def test_a_signed_channel_is_changed_where_the_key_is(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await published(depot, tmp_path)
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
            await depot.ask(path, method="PUT", token=token, data=sign(state, KEY))
        ).status == 201
        status, text = await send(
            depot, token, f"{WEB}/promote", channel="stable", target="x86_64-linux"
        )
        assert status == 403
        assert "stead pkg promote acme/web" in text


@pytest.mark.asyncio
async def test_members_are_invited_changed_and_removed(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token, bob = await published(depot, tmp_path), await depot.token("bob")
        assert (await send(depot, token, "/origins/acme/invite", account="bob", role="member"))[
            0
        ] == 303
        assert "You are invited to <strong>acme</strong> as member" in await read(
            depot, bob, "/account"
        )
        assert (await send(depot, bob, "/origins/acme/invitation", answer="accept"))[0] == 303
        assert (await send(depot, bob, "/origins/acme/members/bob", role="administrator"))[0] == 403
        assert (await send(depot, token, "/origins/acme/members/bob", role="maintainer"))[0] == 303
        assert "changed the role of <strong>bob</strong> from member to maintainer" in await read(
            depot, bob, "/origins/acme/history"
        )
        assert (await send(depot, token, "/origins/acme/members/bob", role=""))[0] == 303
        assert "bob" not in (await read(depot, token, "/origins/acme/members")).replace(
            "bob is no longer a member of acme", ""
        )


@pytest.mark.asyncio
async def test_a_maintainer_invites_read_only_members_only(tmp_path: Path) -> None:
    """Else it could make a second account of its own an administrator."""
    async with running_depot(tmp_path) as depot:
        token, bob = await published(depot, tmp_path), await depot.token("bob")
        await depot.token("eve")
        assert (await send(depot, token, "/origins/acme/invite", account="bob", role="maintainer"))[
            0
        ] == 303
        assert (await send(depot, bob, "/origins/acme/invitation", answer="accept"))[0] == 303
        for role, status in (("administrator", 403), ("member", 403), ("readonly_member", 303)):
            assert (await send(depot, bob, "/origins/acme/invite", account="eve", role=role))[
                0
            ] == status, role
        status, text = await send(depot, bob, "/origins/acme/invitations/eve/withdraw")
        assert (status, "stead origin role acme bob administrator" in text) == (403, True)
        assert (await send(depot, token, "/origins/acme/invitations/eve/withdraw"))[0] == 303
        assert (await send(depot, token, "/origins/acme/invitations/eve/withdraw"))[0] == 404


@pytest.mark.asyncio
async def test_administrators_change_settings(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token, stranger = await published(depot, tmp_path), await depot.token("mallory")
        stable = "/origins/acme/channels/stable/rules"
        for fields, status in (
            ({"approvals": "2"}, 303),
            ({"approvals": "0"}, 400),
            ({"approvals": "²"}, 400),
            ({}, 400),
        ):
            assert (await send(depot, token, stable, **fields))[0] == status, fields
        assert (await depot.ask(routes.CHANNEL_RULES, origin="acme", channel="stable")).json == {
            "approvals": 2,
            "tested": False,
        }
        assert (await send(depot, token, "/origins/acme/visibility", visibility="private"))[
            0
        ] == 303
        assert (await depot.ask(routes.ORIGIN_SHOW, origin="acme")).json[
            "default_package_visibility"
        ] == "private"
        assert (await send(depot, token, "/origins/acme/visibility", visibility="secret"))[0] == 400
        for path, field in (
            (stable, {"approvals": "1"}),
            ("/origins/acme/visibility", {"visibility": "public"}),
        ):
            assert (await send(depot, stranger, path, **field))[0] == 403


@pytest.mark.asyncio
async def test_the_next_page_says_what_was_done_once(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await published(depot, tmp_path)
        session = f"stead_session={token}"
        fields = {"channel": "stable", "target": "x86_64-linux", "next": WEB}
        headers = FORM | {"Cookie": session}
        async with depot.session.post(
            f"{depot.url}{WEB}/promote", data=fields, headers=headers, allow_redirects=False
        ) as response:
            said = response.cookies["stead_notice"].value
        async with depot.session.get(
            depot.url + WEB, headers=FORM | {"Cookie": f"{session}; stead_notice={said}"}
        ) as response:
            assert f"acme/web/1.0/{RELEASE} is now in stable." in await response.text()
            assert response.cookies["stead_notice"]["max-age"] == "0"
        async with depot.session.get(
            depot.url + WEB, headers={"Cookie": f"stead_notice={quote('<b>x</b>')}"}
        ) as response:
            assert "&lt;b&gt;x&lt;/b&gt;" in await response.text()


@pytest.mark.asyncio
async def test_a_form_after_the_end_of_the_session_leads_to_the_sign_in(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        await published(depot, tmp_path)
        headers = FORM | {"Referer": f"{depot.url}{WEB}?target=x86_64-linux"}
        fields = {"channel": "stable", "target": "x86_64-linux"}
        async with depot.session.post(
            f"{depot.url}{WEB}/promote", data=fields, headers=headers
        ) as response:
            text = await response.text()
            assert (response.status, "Nothing was changed" in text) == (401, True)
            assert f'href="/sign-in?next={quote(WEB, safe="")}%3Ftarget' in text


@pytest.mark.asyncio
async def test_no_cache_keeps_the_page_with_a_new_token(tmp_path: Path) -> None:
    """Nor does the browser's back button show it after signing out."""
    async with running_depot(tmp_path) as depot:
        headers = FORM | {"Cookie": f"stead_session={await depot.token()}"}
        async with depot.session.post(
            f"{depot.url}/account/tokens", data={"expires": "30d"}, headers=headers
        ) as response:
            assert (response.status, response.headers["Cache-Control"]) == (200, "no-store")


@pytest.mark.asyncio
async def test_a_token_is_shown_once_and_revoked_by_its_owner(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token, stranger = await published(depot, tmp_path), await depot.token("mallory")
        status, text = await send(
            depot, token, "/account/tokens", scopes="publish:acme", expires="30d"
        )
        assert status == 200
        made = text.partition('data-copy="')[2].partition('"')[0]
        assert (await depot.ask("/profile", token=made)).status == 200
        assert made not in await read(depot, token, "/account")
        path = f"/account/tokens/{made[6:22]}/revoke"
        assert (await send(depot, stranger, path))[0] == 404
        assert (await send(depot, token, path))[0] == 303
        assert (await depot.ask("/profile", token=made)).status == 401


@pytest.mark.asyncio
async def test_the_audit_log_of_a_time_is_a_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """For reviews: who brought what to stable in November?"""
    monkeypatch.setattr(audit_file.limits, "UNPAGINATED_ROWS_MAX", 2)  # in several pieces
    async with running_depot(tmp_path) as depot:
        token = await published(depot, tmp_path)
        await depot.promote(artifact(tmp_path / "w"), "stable", token)
        cookie = {"Cookie": f"stead_session={token}"}

        async def rows(query: str) -> list[dict[str, str]]:
            async with depot.session.get(
                f"{depot.url}/origins/acme/history.csv?{query}", headers=cookie
            ) as response:
                assert (response.status, response.content_type) == (200, "text/csv")
                return [*csv.DictReader(io.StringIO(await response.text()))]

        found = await rows("from=&until=")
        assert [each["change"] for each in found][:3] == [
            "promoted",
            "published",
            "added the signing key",
        ]
        assert found[-1]["change"] == "created the origin"
        assert (found[0]["account"], found[0]["subject"], found[0]["detail"]) == (
            "alice",
            f"acme/web/1.0/{RELEASE}",
            "to stable",
        )
        day = found[0]["at"][:10]
        assert await rows(f"from={day}&until={day}") == found
        assert await rows("until=2020-01-31") == await rows("from=2990-1-1") == []
        assert await depot.get("/origins/acme/history.csv") == 401


def test_a_name_in_the_file_is_no_formula_for_spreadsheets() -> None:
    """Administrators choose the names of groups, and others open the file."""
    (row,) = csv.reader(
        io.StringIO(
            audit_file.format_csv(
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
    assert row[1:] == ["ada", "granted a role to the group", '\'=HYPERLINK("x")', "as member"]


def test_history_reads_as_sentences() -> None:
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
    said = {
        "bob": ("accepted the invitation", "", "as member"),  # bob himself
        "ada": ("added", "bob", "as member"),
    }
    for account, sentence in said.items():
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
    assert describe_entry(0, "bob", "something.new", "acme", {}).verb == "something.new"


@needs_chromium
@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_release_goes_to_stable_in_the_browser(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await published(depot, tmp_path)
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
            assert (await depot.ask("/profile", token=token)).status == 401
