"""Tests for the `stead origin` commands that manage an origin's members and invitations."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest
from click.testing import CliRunner

import stead
from steadlib.errors import ConflictError, DeniedError, NotFoundError
from tests.support.depot.running_depot import running_depot

pytestmark = pytest.mark.asyncio


async def run(url: str, token: str, *args: str) -> str:
    """Run a `stead origin` subcommand and return its output. Errors propagate as exceptions."""
    command = stead.load(f"origin {args[0]}")
    arguments = [*args[1:], "--url", url, "--auth", token]
    result = await asyncio.to_thread(CliRunner().invoke, command, arguments, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    return result.output


async def test_membership_lifecycle_from_invitation_to_origin_deletion(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        alice, bob = await depot.create_acme_origin(), await depot.token("bob")
        await depot.token("ci")

        async def fetch_roles() -> dict[str, tuple[str, str]]:
            """Return each account's role and its state, which is "invited" or "member"."""
            rows = json.loads(await run(depot.url, alice, "members", "acme", "--json"))
            return {row["account"]: (row["role"], row["state"]) for row in rows}

        output = await run(depot.url, alice, "invite", "acme", "bob", "--role", "maintainer")
        assert "to accept: stead origin accept acme" in output
        assert (await fetch_roles())["bob"] == ("maintainer", "invited")
        assert "maintainer" in await run(depot.url, bob, "invitations")
        assert "joined acme" in await run(depot.url, bob, "accept", "acme")
        # `--join` adds the account without waiting for it to accept.
        await run(depot.url, alice, "invite", "acme", "ci", "--role", "member", "--join")
        assert await fetch_roles() == {
            "alice": ("owner", "member"),
            "bob": ("maintainer", "member"),
            "ci": ("member", "member"),
        }
        # The text output explains the roles: a maintainer can "also promote".
        assert "also promote" in await run(depot.url, bob, "members", "acme")
        await run(depot.url, alice, "role", "acme", "bob", "administrator")
        with pytest.raises(ConflictError, match="3 members") as caught:
            await run(depot.url, alice, "delete", "acme")
        assert "stead origin members acme" in caught.value.next
        with pytest.raises(DeniedError, match="cannot change its own role") as refused:
            await run(depot.url, alice, "role", "acme", "alice", "member")
        # Another token would not help, so the suggested next step must not propose one.
        assert "token create" not in refused.value.next
        # The origin can be deleted once its owner is the only member.
        await run(depot.url, alice, "transfer", "acme", "bob")
        await run(depot.url, alice, "leave", "acme")
        await run(depot.url, bob, "remove", "acme", "ci")
        await run(depot.url, bob, "delete", "acme")


async def test_an_invitation_can_be_declined_and_withdrawn(tmp_path: Path) -> None:
    """An account that has declined can be invited again."""
    async with running_depot(tmp_path) as depot:
        alice, bob = await depot.create_acme_origin(), await depot.token("bob")
        await run(depot.url, alice, "invite", "acme", "bob")
        with pytest.raises(ConflictError, match="already invited"):
            await run(depot.url, alice, "invite", "acme", "bob")
        await run(depot.url, bob, "decline", "acme")
        with pytest.raises(NotFoundError) as caught:
            await run(depot.url, bob, "accept", "acme")
        assert "stead origin invite acme" in caught.value.next
        await run(depot.url, alice, "invite", "acme", "bob")
        await run(depot.url, alice, "remove", "acme", "bob")
        with pytest.raises(NotFoundError, match="not a member"):
            await run(depot.url, alice, "remove", "acme", "bob")


async def test_nonmember_is_told_how_to_get_access(tmp_path: Path) -> None:
    """The depot's operator belongs to no origin, but can create a token for the owner."""
    async with running_depot(tmp_path) as depot:
        await depot.create_acme_origin()
        with pytest.raises(DeniedError, match="which belongs to alice") as caught:
            await run(depot.url, await depot.token("ops"), "members", "acme")
        assert "stead origin invite acme ops --role readonly_member --join" in caught.value.next
        assert "stead depot token create --account alice" in caught.value.next


async def test_an_invited_account_is_told_to_accept(tmp_path: Path) -> None:
    """Suggesting a second invitation would fail.

    If the invited role is too low, the suggestion is to accept first and then ask for a higher
    role.
    """
    async with running_depot(tmp_path) as depot:
        alice, bob, carol = (
            await depot.create_acme_origin(),
            await depot.token("bob"),
            await depot.token("carol"),
        )
        await run(depot.url, alice, "invite", "acme", "bob", "--role", "administrator")
        await run(depot.url, alice, "invite", "acme", "carol", "--role", "readonly_member")
        with pytest.raises(
            DeniedError, match="bob has not accepted its invitation to origin acme"
        ) as bob_error:
            await run(depot.url, bob, "role", "acme", "alice", "member")
        assert bob_error.value.next == "stead origin accept acme"
        with pytest.raises(DeniedError, match="carol has not accepted") as carol_error:
            await run(depot.url, carol, "role", "acme", "alice", "member")
        assert carol_error.value.next.startswith(
            "stead origin accept acme; then ask an administrator of acme to run: "
            "stead origin role acme carol "
        )
