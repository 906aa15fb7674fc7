"""`stead origin members` and the commands that change them, against a depot."""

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
    """What `stead origin …` prints; its error is raised."""
    command = stead.load(f"origin {args[0]}")
    call = [*args[1:], "--url", url, "--auth", token]
    done = await asyncio.to_thread(CliRunner().invoke, command, call, catch_exceptions=False)
    assert done.exit_code == 0, done.output
    return done.output


async def test_two_people_share_an_origin_until_one_has_it(tmp_path: Path) -> None:
    """The whole life of a membership, as the manual shows it."""
    async with running_depot(tmp_path) as depot:
        alice, bob = await depot.acme(), await depot.token("bob")
        await depot.token("ci")

        async def roles() -> dict[str, tuple[str, str]]:
            rows = json.loads(await run(depot.url, alice, "members", "acme", "--json"))
            return {row["account"]: (row["role"], row["state"]) for row in rows}

        said = await run(depot.url, alice, "invite", "acme", "bob", "--role", "maintainer")
        assert "to accept: stead origin accept acme" in said
        assert (await roles())["bob"] == ("maintainer", "invited")
        assert "maintainer" in await run(depot.url, bob, "invitations")
        assert "joined acme" in await run(depot.url, bob, "accept", "acme")
        await run(depot.url, alice, "invite", "acme", "ci", "--role", "member", "--join")
        assert await roles() == {
            "alice": ("owner", "member"),
            "bob": ("maintainer", "member"),
            "ci": ("member", "member"),
        }
        assert "also promote" in await run(depot.url, bob, "members", "acme")
        await run(depot.url, alice, "role", "acme", "bob", "administrator")
        with pytest.raises(ConflictError, match="3 members") as caught:
            await run(depot.url, alice, "delete", "acme")
        assert "stead origin members acme" in caught.value.next
        with pytest.raises(DeniedError, match="cannot change its own role") as refused:
            await run(depot.url, alice, "role", "acme", "alice", "member")
        assert "token create" not in refused.value.next
        await run(depot.url, alice, "transfer", "acme", "bob")
        await run(depot.url, alice, "leave", "acme")
        await run(depot.url, bob, "remove", "acme", "ci")
        await run(depot.url, bob, "delete", "acme")


async def test_an_invitation_can_be_declined_and_withdrawn(tmp_path: Path) -> None:
    """Afterwards the account can be invited again."""
    async with running_depot(tmp_path) as depot:
        alice, bob = await depot.acme(), await depot.token("bob")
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


async def test_a_refusal_names_the_command_that_helps(tmp_path: Path) -> None:
    """Also for the operator of the depot, who is a member of no origin."""
    async with running_depot(tmp_path) as depot:
        await depot.acme()
        with pytest.raises(DeniedError, match="which belongs to alice") as caught:
            await run(depot.url, await depot.token("ops"), "members", "acme")
        assert "stead origin invite acme ops --role readonly_member --join" in caught.value.next
        assert "stead depot token create --account alice" in caught.value.next


async def test_an_invited_account_is_told_to_accept(tmp_path: Path) -> None:
    """Another invitation would be refused. One to a lower role than the command needs is accepted
    first, and the role changed then.
    """
    async with running_depot(tmp_path) as depot:
        alice, bob, carol = await depot.acme(), await depot.token("bob"), await depot.token("carol")
        await run(depot.url, alice, "invite", "acme", "bob", "--role", "administrator")
        await run(depot.url, alice, "invite", "acme", "carol", "--role", "readonly_member")
        with pytest.raises(
            DeniedError, match="bob has not accepted its invitation to origin acme"
        ) as enough:
            await run(depot.url, bob, "role", "acme", "alice", "member")
        assert enough.value.next == "stead origin accept acme"
        with pytest.raises(DeniedError, match="carol has not accepted") as lower:
            await run(depot.url, carol, "role", "acme", "alice", "member")
        assert lower.value.next.startswith(
            "stead origin accept acme; then ask an administrator of acme to run: "
            "stead origin role acme carol "
        )
