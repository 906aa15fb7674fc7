"""DESCRIBE ME."""

from __future__ import annotations

import aiohttp
from aiohttp import CookieJar

from supervisor.api.gateway.pages.context import COOKIE
from supervisor.api.gateway.server import Gateway
from tests.support.gateway.running_gateway import url


async def page(made: Gateway, token: str, path: str) -> str:
    cookies, headers = {COOKIE: token}, {"Accept": "text/html"}
    async with (
        aiohttp.ClientSession(
            cookies=cookies, cookie_jar=CookieJar(unsafe=True), headers=headers
        ) as session,
        session.get(url(made, path)) as response,
    ):
        text = await response.text()
        assert response.status == 200, text
        return text
