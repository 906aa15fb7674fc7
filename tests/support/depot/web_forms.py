"""A helper that submits the depot's web forms as a signed-in user."""

from __future__ import annotations

from tests.support.depot.running_depot import RunningDepot

FORM_HEADERS = {"Sec-Fetch-Site": "same-origin", "Accept": "text/html"}


async def submit_form(depot: RunningDepot, token: str, path: str, **fields: str) -> tuple[int, str]:
    """Submit a form, and return the status with the redirect location or the response text."""
    headers = FORM_HEADERS | {"Cookie": f"stead_session={token}"}
    async with depot.session.post(
        depot.url + path, data=fields, headers=headers, allow_redirects=False
    ) as response:
        return response.status, response.headers.get("Location") or await response.text()
