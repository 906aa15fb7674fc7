"""Signing in to the depot with OpenID Connect, and finding a release."""

from pathlib import Path

import pytest
from playwright.async_api import expect

from depot.server.openid.provider import OpenIdProvider
from hart.ident import Ident
from tests.support.browser import browser_page, needs_chromium
from tests.support.depot.artifacts import RELEASE, artifact
from tests.support.depot.openid_provider import SECRET, LoopbackProvider, running_provider
from tests.support.depot.running_depot import running_depot

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), pytest.mark.asyncio, needs_chromium]


async def test_user_signs_in_with_openid_and_returns_to_the_same_page(tmp_path: Path) -> None:
    provider = LoopbackProvider(token_claims={"preferred_username": "ada"})
    async with running_provider(provider):
        openid = OpenIdProvider(issuer=provider.issuer, client_id="stead", client_secret=SECRET)
        async with (
            running_depot(tmp_path, openid=openid) as depot,
            browser_page(depot.url, other_sites=[provider.issuer]) as page,
        ):
            await page.goto("/search?q=web")
            await page.get_by_role("link", name="Sign in").click()
            await page.get_by_role("link", name="Sign in with").click()
            await page.get_by_role("link", name="Continue").click()
            await expect(page.get_by_role("link", name="ada")).to_be_visible()
            assert page.url == f"{depot.url}/search?q=web"
            await page.get_by_role("button", name="Sign out").click()
            await expect(page.get_by_role("link", name="Sign in")).to_be_visible()


async def test_search_finds_a_version_and_survives_the_back_button(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        for version in ("1.0", "1.0.1", "2.0"):
            package = artifact(tmp_path / "w", Ident("acme", "web", version, RELEASE))
            assert (await depot.upload(package, token)).status == 201
        async with browser_page(depot.url, expected="status of 404") as page:
            await page.goto("/")
            await page.get_by_role("searchbox").fill("acme/web/1.0")
            results = page.get_by_role("heading", name="1 package for “acme/web/1.0”")
            await expect(results).to_be_visible()
            await page.get_by_role("link", name="1.0", exact=True).click()
            await page.wait_for_url(f"**/pkgs/acme/web/1.0/{RELEASE}")
            await page.go_back()
            await expect(results).to_be_visible()
            await expect(page.get_by_role("searchbox")).to_have_value("acme/web/1.0")
            await page.go_back()
            await expect(page.get_by_role("heading", name="Recently published")).to_be_visible()

            await page.goto("/pkgs/acme/web/1.0")
            assert page.url.endswith(f"/pkgs/acme/web/1.0/{RELEASE}")
            assert (await page.request.get("/pkgs/acme/web/1")).status == 404
