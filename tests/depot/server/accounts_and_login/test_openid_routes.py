"""Tests for OpenID Connect sign-in, with a mock provider and an HTTP client as the browser."""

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
from tests.support.depot.openid_provider import SECRET, LoopbackProvider, running_provider
from tests.support.depot.running_depot import DepotResponse, RunningDepot, running_depot

# The mock provider's dependencies emit deprecation warnings.
pytestmark = [pytest.mark.asyncio, pytest.mark.filterwarnings("ignore::DeprecationWarning")]


@pytest.fixture
def issuer() -> Iterator[str]:
    oidc_provider_mock = pytest.importorskip("oidc_provider_mock")
    with oidc_provider_mock.run_server_in_thread() as server:
        yield f"http://localhost:{server.server_port}"


async def get(browser: aiohttp.ClientSession, url: str) -> DepotResponse:
    async with browser.get(url, allow_redirects=False) as response:
        return DepotResponse(response.status, response.headers, await response.read())


async def sign_in_at_provider(
    depot: RunningDepot, browser: aiohttp.ClientSession, subject: str, **claims: str
) -> str:
    """Sign in at the provider, and return the callback URL that it redirects to."""
    redirect = await get(browser, f"{depot.url}/sign-in/openid?next=/search")
    page = redirect.headers["Location"]
    parts = urlsplit(page)
    async with browser.put(
        f"{parts.scheme}://{parts.netloc}/users/{quote(subject)}", json=claims
    ) as response:
        assert response.status == 204
    async with browser.post(page, data={"sub": subject}, allow_redirects=False) as response:
        assert response.status == 302
        return str(response.headers["Location"])


def cookie_jar() -> aiohttp.CookieJar:
    return aiohttp.CookieJar(unsafe=True)  # Accept cookies from IP addresses.


async def list_accounts(depot: RunningDepot) -> list[str]:
    return [
        row["name"]
        for row in await depot.store.read(
            lambda reader: reader.fetch_all("SELECT name FROM accounts ORDER BY name")
        )
    ]


@pytest.mark.slow
async def test_user_keeps_the_account_after_a_rename_at_the_provider(
    tmp_path: Path, issuer: str
) -> None:
    """Accounts are identified by the `sub` claim."""
    async with running_depot(tmp_path, openid=create_provider(issuer, "stead", "secret")) as depot:
        for name in ("ada", "ada-lovelace"):
            async with aiohttp.ClientSession(cookie_jar=cookie_jar()) as browser:
                callback_url = await sign_in_at_provider(
                    depot, browser, "user-1", preferred_username=name
                )
                assert callback_url.startswith(f"{depot.url}/sign-in/openid/done?")
                response = await get(browser, callback_url)
                assert (response.status, response.headers["Location"]) == (303, "/search")
                assert "stead_session=stead_" in str(response.headers.getall("Set-Cookie"))
        assert await list_accounts(depot) == ["ada"]


@pytest.mark.slow
async def test_matching_username_does_not_take_over_an_existing_account(
    tmp_path: Path, issuer: str
) -> None:
    """The provider may let anyone choose any username."""
    async with running_depot(tmp_path, openid=create_provider(issuer, "stead", "secret")) as depot:
        await depot.token("alice")
        async with aiohttp.ClientSession(cookie_jar=cookie_jar()) as browser:
            refused = await get(
                browser,
                await sign_in_at_provider(depot, browser, "user-2", preferred_username="alice"),
            )
            assert refused.status == 409
            assert "Set-Cookie" not in refused.headers


async def test_groups_are_fetched_only_if_a_group_has_a_role(tmp_path: Path) -> None:
    """A depot without group roles must work without a UserInfo endpoint."""
    provider = LoopbackProvider(
        token_claims={"preferred_username": "ada"}, userinfo_claims={"teams": ["/ops"]}
    )
    async with running_provider(provider):
        openid = OpenIdProvider(
            issuer=provider.issuer, client_id="stead", client_secret=SECRET, groups_claim="teams"
        )
        async with running_depot(tmp_path, openid=openid) as depot:
            owner = await depot.create_acme_origin()
            # ada signs in twice. Her group gets its role at the end of the first iteration, so only
            # the second sign-in queries UserInfo and makes her a member.
            for extra_members in ({}, {"ada": "member"}):
                async with aiohttp.ClientSession(cookie_jar=cookie_jar()) as browser:
                    page = (await get(browser, f"{depot.url}/sign-in/openid")).headers["Location"]
                    provider.sign_in(page)
                    callback_url = (
                        f"{depot.url}/sign-in/openid/done?code=1&state="
                        f"{parse_qs(urlsplit(page).query)['state'][0]}"
                    )
                    assert (await get(browser, callback_url)).status == 303
                members = (await depot.request(routes.MEMBERS, token=owner, origin="acme")).json[
                    "members"
                ]
                assert {row["account"]: row["role"] for row in members} == {
                    "alice": "owner"
                } | extra_members
                assert ("userinfo" in provider.requests) == bool(extra_members)
                params = {"origin": "acme", "group": "ops", "query": {"role": "member"}}
                assert (await depot.request(routes.GROUP_ROLE, token=owner, **params)).status == 204


async def test_username_is_fetched_only_for_a_new_account(tmp_path: Path) -> None:
    """Google's ID token has no username, and its UserInfo host may be unreachable later."""
    provider = LoopbackProvider(
        token_claims={"email": "ada@example.org", "email_verified": True},
        userinfo_claims={"preferred_username": "ada"},
    )
    async with running_provider(provider):
        openid = OpenIdProvider(issuer=provider.issuer, client_id="stead", client_secret=SECRET)
        async with running_depot(tmp_path, openid=openid) as depot:
            for _ in range(2):
                async with aiohttp.ClientSession(cookie_jar=cookie_jar()) as browser:
                    page = (await get(browser, f"{depot.url}/sign-in/openid")).headers["Location"]
                    provider.sign_in(page)
                    callback_url = (
                        f"{depot.url}/sign-in/openid/done?code=1&state="
                        f"{parse_qs(urlsplit(page).query)['state'][0]}"
                    )
                    assert (await get(browser, callback_url)).status == 303
            assert await list_accounts(depot) == ["ada"]
            assert provider.requests.count("userinfo") == 1


@pytest.mark.slow
async def test_linking_a_password_account_requires_a_same_origin_form(
    tmp_path: Path, issuer: str
) -> None:
    """Otherwise a cross-site link could attach an attacker's identity to the account."""
    async with running_depot(tmp_path, openid=create_provider(issuer, "stead", "secret")) as depot:
        await admin.execute_request(depot.store, SetPassword("alice", "correct horse"))
        same_origin = {"Sec-Fetch-Site": "same-origin"}
        async with aiohttp.ClientSession(cookie_jar=cookie_jar()) as browser:
            entry = {"account": "alice", "password": "correct horse"}
            async with browser.post(
                f"{depot.url}/sign-in", data=entry, headers=same_origin, allow_redirects=False
            ) as response:
                assert response.status == 303
            # A plain OpenID sign-in does not link the identity, even though alice is signed in.
            refused = await get(
                browser,
                await sign_in_at_provider(depot, browser, "user-4", preferred_username="alice"),
            )
            assert refused.status == 409
            # The form that links it is accepted only from the depot's own pages.
            async with browser.post(
                f"{depot.url}/sign-in/openid", headers={"Sec-Fetch-Site": "cross-site"}
            ) as response:
                assert response.status == 403
            async with browser.post(f"{depot.url}/sign-in/openid", headers=same_origin) as response:
                match = re.search(r'href="(http://localhost[^"]+)"', await response.text())
            assert match is not None
            async with browser.post(
                html.unescape(match[1]), data={"sub": "user-4"}, allow_redirects=False
            ) as response:
                callback_url = str(response.headers["Location"])
            assert (await get(browser, callback_url)).status == 303
        # The linked identity can now sign in without the password.
        async with aiohttp.ClientSession(cookie_jar=cookie_jar()) as another:
            assert (
                await get(
                    another,
                    await sign_in_at_provider(depot, another, "user-4", preferred_username="alice"),
                )
            ).status == 303
        assert await list_accounts(depot) == ["alice"]


async def test_callback_from_another_browser_session_is_rejected(
    tmp_path: Path, issuer: str
) -> None:
    """Otherwise a link could sign the victim in as someone else (login CSRF)."""
    async with running_depot(tmp_path, openid=create_provider(issuer, "stead", "secret")) as depot:
        async with (
            aiohttp.ClientSession(cookie_jar=cookie_jar()) as attacker,
            aiohttp.ClientSession(cookie_jar=cookie_jar()) as victim,
        ):
            callback_url = await sign_in_at_provider(
                depot, attacker, "user-3", preferred_username="mallory"
            )
            assert (await get(victim, callback_url)).status == 401
            # The callback is also rejected after the victim starts a sign-in of their own.
            await get(victim, f"{depot.url}/sign-in/openid")
            assert (await get(victim, callback_url)).status == 401
        assert await list_accounts(depot) == []


async def test_openid_page_returns_404_without_a_provider(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        assert (await depot.get("/sign-in/openid")) == 404
        assert (await depot.request(routes.STATUS)).status == 200


async def test_id_token_and_email_domain_are_validated() -> None:
    """The signature, issuer, audience, nonce and expiry must all be valid."""
    from joserfc import jwt
    from joserfc.jwk import KeySet, OctKey, RSAKey

    key, other = (RSAKey.generate_key(2048, {"kid": "1"}) for _ in range(2))
    keys = KeySet([key]).as_dict(private=False)
    provider = OpenIdProvider(issuer="https://login.example", client_id="stead", client_secret="s")
    attempt = SignInAttempt("state", "nonce", "verifier")
    valid_claims = {
        "iss": "https://login.example",
        "aud": "stead",
        "nonce": "nonce",
        "sub": "1",
        "exp": 4_000_000_000,
    }

    def token(signer: RSAKey | OctKey = key, algorithm: str = "RS256", **changed: object) -> str:
        claims = {
            name: value for name, value in (valid_claims | changed).items() if value is not None
        }
        return jwt.encode({"alg": algorithm, "kid": "1"}, claims, signer)

    assert provider.verify_id_token(token(), keys, attempt)["sub"] == "1"
    restricted_provider = OpenIdProvider(
        issuer="https://login.example",
        client_id="stead",
        client_secret="s",
        email_domain="example.org",
    )
    # Microsoft Entra ID sends `xms_edov` instead of `email_verified`.
    for name in ("email_verified", "xms_edov"):
        restricted_provider.check_domain({"email": "ada@Example.org", name: True})
    for rejected_claims in (
        {},
        {"email": "ada@example.org"},
        {"email": "ada@evil-example.org", "email_verified": True},
        {"email": "ada@example.org", "email_verified": False, "xms_edov": True},
    ):
        with pytest.raises(DeniedError, match="verified email address"):
            restricted_provider.check_domain(rejected_claims)
    shared = OctKey.import_key("the client's secret, which is not a key of the provider")
    for invalid in (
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
            provider.verify_id_token(invalid, keys, attempt)


@pytest.mark.parametrize(
    ("issuer_url", "client"),
    # The cases are plain HTTP, an issuer that is not a URL, and an empty client ID.
    [("http://login.example.org", "stead"), ("login", "stead"), ("https://login.example.org", "")],
)
async def test_invalid_provider_settings_are_rejected(issuer_url: str, client: str) -> None:
    with pytest.raises(UsageError):
        create_provider(issuer_url, client, "secret")


async def test_valid_account_name_is_derived_from_claims() -> None:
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
