"""Tests that permissions are checked when a change is committed, not only when it is requested."""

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
from tests.support.depot.running_depot import (
    DepotResponse,
    RunningDepot,
    ident_params,
    running_depot,
)
from tests.support.waiting import until_async

pytestmark = [pytest.mark.asyncio, pytest.mark.usefixtures("storage")]
LINUX = {"target": "x86_64-linux"}
STABLE = {"origin": "acme", "channel": "stable"}


async def remove_member(depot: RunningDepot, account: str) -> None:
    def change(writer: SqliteWriter) -> None:
        membership.remove_member(writer, "acme", membership.get_account(writer.reader, account))

    await depot.store.write(change, by="alice")


async def test_upload_is_rejected_if_the_member_is_removed_during_it(tmp_path: Path) -> None:
    """A large upload can take minutes."""
    async with running_depot(tmp_path / "depot") as depot:
        bob, package = (
            await depot.member(await depot.create_acme_origin(), "bob", "member"),
            artifact(tmp_path),
        )

        async def body() -> AsyncIterator[bytes]:
            yield package.data[:100]
            await until_async(
                "the upload has started", lambda: list((depot.store.directory / "tmp").iterdir())
            )
            await remove_member(depot, "bob")
            yield package.data[100:]

        assert (await depot.upload(package, bob, data=body())).status == 403
        assert (await depot.request(routes.PACKAGE, **ident_params(package.ident))).status == 404


Change = Callable[[RunningDepot, str, Artifact], Awaitable[DepotResponse]]
CHANGES: dict[str, Change] = {
    "promote": lambda depot, token, package: depot.promote(package, "stable", token),
    "delete": lambda depot, token, package: depot.request(
        routes.PACKAGE_DELETE, token=token, query=LINUX, **ident_params(package.ident)
    ),
    "yank": lambda depot, token, package: depot.request(
        routes.RELEASE_NOTICE, token=token, json={"reason": ""}, **ident_params(package.ident)
    ),
    "rules": lambda depot, token, package: depot.request(
        routes.CHANNEL_RULES_CHANGE, token=token, json={"approvals": 2}, **STABLE
    ),
    "token": lambda depot, token, package: depot.request(routes.TOKEN_CREATE, token=token),
}


@pytest.mark.parametrize(
    ("revoked", "change"),
    [
        *(("token", name) for name in CHANGES),
        *(("membership", name) for name in CHANGES if name != "token"),
    ],
)
async def test_change_is_rejected_if_access_is_revoked_just_before_the_write(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: str, revoked: str
) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        owner, package, write = (
            await depot.create_acme_origin(),
            artifact(tmp_path),
            depot.store.write,
        )
        assert (await depot.upload(package, owner)).status == 201
        bob = await depot.member(owner, "bob", "administrator")
        # Record the token's last use now, so that the next write is the change under test.
        assert (await depot.request(routes.PROFILE, token=bob)).status == 200

        async def revoke_then_write(work: Callable[[SqliteWriter], Any], *, by: str) -> Any:
            monkeypatch.undo()
            if revoked == "membership":
                await remove_member(depot, "bob")
            else:
                # Account 2 is bob.
                await write(
                    lambda writer: writer.execute(
                        "UPDATE tokens SET revoked_us = 1 WHERE account_id = 2"
                    ),
                    by="alice",
                )
            return await write(work, by=by)

        monkeypatch.setattr(
            type(depot.store), "write", lambda _store, work, *, by: revoke_then_write(work, by=by)
        )
        assert (await CHANGES[change](depot, bob, package)).status in (401, 403)
        monkeypatch.undo()
        # None of the changes took effect: the rules, the package and bob's tokens are as before.
        assert (await depot.request(routes.CHANNEL_RULES, **STABLE)).json["approvals"] == 1
        response = await depot.request(routes.PACKAGE, **ident_params(package.ident))
        assert response.status == 200
        assert response.json["channels"] == ["unstable"]
        assert "yanked" not in response.json
        assert (
            len(await depot.store.read(lambda reader: reader.list_account_tokens(account_id=2)))
            == 1
        )


async def test_approval_is_discarded_when_the_approver_loses_the_role(tmp_path: Path) -> None:
    """Restoring the role does not restore the approval."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, package = await depot.create_acme_origin(), artifact(tmp_path)
        bob, carl = (
            await depot.member(owner, "bob", "maintainer"),
            await depot.member(owner, "carl", "maintainer"),
        )
        assert (await depot.upload(package, owner)).status == 201
        assert (
            await depot.request(
                routes.CHANNEL_RULES_CHANGE, token=owner, json={"approvals": 2}, **STABLE
            )
        ).status == 200

        async def list_approvers() -> list[str]:
            (release,) = (await depot.request(routes.PIPELINE, origin="acme", name="web")).json[
                "releases"
            ]
            return [
                account for channel in release["channels"] for account in channel["approved_by"]
            ]

        # 409 means that bob's approval is recorded, but a second one is still needed.
        assert (await depot.promote(package, "stable", bob)).status == 409
        assert await list_approvers() == ["bob"]
        downgrade = {"origin": "acme", "user": "bob", "query": {"role": "member"}}
        assert (await depot.request(routes.ROLE_CHANGE, token=owner, **downgrade)).status == 204
        assert await list_approvers() == []
        upgrade = {**downgrade, "query": {"role": "maintainer"}}
        assert (await depot.request(routes.ROLE_CHANGE, token=owner, **upgrade)).status == 204
        # carl's approval counts as the first, so bob has to approve again.
        assert (await depot.promote(package, "stable", carl)).status == 409
        assert (await depot.promote(package, "stable", bob)).status == 200


async def test_stale_approval_of_a_removed_member_is_ignored(tmp_path: Path) -> None:
    """Older versions of Stead kept the approvals when they removed a member."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, package = await depot.create_acme_origin(), artifact(tmp_path)
        assert (await depot.upload(package, owner)).status == 201
        assert (
            await depot.request(
                routes.CHANNEL_RULES_CHANGE, token=owner, json={"approvals": 2}, **STABLE
            )
        ).status == 200
        await depot.member(owner, "bob", "maintainer")
        # Store an approval by bob, and then remove him as an older version would.
        row = ("acme", "stable", str(package.ident), "x86_64-linux", "bob", 1)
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
        assert (await depot.promote(package, "stable", owner)).status == 409


async def test_promotion_and_demotion_clear_approvals(
    tmp_path: Path,
) -> None:
    """This also applies while the channel has no rules."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, package = await depot.create_acme_origin(), artifact(tmp_path)
        bob = await depot.member(owner, "bob", "maintainer")
        assert (await depot.upload(package, owner)).status == 201

        async def require_approvals(count: int) -> None:
            assert (
                await depot.request(
                    routes.CHANNEL_RULES_CHANGE, token=owner, json={"approvals": count}, **STABLE
                )
            ).status == 200

        await require_approvals(2)
        assert (await depot.promote(package, "stable", owner)).status == 409
        await require_approvals(1)
        assert (await depot.promote(package, "stable", owner)).status == 200
        assert (
            await depot.request(
                routes.DEMOTE,
                token=owner,
                query=LINUX,
                channel="stable",
                **ident_params(package.ident),
            )
        ).status == 200
        await require_approvals(2)
        # bob's approval would be the second one if the owner's earlier approval still counted.
        assert (await depot.promote(package, "stable", bob)).status == 409


async def test_invitation_is_valid_only_while_its_sender_can_grant_the_role(tmp_path: Path) -> None:
    """Otherwise a demoted administrator could return through an invited second account."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, spare, guest = (
            await depot.create_acme_origin(),
            await depot.token("spare"),
            await depot.token("guest"),
        )
        ada = await depot.member(owner, "ada", "administrator")
        for user, role in (("spare", "administrator"), ("guest", "readonly_member")):
            assert (
                await depot.request(
                    routes.INVITE, token=ada, origin="acme", user=user, query={"role": role}
                )
            ).status == 201
        invitations = {
            user: (await depot.request(routes.USER_INVITATIONS, token=user)).json[0]["id"]
            for user in (spare, guest)
        }
        downgrade = {"origin": "acme", "user": "ada", "query": {"role": "maintainer"}}
        assert (await depot.request(routes.ROLE_CHANGE, token=owner, **downgrade)).status == 204

        async def accept(token: str) -> int:
            return (
                await depot.request(
                    routes.INVITATION_ACCEPT,
                    token=token,
                    origin="acme",
                    invitation=invitations[token],
                )
            ).status

        assert (await depot.request(routes.USER_INVITATIONS, token=spare)).json == []
        # maintainers still invite read-only members
        assert [await accept(spare), await accept(guest)] == [404, 204]
        assert (
            await depot.request(routes.INVITE, token=owner, origin="acme", user="spare")
        ).status == 201


async def test_administrators_cannot_demote_each_other_concurrently(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        owner = await depot.create_acme_origin()
        ada, bob = (
            await depot.member(owner, "ada", "administrator"),
            await depot.member(owner, "bob", "administrator"),
        )
        requests = [
            depot.request(
                routes.ROLE_CHANGE, token=token, origin="acme", user=user, query={"role": "member"}
            )
            for token, user in ((ada, "bob"), (bob, "ada"))
        ]
        assert sorted([response.status for response in await asyncio.gather(*requests)]) == [
            204,
            403,
        ]


async def test_unknown_origin_returns_404_on_every_route(tmp_path: Path) -> None:
    """Origin names are not secret. A request without a token still gets 401 first."""
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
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
            params = {
                # The misspelling is deliberate.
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
                response = await depot.request(route, token=by, json=body, query=query, **params)
                # Only the 404 response says that the origin does not exist.
                assert (response.status, b"origin acne: does not exist" in response.data) == (
                    status,
                    status == 404,
                ), route
