"""Helpers that sign in to a depot and request pages with a session cookie."""

from __future__ import annotations

from depot import routes
from tests.support.depot.running_depot import DepotResponse, RunningDepot

PASSWORD = "correct horse battery"


async def sign_in_with_password(
    depot: RunningDepot, name: str, password: str, **headers: str
) -> DepotResponse:
    """Sign in with a password through the API."""
    return await depot.request(
        routes.SIGN_IN, json={"account": name, "password": password}, headers=headers
    )


async def post_form(
    depot: RunningDepot, path: str, values: dict[str, str], cookie: str = "", **headers: str
) -> DepotResponse:
    """Submit a same-origin form as a browser would."""
    request_headers = (
        {"Sec-Fetch-Site": "same-origin"} | ({"Cookie": cookie} if cookie else {}) | headers
    )
    async with depot.session.post(
        depot.url + path, data=values, headers=request_headers, allow_redirects=False
    ) as response:
        return DepotResponse(response.status, response.headers, await response.read())


async def fetch_page(depot: RunningDepot, path: str, cookie: str = "") -> DepotResponse:
    async with depot.session.get(
        depot.url + path, headers={"Cookie": cookie} if cookie else {}, allow_redirects=False
    ) as response:
        return DepotResponse(response.status, response.headers, await response.read())


async def start_web_session(depot: RunningDepot, name: str = "alice") -> str:
    """Sign in through the web form and return the session cookie."""
    response = await post_form(
        depot, "/sign-in", {"account": name, "password": PASSWORD, "next": "/search?q=web"}
    )
    assert (response.status, response.headers["Location"]) == (303, "/search?q=web")
    assert "HttpOnly" in response.headers["Set-Cookie"]
    depot.session.cookie_jar.clear()
    return str(response.headers["Set-Cookie"]).partition(";")[0]
