"""Tests for the HTTP routes for the caller's profile and access tokens."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from tests.support.depot.running_depot import running_depot

pytestmark = [pytest.mark.asyncio, pytest.mark.usefixtures("storage")]


async def test_profile_stores_an_email_address(tmp_path: Path) -> None:
    """As in Habitat Builder, a missing address returns 400 and a restricted token returns 401."""
    async with running_depot(tmp_path) as depot:
        token = await depot.token()
        for caller_token, body, status in (
            (token, {"email": ""}, 400),
            (token, {}, 400),
            (token, {"email": "a@b.example"}, 200),
            (None, {"email": "x"}, 401),
            (await depot.token("alice", "publish:acme"), {"email": "x@evil.example"}, 401),
        ):
            assert (
                await depot.request(routes.PROFILE_CHANGE, token=caller_token, json=body)
            ).status == status, body
        profile = (await depot.request(routes.PROFILE, token=token)).json
        assert set(profile) == {"id", "email", "name", "created_at", "updated_at"}
        assert profile["email"] == "a@b.example"


async def test_account_can_create_list_and_delete_its_tokens(tmp_path: Path) -> None:
    """Creating a token leaves older tokens valid. The list contains no secrets."""
    async with running_depot(tmp_path) as depot:
        first = await depot.token()
        created = await depot.request(routes.TOKEN_CREATE, token=first)
        assert (created.status, set(created.json)) == (
            200,
            {"id", "account_id", "token", "created_at"},
        )
        second = created.json["token"]
        listed = (await depot.request(routes.TOKEN_LIST, token=second)).json["tokens"]
        assert len(listed) == 2
        assert second not in str(listed)
        assert created.json["id"] in [row["id"] for row in listed]
        details = (await depot.request(routes.TOKEN_DETAILS, token=second)).json["tokens"]
        assert {"number", "scopes", "expires_at", "last_used_at"} <= set(details[0])
        assert all(row["last_used_at"] for row in details)
        path = f"/profile/access-tokens/{created.json['id']}"
        other = await depot.request(path, method="DELETE", token=await depot.token("bob"))
        assert (other.status, other.data) == (401, b"Unauthorized access.")
        bad = await depot.request("/profile/access-tokens/x", method="DELETE", token=first)
        assert (bad.status, bad.data) == (422, b"Error parsing access token.")
        assert (await depot.request(path, method="DELETE", token=first)).status == 200
        assert (await depot.request(routes.PROFILE, token=second)).status == 401
        assert (await depot.request(routes.PROFILE, token=first)).status == 200


async def test_token_has_only_the_requested_scopes(tmp_path: Path) -> None:
    """A restricted token cannot create further tokens."""
    async with running_depot(tmp_path) as depot:
        created = await depot.request(
            routes.TOKEN_CREATE,
            token=await depot.token(),
            json={"scopes": ["publish:acme"], "expires": "1h"},
        )
        ci_token = created.json["token"]
        # The details route calls a token's ID `number`.
        (details,) = [
            row
            for row in (await depot.request(routes.TOKEN_DETAILS, token=ci_token)).json["tokens"]
            if row["number"] == created.json["id"]
        ]
        assert details["scopes"] == ["publish:acme"]
        assert (await depot.request(routes.TOKEN_CREATE, token=ci_token)).status == 403
        # `all` is not a valid scope.
        assert (
            await depot.request(
                routes.TOKEN_CREATE, token=await depot.token(), json={"scopes": ["all"]}
            )
        ).status == 400
