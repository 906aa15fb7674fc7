"""Signing in with an OpenID Connect provider: a mock of one, and a browser that follows its
redirects.
"""

from __future__ import annotations

import html
import re
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import parse_qs, quote, urlsplit

import aiohttp
import pytest

from depot import routes
from depot.server.accounts_and_login import admin, openid_routes
from depot.server.admin_messages import SetPassword
from depot.server.openid.provider import OpenIdProvider, SignInAttempt, create_provider
from steadlib.errors import DeniedError, UsageError
from tests.support.depot.openid_provider import SECRET, LoopbackProvider, running
from tests.support.depot.running_depot import Answer, RunningDepot, running_depot

# of the mock's own libraries
pytestmark = [pytest.mark.asyncio, pytest.mark.filterwarnings("ignore::DeprecationWarning")]


@pytest.fixture
def issuer() -> Iterator[str]:
    oidc_provider_mock = pytest.importorskip("oidc_provider_mock")
    with oidc_provider_mock.run_server_in_thread() as server:
        yield f"http://localhost:{server.server_port}"


async def get(browser: aiohttp.ClientSession, url: str) -> Answer:
    async with browser.get(url, allow_redirects=False) as response:
        return Answer(response.status, response.headers, await response.read())


async def returned(
    depot: RunningDepot, browser: aiohttp.ClientSession, subject: str, **claims: str
) -> str:
    """The URL that the provider leads back to after a person has signed in there."""
    left = await get(browser, f"{depot.url}/sign-in/openid?next=/search")
    page = left.headers["Location"]
    parts = urlsplit(page)
    async with browser.put(
        f"{parts.scheme}://{parts.netloc}/users/{quote(subject)}", json=claims
    ) as response:
        assert response.status == 204
    async with browser.post(page, data={"sub": subject}, allow_redirects=False) as response:
        assert response.status == 302
        return str(response.headers["Location"])


def cookie_jar() -> aiohttp.CookieJar:
    return aiohttp.CookieJar(unsafe=True)  # it keeps cookies of IP addresses, too


async def accounts(depot: RunningDepot) -> list[str]:
    return [
        row["name"]
        for row in await depot.store.read(
            lambda reader: reader.fetch_all("SELECT name FROM accounts ORDER BY name")
        )
    ]


@pytest.mark.slow
async def test_a_person_signs_in_and_keeps_the_account(tmp_path: Path, issuer: str) -> None:
    """By the provider's subject, also when the name there has changed."""
    async with running_depot(tmp_path, openid=create_provider(issuer, "stead", "secret")) as depot:
        for name in ("ada", "ada-lovelace"):
            async with aiohttp.ClientSession(cookie_jar=cookie_jar()) as browser:
                back = await returned(depot, browser, "user-1", preferred_username=name)
                assert back.startswith(f"{depot.url}/sign-in/openid/done?")
                entered = await get(browser, back)
                assert (entered.status, entered.headers["Location"]) == (303, "/search")
                assert "stead_session=stead_" in str(entered.headers.getall("Set-Cookie"))
        assert await accounts(depot) == ["ada"]


@pytest.mark.slow
async def test_an_existing_account_is_not_taken_over_by_its_name(
    tmp_path: Path, issuer: str
) -> None:
    """At the provider everybody may be able to choose a name."""
    async with running_depot(tmp_path, openid=create_provider(issuer, "stead", "secret")) as depot:
        await depot.token("alice")
        async with aiohttp.ClientSession(cookie_jar=cookie_jar()) as browser:
            refused = await get(
                browser, await returned(depot, browser, "user-2", preferred_username="alice")
            )
            assert refused.status == 409
            assert "Set-Cookie" not in refused.headers


async def test_the_provider_is_asked_for_groups_that_have_roles(tmp_path: Path) -> None:
    """Not before, so that depots without such roles need no UserInfo endpoint."""
    told = LoopbackProvider(in_token={"preferred_username": "ada"}, at_userinfo={"teams": ["/ops"]})
    async with running(told):
        openid = OpenIdProvider(
            issuer=told.issuer, client_id="stead", client_secret=SECRET, groups_claim="teams"
        )
        async with running_depot(tmp_path, openid=openid) as depot:
            owner = await depot.acme()
            for role in ({}, {"ada": "member"}):
                async with aiohttp.ClientSession(cookie_jar=cookie_jar()) as browser:
                    page = (await get(browser, f"{depot.url}/sign-in/openid")).headers["Location"]
                    told.sign_in(page)
                    back = (
                        f"{depot.url}/sign-in/openid/done?code=1&state="
                        f"{parse_qs(urlsplit(page).query)['state'][0]}"
                    )
                    assert (await get(browser, back)).status == 303
                found = (await depot.ask(routes.MEMBERS, token=owner, origin="acme")).json[
                    "members"
                ]
                assert {each["account"]: each["role"] for each in found} == {
                    "alice": "owner"
                } | role
                assert ("userinfo" in told.asked) == bool(role)
                place = {"origin": "acme", "group": "ops", "query": {"role": "member"}}
                assert (await depot.ask(routes.GROUP_ROLE, token=owner, **place)).status == 204


async def test_the_provider_is_asked_for_a_name_only_for_a_new_account(tmp_path: Path) -> None:
    """Google's ID token has none. Its UserInfo endpoint is on another host, which may be out of
    reach later.
    """
    told = LoopbackProvider(
        in_token={"email": "ada@example.org", "email_verified": True},
        at_userinfo={"preferred_username": "ada"},
    )
    async with running(told):
        openid = OpenIdProvider(issuer=told.issuer, client_id="stead", client_secret=SECRET)
        async with running_depot(tmp_path, openid=openid) as depot:
            for _ in range(2):
                async with aiohttp.ClientSession(cookie_jar=cookie_jar()) as browser:
                    page = (await get(browser, f"{depot.url}/sign-in/openid")).headers["Location"]
                    told.sign_in(page)
                    back = (
                        f"{depot.url}/sign-in/openid/done?code=1&state="
                        f"{parse_qs(urlsplit(page).query)['state'][0]}"
                    )
                    assert (await get(browser, back)).status == 303
            assert await accounts(depot) == ["ada"]
            assert told.asked.count("userinfo") == 1


@pytest.mark.slow
async def test_an_account_with_a_password_is_connected_only_by_its_own_form(
    tmp_path: Path, issuer: str
) -> None:
    """A link of another site could bring somebody else's sign-in at the provider into the
    account.
    """
    async with running_depot(tmp_path, openid=create_provider(issuer, "stead", "secret")) as depot:
        await admin.execute_request(depot.store, SetPassword("alice", "correct horse"))
        here = {"Sec-Fetch-Site": "same-origin"}
        async with aiohttp.ClientSession(cookie_jar=cookie_jar()) as browser:
            entry = {"account": "alice", "password": "correct horse"}
            async with browser.post(
                f"{depot.url}/sign-in", data=entry, headers=here, allow_redirects=False
            ) as response:
                assert response.status == 303
            refused = await get(
                browser, await returned(depot, browser, "user-4", preferred_username="alice")
            )
            assert refused.status == 409
            async with browser.post(
                f"{depot.url}/sign-in/openid", headers={"Sec-Fetch-Site": "cross-site"}
            ) as response:
                assert response.status == 403
            async with browser.post(f"{depot.url}/sign-in/openid", headers=here) as response:
                found = re.search(r'href="(http://localhost[^"]+)"', await response.text())
            assert found is not None
            async with browser.post(
                html.unescape(found[1]), data={"sub": "user-4"}, allow_redirects=False
            ) as response:
                back = str(response.headers["Location"])
            assert (await get(browser, back)).status == 303
        async with aiohttp.ClientSession(cookie_jar=cookie_jar()) as another:
            assert (
                await get(
                    another, await returned(depot, another, "user-4", preferred_username="alice")
                )
            ).status == 303
        assert await accounts(depot) == ["alice"]


async def test_a_return_that_this_browser_did_not_start_is_refused(
    tmp_path: Path, issuer: str
) -> None:
    """Else somebody could be signed in as another person by a link."""
    async with running_depot(tmp_path, openid=create_provider(issuer, "stead", "secret")) as depot:
        async with (
            aiohttp.ClientSession(cookie_jar=cookie_jar()) as attacker,
            aiohttp.ClientSession(cookie_jar=cookie_jar()) as victim,
        ):
            back = await returned(depot, attacker, "user-3", preferred_username="mallory")
            assert (await get(victim, back)).status == 401
            await get(victim, f"{depot.url}/sign-in/openid")
            assert (await get(victim, back)).status == 401
        assert await accounts(depot) == []


async def test_without_a_provider_there_is_no_such_page(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        assert (await depot.get("/sign-in/openid")) == 404
        assert (await depot.ask(routes.STATUS)).status == 200


async def test_an_id_token_counts_only_for_this_client_and_attempt() -> None:
    """Signature, issuer, audience, nonce and time."""
    from joserfc import jwt
    from joserfc.jwk import KeySet, OctKey, RSAKey

    key, other = (RSAKey.generate_key(2048, {"kid": "1"}) for _ in range(2))
    keys = KeySet([key]).as_dict(private=False)
    found = OpenIdProvider(issuer="https://login.example", client_id="stead", client_secret="s")
    attempt = SignInAttempt("state", "nonce", "verifier")
    good = {
        "iss": "https://login.example",
        "aud": "stead",
        "nonce": "nonce",
        "sub": "1",
        "exp": 4_000_000_000,
    }

    def token(signer: RSAKey | OctKey = key, algorithm: str = "RS256", **changed: object) -> str:
        claims = {name: value for name, value in (good | changed).items() if value is not None}
        return jwt.encode({"alg": algorithm, "kid": "1"}, claims, signer)

    assert found.verify_id_token(token(), keys, attempt)["sub"] == "1"
    inside = OpenIdProvider(
        issuer="https://login.example",
        client_id="stead",
        client_secret="s",
        email_domain="example.org",
    )
    for name in ("email_verified", "xms_edov"):
        inside.check_domain({"email": "ada@Example.org", name: True})
    for outside in (
        {},
        {"email": "ada@example.org"},
        {"email": "ada@evil-example.org", "email_verified": True},
        {"email": "ada@example.org", "email_verified": False, "xms_edov": True},
    ):
        with pytest.raises(DeniedError, match="verified email address"):
            inside.check_domain(outside)
    shared = OctKey.import_key("the client's secret, which is not a key of the provider")
    for wrong in (
        token(other),
        token(iss="https://evil.example"),
        token(aud="other"),
        token(nonce="old"),
        token(nonce=None),
        token(exp=1),
        token(exp=None),
        token(sub=None),
        token(shared, "HS256"),
        "junk",
        "",
    ):
        with pytest.raises(DeniedError):
            found.verify_id_token(wrong, keys, attempt)


@pytest.mark.parametrize(
    ("issuer_url", "client"),
    [("http://login.example.org", "stead"), ("login", "stead"), ("https://login.example.org", "")],
)
async def test_settings_that_cannot_be_right_are_refused_at_the_start(
    issuer_url: str, client: str
) -> None:
    with pytest.raises(UsageError):
        create_provider(issuer_url, client, "secret")


async def test_a_new_account_has_a_valid_name() -> None:
    """From what the provider sends."""
    assert (
        openid_routes.choose_account_name({"preferred_username": "Ada Lovelace", "sub": "1"})
        == "Ada-Lovelace"
    )
    assert (
        openid_routes.choose_account_name(
            {"preferred_username": "", "email": "ada@example.org", "sub": "1"}
        )
        == "ada@example.org"
    )
    assert openid_routes.choose_account_name({"sub": "auth0|77"}) == "auth0-77"
