"""A right counts when a change takes effect, not when it was asked for."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest

from depot import routes
from depot.server.accounts_and_login import membership
from depot.server.database.sqlite_writer import SqliteWriter
from tests.support.depot.artifacts import Artifact, artifact
from tests.support.depot.running_depot import Answer, RunningDepot, parts, running_depot
from tests.support.waiting import until_async

pytestmark = [pytest.mark.asyncio, pytest.mark.usefixtures("storage")]
LINUX = {"target": "x86_64-linux"}
STABLE = {"origin": "acme", "channel": "stable"}


async def remove(depot: RunningDepot, account: str) -> None:
    def change(writer: SqliteWriter) -> None:
        membership.remove_member(writer, "acme", membership.get_account(writer.reader, account))

    await depot.store.write(change, by="alice")


async def test_an_upload_of_a_member_who_is_removed_meanwhile_is_refused(tmp_path: Path) -> None:
    """A large one takes minutes."""
    async with running_depot(tmp_path / "depot") as depot:
        bob, made = await depot.member(await depot.acme(), "bob", "member"), artifact(tmp_path)

        async def body() -> AsyncIterator[bytes]:
            yield made.data[:100]
            await until_async(
                "the upload has started", lambda: list((depot.store.directory / "tmp").iterdir())
            )
            await remove(depot, "bob")
            yield made.data[100:]

        assert (await depot.upload(made, bob, data=body())).status == 403
        assert (await depot.ask(routes.PACKAGE, **parts(made.ident))).status == 404


Change = Callable[[RunningDepot, str, Artifact], Awaitable[Answer]]
CHANGES: dict[str, Change] = {
    "promote": lambda depot, token, made: depot.promote(made, "stable", token),
    "delete": lambda depot, token, made: depot.ask(
        routes.PACKAGE_DELETE, token=token, query=LINUX, **parts(made.ident)
    ),
    "yank": lambda depot, token, made: depot.ask(
        routes.RELEASE_NOTICE, token=token, json={"reason": ""}, **parts(made.ident)
    ),
    "rules": lambda depot, token, made: depot.ask(
        routes.CHANNEL_RULES_CHANGE, token=token, json={"approvals": 2}, **STABLE
    ),
    "token": lambda depot, token, made: depot.ask(routes.TOKEN_CREATE, token=token),
}


@pytest.mark.parametrize(
    ("ended", "change"),
    [
        *(("token", each) for each in CHANGES),
        *(("membership", each) for each in CHANGES if each != "token"),
    ],
)
async def test_a_change_is_refused_when_its_right_ends_at_this_moment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: str, ended: str
) -> None:
    """Between the look at the right and the change."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, made, write = await depot.acme(), artifact(tmp_path), depot.store.write
        assert (await depot.upload(made, owner)).status == 201
        bob = await depot.member(owner, "bob", "administrator")
        assert (await depot.ask(routes.PROFILE, token=bob)).status == 200  # its last use is stored

        async def later(work: Callable[[SqliteWriter], Any], *, by: str) -> Any:
            monkeypatch.undo()
            if ended == "membership":
                await remove(depot, "bob")
            else:
                await write(
                    lambda writer: writer.execute(
                        "UPDATE tokens SET revoked_us = 1 WHERE account_id = 2"
                    ),
                    by="alice",
                )
            return await write(work, by=by)

        monkeypatch.setattr(
            type(depot.store), "write", lambda _store, work, *, by: later(work, by=by)
        )
        assert (await CHANGES[change](depot, bob, made)).status in (401, 403)
        monkeypatch.undo()
        assert (await depot.ask(routes.CHANNEL_RULES, **STABLE)).json["approvals"] == 1
        found = await depot.ask(routes.PACKAGE, **parts(made.ident))
        assert (found.status, found.json["channels"], "yanked" in found.json) == (
            200,
            ["unstable"],
            False,
        )
        assert len(await depot.store.read(lambda reader: reader.list_account_tokens(2))) == 1


async def test_the_approval_of_an_account_counts_as_long_as_it_may_promote(tmp_path: Path) -> None:
    """Neither after its removal, nor when it comes back."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, made = await depot.acme(), artifact(tmp_path)
        bob, carl = (
            await depot.member(owner, "bob", "maintainer"),
            await depot.member(owner, "carl", "maintainer"),
        )
        assert (await depot.upload(made, owner)).status == 201
        assert (
            await depot.ask(
                routes.CHANNEL_RULES_CHANGE, token=owner, json={"approvals": 2}, **STABLE
            )
        ).status == 200

        async def approvals() -> list[str]:
            (found,) = (await depot.ask(routes.PIPELINE, origin="acme", name="web")).json[
                "releases"
            ]
            return [account for place in found["channels"] for account in place["approved_by"]]

        assert (await depot.promote(made, "stable", bob)).status == 409
        assert await approvals() == ["bob"]
        lower = {"origin": "acme", "user": "bob", "query": {"role": "member"}}
        assert (await depot.ask(routes.ROLE_CHANGE, token=owner, **lower)).status == 204
        assert await approvals() == []
        higher = {**lower, "query": {"role": "maintainer"}}
        assert (await depot.ask(routes.ROLE_CHANGE, token=owner, **higher)).status == 204
        assert (await depot.promote(made, "stable", carl)).status == 409
        assert (await depot.promote(made, "stable", bob)).status == 200


async def test_an_approval_that_an_earlier_release_has_kept_does_not_count(tmp_path: Path) -> None:
    """It has removed the member only."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, made = await depot.acme(), artifact(tmp_path)
        assert (await depot.upload(made, owner)).status == 201
        assert (
            await depot.ask(
                routes.CHANNEL_RULES_CHANGE, token=owner, json={"approvals": 2}, **STABLE
            )
        ).status == 200
        await depot.member(owner, "bob", "maintainer")
        row = ("acme", "stable", str(made.ident), "x86_64-linux", "bob", 1)
        await depot.store.write(
            lambda writer: writer.execute(
                "INSERT INTO channel_approvals VALUES (?, ?, ?, ?, ?, ?)", *row
            ),
            by="bob",
        )
        await depot.store.write(
            lambda writer: writer.execute("DELETE FROM members WHERE role = 'maintainer'"),
            by="alice",
        )
        assert (await depot.promote(made, "stable", owner)).status == 409


async def test_approvals_end_when_the_release_comes_into_the_channel_or_leaves_it(
    tmp_path: Path,
) -> None:
    """Also while the channel had no rules."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, made = await depot.acme(), artifact(tmp_path)
        bob = await depot.member(owner, "bob", "maintainer")
        assert (await depot.upload(made, owner)).status == 201

        async def demand(count: int) -> None:
            assert (
                await depot.ask(
                    routes.CHANNEL_RULES_CHANGE, token=owner, json={"approvals": count}, **STABLE
                )
            ).status == 200

        await demand(2)
        assert (await depot.promote(made, "stable", owner)).status == 409
        await demand(1)
        assert (await depot.promote(made, "stable", owner)).status == 200
        assert (
            await depot.ask(
                routes.DEMOTE, token=owner, query=LINUX, channel="stable", **parts(made.ident)
            )
        ).status == 200
        await demand(2)
        assert (await depot.promote(made, "stable", bob)).status == 409


async def test_an_invitation_counts_as_long_as_its_sender_may_give_the_role(tmp_path: Path) -> None:
    """An administrator invites a second account of its own, and is removed."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, spare, guest = (
            await depot.acme(),
            await depot.token("spare"),
            await depot.token("guest"),
        )
        ada = await depot.member(owner, "ada", "administrator")
        for user, role in (("spare", "administrator"), ("guest", "readonly_member")):
            assert (
                await depot.ask(
                    routes.INVITE, token=ada, origin="acme", user=user, query={"role": role}
                )
            ).status == 201
        invitations = {
            user: (await depot.ask(routes.USER_INVITATIONS, token=user)).json[0]["id"]
            for user in (spare, guest)
        }
        lower = {"origin": "acme", "user": "ada", "query": {"role": "maintainer"}}
        assert (await depot.ask(routes.ROLE_CHANGE, token=owner, **lower)).status == 204

        async def accept(token: str) -> int:
            return (
                await depot.ask(
                    routes.INVITATION_ACCEPT,
                    token=token,
                    origin="acme",
                    invitation=invitations[token],
                )
            ).status

        assert (await depot.ask(routes.USER_INVITATIONS, token=spare)).json == []
        # maintainers still invite read-only members
        assert [await accept(spare), await accept(guest)] == [404, 204]
        assert (
            await depot.ask(routes.INVITE, token=owner, origin="acme", user="spare")
        ).status == 201


async def test_of_two_changes_at_once_the_second_needs_its_role_still(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        owner = await depot.acme()
        ada, bob = (
            await depot.member(owner, "ada", "administrator"),
            await depot.member(owner, "bob", "administrator"),
        )
        asked = [
            depot.ask(
                routes.ROLE_CHANGE, token=token, origin="acme", user=user, query={"role": "member"}
            )
            for token, user in ((ada, "bob"), (bob, "ada"))
        ]
        assert sorted([answer.status for answer in await asyncio.gather(*asked)]) == [204, 403]


async def test_a_misspelt_origin_does_not_exist(tmp_path: Path) -> None:
    """Whatever is asked for: the names of origins are no secret. Without a token, that is what is
    missing first.
    """
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.acme()
        body = {"approvals": 2, "default_package_visibility": "private"}
        for route in (
            *(
                routes.MEMBERS,
                routes.INVITE,
                routes.ROLE_CHANGE,
                routes.CHANNEL_RULES_CHANGE,
                routes.ORIGIN_CHANGE,
                routes.PACKAGE_DELETE,
            ),
            *(routes.CHANNEL_CREATE, routes.PROMOTE, routes.PRUNE, routes.SECRET_LIST),
        ):
            place = {
                "origin": "acne",
                "user": "bob",
                "channel": "stable",
                "name": "web",
                "version": "1",
                "release": "20260101000000",
            }
            query = (
                {"role": "member"}
                if route is routes.ROLE_CHANGE
                else {"keep": "1", "age": "1"}
                if route is routes.PRUNE
                else None
            )
            for by, status in ((token, 404), (None, 401)):
                answer = await depot.ask(route, token=by, json=body, query=query, **place)
                assert (answer.status, b"origin acne: does not exist" in answer.data) == (
                    status,
                    status == 404,
                ), route
