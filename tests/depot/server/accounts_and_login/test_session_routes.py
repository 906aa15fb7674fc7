"""Tests for signing in and out with a password, in a browser, and from the command line.

The command line obtains a login code, which the user confirms in a browser.
"""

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
from tests.support.depot.web_sessions import (
    PASSWORD,
    fetch_page,
    post_form,
    sign_in_with_password,
    start_web_session,
)

pytestmark = [pytest.mark.asyncio, pytest.mark.usefixtures("storage")]


async def create_account(depot: RunningDepot, name: str = "alice") -> None:
    await admin.execute_request(depot.store, SetPassword(name, PASSWORD))


async def test_correct_password_returns_a_token(tmp_path: Path) -> None:
    """A wrong password and an unknown account get identical responses."""
    async with running_depot(tmp_path) as depot:
        await create_account(depot)
        await depot.token("ci")  # an account without a password
        created = await sign_in_with_password(depot, "alice", PASSWORD)
        assert created.status == 200
        assert (await depot.request(routes.PROFILE, token=created.json["token"])).json[
            "name"
        ] == "alice"
        refused = [
            await sign_in_with_password(depot, *pair)
            for pair in (("alice", "wrong"), ("nobody", PASSWORD), ("ci", PASSWORD), ("ci", ""))
        ]
        assert {(response.status, response.data) for response in refused} == {
            (401, b"incorrect account name or password")
        }


async def test_repeated_failures_temporarily_lock_the_account(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Unknown accounts are locked too, so the response does not reveal which accounts exist."""
    monkeypatch.setattr(sign_in, "ACCOUNT_LIMIT", RateLimit(free=3, period_s=100.0))
    async with running_depot(tmp_path) as depot:
        await create_account(depot)
        await create_account(depot, "bob")
        for name in ("alice", "nobody"):
            for _ in range(3):
                assert (await sign_in_with_password(depot, name, "wrong")).status == 401
            locked = await sign_in_with_password(depot, name, PASSWORD)
            assert locked.status == 429
            assert 0 < int(locked.headers["Retry-After"]) <= 100
        assert (await sign_in_with_password(depot, "bob", PASSWORD)).status == 200


async def test_repeated_failures_lock_the_client_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The address comes from the X-Forwarded-For header of a local proxy."""
    monkeypatch.setattr(sign_in, "ADDRESS_LIMIT", RateLimit(free=3, period_s=100.0))
    async with running_depot(tmp_path) as depot:
        await create_account(depot)
        for number in range(3):
            assert (
                await sign_in_with_password(
                    depot, f"guess-{number}", "wrong", **{"X-Forwarded-For": "192.0.2.1"}
                )
            ).status == 401
        assert (
            await sign_in_with_password(
                depot, "alice", PASSWORD, **{"X-Forwarded-For": "192.0.2.1"}
            )
        ).status == 429
        assert (
            await sign_in_with_password(
                depot, "alice", PASSWORD, **{"X-Forwarded-For": "192.0.2.2"}
            )
        ).status == 200


async def test_only_invalid_tokens_are_rate_limited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A host with an expired token must not lock out its neighbours behind the same address."""
    monkeypatch.setattr(sign_in, "INVALID_TOKEN_LIMIT", RateLimit(free=2, period_s=100.0))
    async with running_depot(tmp_path) as depot:
        good = await depot.token()
        assert [
            (await depot.request(routes.PROFILE, token="stead_wrong")).status for _ in range(3)
        ] == [401, 401, 429]
        assert (await depot.request(routes.PROFILE, token=good)).status == 200


async def test_signing_out_invalidates_the_browser_session(tmp_path: Path) -> None:
    """The API never accepts the session cookie."""
    async with running_depot(tmp_path) as depot:
        await create_account(depot)
        cookie = await start_web_session(depot)
        assert (await depot.request(routes.PROFILE, headers={"Cookie": cookie})).status == 401
        assert (await fetch_page(depot, "/", cookie)).status == 200
        assert (await post_form(depot, "/sign-out", {}, cookie)).status == 303
        assert (await fetch_page(depot, "/", cookie)).status == 200  # anonymous now
        again = await post_form(depot, "/sign-in/confirm", {"code": "BCDF-GHJK"}, cookie)
        assert again.status == 401


async def test_user_can_change_their_password(tmp_path: Path) -> None:
    """The old password is required, and the new one must be long enough."""
    async with running_depot(tmp_path) as depot:
        await create_account(depot)
        assert (await fetch_page(depot, "/sign-in/password")).headers[
            "Location"
        ] == "/sign-in?next=%2Fsign-in%2Fpassword"
        cookie, path = await start_web_session(depot), "/sign-in/password"
        assert (await fetch_page(depot, path, cookie)).status == 200
        assert (
            await post_form(depot, path, {"password": "wrong", "new": "another long one"}, cookie)
        ).status == 401
        assert (
            await post_form(depot, path, {"password": PASSWORD, "new": "short"}, cookie)
        ).status == 400
        assert (
            await post_form(depot, path, {"password": PASSWORD, "new": "another long one"}, cookie)
        ).status == 200
        assert (await sign_in_with_password(depot, "alice", PASSWORD)).status == 401
        assert (await sign_in_with_password(depot, "alice", "another long one")).status == 200


async def test_cross_site_form_is_rejected(tmp_path: Path) -> None:
    """The depot checks Sec-Fetch-Site, and falls back to Origin for old browsers."""
    async with running_depot(tmp_path) as depot:
        await create_account(depot)
        cookie = await start_web_session(depot)
        for headers in (
            {"Sec-Fetch-Site": "cross-site"},
            {"Sec-Fetch-Site": "same-site"},
            {"Sec-Fetch-Site": "", "Origin": "https://evil.example"},
        ):
            assert (await post_form(depot, "/sign-out", {}, cookie, **headers)).status == 403
            assert (
                await post_form(
                    depot, "/sign-in", {"account": "alice", "password": PASSWORD}, **headers
                )
            ).status == 403
        assert (
            await post_form(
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
async def test_sign_in_never_redirects_to_another_site(tmp_path: Path, target: str) -> None:
    """An attacker can put any `next` value into a link."""
    async with running_depot(tmp_path) as depot:
        await create_account(depot)
        response = await post_form(
            depot, "/sign-in", {"account": "alice", "password": PASSWORD, "next": target}
        )
        assert (response.status, response.headers["Location"]) == (303, "/")


async def test_confirmed_login_code_signs_in_the_command_line(tmp_path: Path) -> None:
    """The token can be collected only once, and only with the login's secret."""
    async with running_depot(tmp_path) as depot, Depot(depot.url) as client:
        await create_account(depot)
        login = await team.start_login(client)
        assert await team.poll_login(client, login) is None
        path = login.confirmation_url.removeprefix(depot.url)
        redirect = await fetch_page(depot, path)
        assert redirect.headers["Location"].startswith("/sign-in?next=%2Fsign-in%2Fconfirm")
        cookie = await start_web_session(depot)
        html = (await fetch_page(depot, path, cookie)).data.decode()
        assert login.code in html
        assert re.search(r"full access to the account\s+alice", html)
        assert (
            await post_form(depot, "/sign-in/confirm", {"code": login.code.lower()}, cookie)
        ).status == 200
        with pytest.raises(NotFoundError):
            await team.poll_login(
                client,
                team.PendingLogin(
                    code=login.code,
                    secret="guessed",
                    confirmation_url=login.confirmation_url,
                    poll_interval_s=1.0,
                ),
            )
        session = await team.poll_login(client, login)
        assert session is not None
        assert session.account == "alice"
        assert (await depot.request(routes.PROFILE, token=session.token)).json["name"] == "alice"
        with pytest.raises(NotFoundError):
            await team.poll_login(client, login)


async def test_second_account_cannot_confirm_an_already_confirmed_code(tmp_path: Path) -> None:
    """The first account keeps the login and can reload the confirmation page."""
    async with running_depot(tmp_path) as depot, Depot(depot.url) as client:
        for name in ("alice", "bob"):
            await create_account(depot, name)
        login, first, second = (
            await team.start_login(client),
            await start_web_session(depot),
            await start_web_session(depot, "bob"),
        )
        path = login.confirmation_url.removeprefix(depot.url)
        assert (
            await post_form(depot, "/sign-in/confirm", {"code": login.code}, first)
        ).status == 200
        refused = [
            await post_form(depot, "/sign-in/confirm", {"code": login.code}, second),
            await fetch_page(depot, path, second),
        ]
        assert [response.status for response in refused] == [409, 409]
        assert all(
            b"was already confirmed by another account" in response.data for response in refused
        )
        assert b"is now signed in as alice" in (await fetch_page(depot, path, first)).data
        session = await team.poll_login(client, login)
        assert session is not None
        assert session.account == "alice"


async def test_confirmed_login_is_exchanged_for_a_habitat_builder_session(tmp_path: Path) -> None:
    """The exchange works once and requires the secret, which the browser never sees."""
    async with running_depot(tmp_path) as depot:
        await create_account(depot)
        login = (await depot.request(routes.LOGIN_START, json={})).json
        # The secret does not work until the user confirms the login.
        assert (await depot.request(routes.AUTHENTICATE, code=login["secret"])).status == 401
        assert (
            await post_form(
                depot, "/sign-in/confirm", {"code": login["code"]}, await start_web_session(depot)
            )
        ).status == 200
        # The code that the browser sees cannot replace the secret.
        assert (await depot.request(routes.AUTHENTICATE, code=login["code"])).status == 401
        created = await depot.request(routes.AUTHENTICATE, code=login["secret"])
        profile = (await depot.request(routes.PROFILE, token=created.json["token"])).json
        expected = {
            "id": profile["id"],
            "name": "alice",
            "email": "",
            "flags": 0,
            "oauth_token": "",
        }
        assert created.json == expected | {"token": created.json["token"]}
        assert created.headers["Cache-Control"] == "no-store"
        assert (await depot.request(routes.AUTHENTICATE, code=login["secret"])).status == 401


async def test_pending_login_codes_are_limited_per_address(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Anyone can request a code, so codes must not fill the database."""
    monkeypatch.setattr(limits, "LOGIN_CODES_PER_ADDRESS", 2)
    async with running_depot(tmp_path) as depot:
        assert [(await depot.request(routes.LOGIN_START, json={})).status for _ in range(3)] == [
            200,
            200,
            429,
        ]


async def test_client_reports_an_incorrect_password(tmp_path: Path) -> None:
    """The 401 response must not be reported as an expired token."""
    async with running_depot(tmp_path) as depot, Depot(depot.url) as client:
        await create_account(depot)
        with pytest.raises(DeniedError, match="incorrect account name or password"):
            await team.sign_in(client, "alice", "wrong")


async def test_login_code_ignores_case_whitespace_and_hyphen() -> None:
    """Users type the code by hand from another screen."""
    assert login_codes.normalize(" bcdfghjk ") == login_codes.normalize("BCDF-GHJK") == "BCDF-GHJK"
