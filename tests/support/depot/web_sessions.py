"""DESCRIBE ME."""

from __future__ import annotations

from depot import routes
from tests.support.depot.running_depot import Answer, RunningDepot

PASSWORD = "correct horse battery"


async def enter(depot: RunningDepot, name: str, password: str, **headers: str) -> Answer:
    return await depot.ask(
        routes.SIGN_IN, json={"account": name, "password": password}, headers=headers
    )


async def form(
    depot: RunningDepot, path: str, values: dict[str, str], cookie: str = "", **headers: str
) -> Answer:
    """A form as a browser sends it from a page of the depot."""
    sent = {"Sec-Fetch-Site": "same-origin"} | ({"Cookie": cookie} if cookie else {}) | headers
    async with depot.session.post(
        depot.url + path, data=values, headers=sent, allow_redirects=False
    ) as response:
        return Answer(response.status, response.headers, await response.read())


async def page(depot: RunningDepot, path: str, cookie: str = "") -> Answer:
    async with depot.session.get(
        depot.url + path, headers={"Cookie": cookie} if cookie else {}, allow_redirects=False
    ) as response:
        return Answer(response.status, response.headers, await response.read())


async def browser(depot: RunningDepot, name: str = "alice") -> str:
    """The cookie of somebody who signed in with the form."""
    done = await form(
        depot, "/sign-in", {"account": name, "password": PASSWORD, "next": "/search?q=web"}
    )
    assert (done.status, done.headers["Location"]) == (303, "/search?q=web")
    assert "HttpOnly" in done.headers["Set-Cookie"]
    depot.session.cookie_jar.clear()
    return str(done.headers["Set-Cookie"]).partition(";")[0]
