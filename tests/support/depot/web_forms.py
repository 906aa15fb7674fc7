"""DESCRIBE ME."""

from __future__ import annotations

from tests.support.depot.running_depot import RunningDepot

FORM = {"Sec-Fetch-Site": "same-origin", "Accept": "text/html"}


async def send(depot: RunningDepot, token: str, path: str, **fields: str) -> tuple[int, str]:
    """Status and place, or text, after a form of somebody who is signed in."""
    headers = FORM | {"Cookie": f"stead_session={token}"}
    async with depot.session.post(
        depot.url + path, data=fields, headers=headers, allow_redirects=False
    ) as response:
        return response.status, response.headers.get("Location") or await response.text()
