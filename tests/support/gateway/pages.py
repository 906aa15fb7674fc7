"""A helper that fetches HTML pages from a supervisor's dashboard."""

from __future__ import annotations

import aiohttp
from aiohttp import CookieJar

from supervisor.features.gateway.server import Gateway
from supervisor.features.web_base.context import COOKIE
from tests.support.gateway.running_gateway import url


async def fetch_page(gateway: Gateway, token: str, path: str) -> str:
    """Fetch a page as a signed-in browser, assert status 200 and return the HTML."""
    cookies, headers = {COOKIE: token}, {"Accept": "text/html"}
    async with (
        aiohttp.ClientSession(
            cookies=cookies, cookie_jar=CookieJar(unsafe=True), headers=headers
        ) as session,
        session.get(url(gateway, path)) as response,
    ):
        text = await response.text()
        assert response.status == 200, text
        return text
