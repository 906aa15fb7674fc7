"""A helper that fetches HTML pages from a supervisor's dashboard."""

from __future__ import annotations

import aiohttp
from aiohttp import CookieJar

from supervisor.features.gateway.server import Gateway
from supervisor.features.web_base.context import build_cookie_name
from tests.support.gateway.running_gateway import url


def build_session_cookies(gateway: Gateway, token: str) -> dict[str, str]:
    return {build_cookie_name(f"127.0.0.1:{gateway.address[1]}"): token}


async def fetch_page(gateway: Gateway, token: str, path: str) -> str:
    """Fetch a page as a signed-in browser, assert status 200 and return the HTML."""
    cookies, headers = build_session_cookies(gateway, token), {"Accept": "text/html"}
    async with (
        aiohttp.ClientSession(
            cookies=cookies, cookie_jar=CookieJar(unsafe=True), headers=headers
        ) as session,
        session.get(url(gateway, path)) as response,
    ):
        text = await response.text()
        assert response.status == 200, text
        return text
