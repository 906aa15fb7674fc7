"""The caller's own account over HTTP: profile and access tokens."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from tests.support.depot.running_depot import running_depot

pytestmark = [pytest.mark.asyncio, pytest.mark.usefixtures("storage")]


async def test_the_profile_keeps_an_email_address(tmp_path: Path) -> None:
    """Builder's fields and statuses: 400 without an address, 401 also for a token that may not."""
    async with running_depot(tmp_path) as depot:
        token = await depot.token()
        for by, body, status in (
            (token, {"email": ""}, 400),
            (token, {}, 400),
            (token, {"email": "a@b.example"}, 200),
            (None, {"email": "x"}, 401),
            (await depot.token("alice", "publish:acme"), {"email": "x@evil.example"}, 401),
        ):
            assert (await depot.ask(routes.PROFILE_CHANGE, token=by, json=body)).status == status, (
                body
            )
        shown = (await depot.ask(routes.PROFILE, token=token)).json
        assert set(shown) == {"id", "email", "name", "created_at", "updated_at"}
        assert shown["email"] == "a@b.example"


async def test_an_account_makes_and_deletes_its_tokens(tmp_path: Path) -> None:
    """As Habitat's client asks for them, but an older token stays valid. The list has no secret."""
    async with running_depot(tmp_path) as depot:
        first = await depot.token()
        made = await depot.ask(routes.TOKEN_CREATE, token=first)
        assert (made.status, set(made.json)) == (200, {"id", "account_id", "token", "created_at"})
        second = made.json["token"]
        listed = (await depot.ask(routes.TOKEN_LIST, token=second)).json["tokens"]
        assert len(listed) == 2
        assert second not in str(listed)
        assert made.json["id"] in [each["id"] for each in listed]
        told = (await depot.ask(routes.TOKEN_DETAILS, token=second)).json["tokens"]
        assert {"number", "scopes", "expires_at", "last_used_at"} <= set(told[0])
        assert all(each["last_used_at"] for each in told)
        path = f"/profile/access-tokens/{made.json['id']}"
        other = await depot.ask(path, method="DELETE", token=await depot.token("bob"))
        assert (other.status, other.data) == (401, b"Unauthorized access.")
        bad = await depot.ask("/profile/access-tokens/x", method="DELETE", token=first)
        assert (bad.status, bad.data) == (422, b"Error parsing access token.")
        assert (await depot.ask(path, method="DELETE", token=first)).status == 200
        assert (await depot.ask(routes.PROFILE, token=second)).status == 401
        assert (await depot.ask(routes.PROFILE, token=first)).status == 200


async def test_a_token_gives_only_what_it_is_asked_for(tmp_path: Path) -> None:
    """The body restricts it; a restricted one makes no further tokens."""
    async with running_depot(tmp_path) as depot:
        made = await depot.ask(
            routes.TOKEN_CREATE,
            token=await depot.token(),
            json={"scopes": ["publish:acme"], "expires": "1h"},
        )
        robot = made.json["token"]
        (told,) = [
            each
            for each in (await depot.ask(routes.TOKEN_DETAILS, token=robot)).json["tokens"]
            if each["number"] == made.json["id"]
        ]
        assert told["scopes"] == ["publish:acme"]
        assert (await depot.ask(routes.TOKEN_CREATE, token=robot)).status == 403
        assert (
            await depot.ask(
                routes.TOKEN_CREATE, token=await depot.token(), json={"scopes": ["all"]}
            )
        ).status == 400
