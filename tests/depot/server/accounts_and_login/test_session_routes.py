"""Signing in and out, over HTTP: with a password, in a browser, and for the command line."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from depot import routes
from depot.client import team
from depot.client.api import Depot
from depot.server.accounts_and_login import admin, login_codes, sign_in
from depot.server.accounts_and_login.attempts import RateLimit
from depot.server.admin_messages import SetPassword
from steadlib import limits
from steadlib.errors import DeniedError, NotFoundError
from tests.support.depot.running_depot import RunningDepot, running_depot
from tests.support.depot.web_sessions import PASSWORD, browser, enter, form, page

pytestmark = [pytest.mark.asyncio, pytest.mark.usefixtures("storage")]


async def account(depot: RunningDepot, name: str = "alice") -> None:
    await admin.execute_request(depot.store, SetPassword(name, PASSWORD))


async def test_a_password_gives_a_token(tmp_path: Path) -> None:
    """A wrong one and a name that does not exist get the same answer."""
    async with running_depot(tmp_path) as depot:
        await account(depot)
        await depot.token("ci")  # an account without a password
        made = await enter(depot, "alice", PASSWORD)
        assert made.status == 200
        assert (await depot.ask(routes.PROFILE, token=made.json["token"])).json["name"] == "alice"
        refused = [
            await enter(depot, *pair)
            for pair in (("alice", "wrong"), ("nobody", PASSWORD), ("ci", PASSWORD), ("ci", ""))
        ]
        assert {(each.status, each.data) for each in refused} == {
            (401, b"incorrect account name or password")
        }


async def test_too_many_failures_lock_the_account_for_a_while(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also with the right password, and also an account that does not exist: nothing tells them
    apart. Others get in.
    """
    monkeypatch.setattr(sign_in, "ACCOUNT_LIMIT", RateLimit(free=3, period_s=100.0))
    async with running_depot(tmp_path) as depot:
        await account(depot)
        await account(depot, "bob")
        for name in ("alice", "nobody"):
            for _ in range(3):
                assert (await enter(depot, name, "wrong")).status == 401
            locked = await enter(depot, name, PASSWORD)
            assert locked.status == 429
            assert 0 < int(locked.headers["Retry-After"]) <= 100
        assert (await enter(depot, "bob", PASSWORD)).status == 200


async def test_too_many_failures_lock_the_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As a proxy on this host names it."""
    monkeypatch.setattr(sign_in, "ADDRESS_LIMIT", RateLimit(free=3, period_s=100.0))
    async with running_depot(tmp_path) as depot:
        await account(depot)
        for number in range(3):
            assert (
                await enter(depot, f"guess-{number}", "wrong", **{"X-Forwarded-For": "192.0.2.1"})
            ).status == 401
        assert (
            await enter(depot, "alice", PASSWORD, **{"X-Forwarded-For": "192.0.2.1"})
        ).status == 429
        assert (
            await enter(depot, "alice", PASSWORD, **{"X-Forwarded-For": "192.0.2.2"})
        ).status == 200


async def test_invalid_tokens_are_slowed_down_and_valid_ones_are_not(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A host with an expired token must not lock out its neighbours behind the same address."""
    monkeypatch.setattr(sign_in, "INVALID_TOKEN_LIMIT", RateLimit(free=2, period_s=100.0))
    async with running_depot(tmp_path) as depot:
        good = await depot.token()
        assert [
            (await depot.ask(routes.PROFILE, token="stead_wrong")).status for _ in range(3)
        ] == [401, 401, 429]
        assert (await depot.ask(routes.PROFILE, token=good)).status == 200


async def test_a_session_in_the_browser_ends_at_sign_out(tmp_path: Path) -> None:
    """The cookie is worth nothing for the API, and nothing anywhere after the end."""
    async with running_depot(tmp_path) as depot:
        await account(depot)
        cookie = await browser(depot)
        assert (await depot.ask(routes.PROFILE, headers={"Cookie": cookie})).status == 401
        assert (await page(depot, "/", cookie)).status == 200
        assert (await form(depot, "/sign-out", {}, cookie)).status == 303
        assert (await page(depot, "/", cookie)).status == 200  # anonymous now
        again = await form(depot, "/sign-in/confirm", {"code": "BCDF-GHJK"}, cookie)
        assert again.status == 401


async def test_people_change_their_own_password(tmp_path: Path) -> None:
    """With the old one, and only to one that is long enough."""
    async with running_depot(tmp_path) as depot:
        await account(depot)
        assert (await page(depot, "/sign-in/password")).headers[
            "Location"
        ] == "/sign-in?next=%2Fsign-in%2Fpassword"
        cookie, path = await browser(depot), "/sign-in/password"
        assert (await page(depot, path, cookie)).status == 200
        assert (
            await form(depot, path, {"password": "wrong", "new": "another long one"}, cookie)
        ).status == 401
        assert (
            await form(depot, path, {"password": PASSWORD, "new": "short"}, cookie)
        ).status == 400
        assert (
            await form(depot, path, {"password": PASSWORD, "new": "another long one"}, cookie)
        ).status == 200
        assert (await enter(depot, "alice", PASSWORD)).status == 401
        assert (await enter(depot, "alice", "another long one")).status == 200


async def test_a_form_of_another_site_changes_nothing(tmp_path: Path) -> None:
    """Its browser says where it comes from; an old one at least names the page's origin."""
    async with running_depot(tmp_path) as depot:
        await account(depot)
        cookie = await browser(depot)
        for headers in (
            {"Sec-Fetch-Site": "cross-site"},
            {"Sec-Fetch-Site": "same-site"},
            {"Sec-Fetch-Site": "", "Origin": "https://evil.example"},
        ):
            assert (await form(depot, "/sign-out", {}, cookie, **headers)).status == 403
            assert (
                await form(depot, "/sign-in", {"account": "alice", "password": PASSWORD}, **headers)
            ).status == 403
        assert (
            await form(
                depot, "/sign-out", {}, cookie, **{"Sec-Fetch-Site": "", "Origin": depot.url}
            )
        ).status == 303


@pytest.mark.parametrize(
    "target",
    [
        "https://evil.example/",
        "//evil.example",
        "/\\evil.example",
        "javascript:alert(1)",
        "/a\r\nX: y",
        "",
    ],
)
async def test_signing_in_never_leads_to_another_site(tmp_path: Path, target: str) -> None:
    """The page to return to is part of a link that anybody can make."""
    async with running_depot(tmp_path) as depot:
        await account(depot)
        done = await form(
            depot, "/sign-in", {"account": "alice", "password": PASSWORD, "next": target}
        )
        assert (done.status, done.headers["Location"]) == (303, "/")


async def test_the_command_line_signs_in_by_a_code_that_is_confirmed(tmp_path: Path) -> None:
    """Once; nobody else can collect the token."""
    async with running_depot(tmp_path) as depot, Depot(depot.url) as client:
        await account(depot)
        login = await team.start_login(client)
        assert await team.poll_login(client, login) is None
        path = login.confirmation_url.removeprefix(depot.url)
        there = await page(depot, path)
        assert there.headers["Location"].startswith("/sign-in?next=%2Fsign-in%2Fconfirm")
        cookie = await browser(depot)
        shown = (await page(depot, path, cookie)).data.decode()
        assert login.code in shown
        assert re.search(r"full access to the account\s+alice", shown)
        assert (
            await form(depot, "/sign-in/confirm", {"code": login.code.lower()}, cookie)
        ).status == 200
        with pytest.raises(NotFoundError):
            await team.poll_login(
                client, team.PendingLogin(login.code, "guessed", login.confirmation_url, 1.0)
            )
        made = await team.poll_login(client, login)
        assert made is not None
        assert made.account == "alice"
        assert (await depot.ask(routes.PROFILE, token=made.token)).json["name"] == "alice"
        with pytest.raises(NotFoundError):
            await team.poll_login(client, login)


async def test_a_second_account_is_told_that_a_code_was_confirmed_already(tmp_path: Path) -> None:
    """The command line belongs to the first one. Neither page says otherwise, and the first one may
    look again.
    """
    async with running_depot(tmp_path) as depot, Depot(depot.url) as client:
        for name in ("alice", "bob"):
            await account(depot, name)
        login, first, second = (
            await team.start_login(client),
            await browser(depot),
            await browser(depot, "bob"),
        )
        path = login.confirmation_url.removeprefix(depot.url)
        assert (await form(depot, "/sign-in/confirm", {"code": login.code}, first)).status == 200
        refused = [
            await form(depot, "/sign-in/confirm", {"code": login.code}, second),
            await page(depot, path, second),
        ]
        assert [each.status for each in refused] == [409, 409]
        assert all(b"was already confirmed by another account" in each.data for each in refused)
        assert b"is now signed in as alice" in (await page(depot, path, first)).data
        made = await team.poll_login(client, login)
        assert made is not None
        assert made.account == "alice"


async def test_a_confirmed_login_is_exchanged_for_a_session_of_builder(tmp_path: Path) -> None:
    """Once, and only by the secret, which is not in the browser."""
    async with running_depot(tmp_path) as depot:
        await account(depot)
        login = (await depot.ask(routes.LOGIN_START, json={})).json
        assert (await depot.ask(routes.AUTHENTICATE, code=login["secret"])).status == 401
        assert (
            await form(depot, "/sign-in/confirm", {"code": login["code"]}, await browser(depot))
        ).status == 200
        assert (await depot.ask(routes.AUTHENTICATE, code=login["code"])).status == 401
        made = await depot.ask(routes.AUTHENTICATE, code=login["secret"])
        profile = (await depot.ask(routes.PROFILE, token=made.json["token"])).json
        wanted = {"id": profile["id"], "name": "alice", "email": "", "flags": 0, "oauth_token": ""}
        assert made.json == wanted | {"token": made.json["token"]}
        assert made.headers["Cache-Control"] == "no-store"
        assert (await depot.ask(routes.AUTHENTICATE, code=login["secret"])).status == 401


async def test_open_codes_are_limited(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Everybody can ask for one, so they must not fill the catalog."""
    monkeypatch.setattr(limits, "LOGIN_CODES_PER_ADDRESS", 2)
    async with running_depot(tmp_path) as depot:
        assert [(await depot.ask(routes.LOGIN_START, json={})).status for _ in range(3)] == [
            200,
            200,
            429,
        ]


async def test_the_client_names_what_went_wrong(tmp_path: Path) -> None:
    """A wrong password is no expired token."""
    async with running_depot(tmp_path) as depot, Depot(depot.url) as client:
        await account(depot)
        with pytest.raises(DeniedError, match="incorrect account name or password"):
            await team.sign_in(client, "alice", "wrong")


async def test_a_typed_code_may_lack_its_hyphen() -> None:
    """As people type it from another screen."""
    assert login_codes.normalize(" bcdfghjk ") == login_codes.normalize("BCDF-GHJK") == "BCDF-GHJK"
