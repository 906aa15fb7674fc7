"""Tests for the HTTP routes for origin members and invitations.

The API is compatible with Builder, Chef Habitat's package server.
"""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from depot import routes
from depot.server.store import Store
from tests.support.depot.artifacts import artifact
from tests.support.depot.running_depot import RunningDepot, running_depot

pytestmark = [pytest.mark.asyncio, pytest.mark.usefixtures("storage")]

INVITATION_FIELDS = {
    "id",
    "origin",
    "account_id",
    "account_name",
    "owner_id",
    "role",
    "ignored",
    "created_at",
    "updated_at",
}


async def get_roles(depot: RunningDepot, token: str) -> dict[str, str]:
    body = (await depot.request(routes.MEMBERS, token=token, origin="acme")).json
    return {row["account"]: row["role"] for row in body["members"]}


async def list_audit_actions(store: Store) -> list[str]:
    return [
        entry.action
        for entry, _ in await store.read(
            lambda reader: reader.list_audit_entries(after=0, count=1000)
        )
    ]


async def test_accepting_an_invitation_adds_a_read_only_member(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        owner, bob = await depot.create_acme_origin(), await depot.token("bob")
        assert (
            await depot.request(routes.INVITE, token=owner, origin="acme", user="nobody")
        ).status == 404
        created = await depot.request(routes.INVITE, token=owner, origin="acme", user="bob")
        assert set(created.json) == INVITATION_FIELDS
        assert (created.status, created.json["account_name"], created.json["ignored"]) == (
            201,
            "bob",
            False,
        )
        assert (
            await depot.request(routes.INVITE, token=owner, origin="acme", user="bob")
        ).status == 409
        # alice, the owner, is already a member.
        assert (
            await depot.request(routes.INVITE, token=owner, origin="acme", user="alice")
        ).status == 409
        assert (await depot.request(routes.USER_INVITATIONS, token=bob)).json == [created.json]
        assert (await depot.request(routes.INVITATIONS, token=owner, origin="acme")).json == {
            "origin": "acme",
            "invitations": [created.json],
        }
        assert (
            await depot.request(
                routes.INVITATION_ACCEPT, token=bob, origin="acme", invitation=created.json["id"]
            )
        ).status == 204
        assert (await depot.request(routes.USER_INVITATIONS, token=bob)).json == []
        assert (await depot.request(routes.USERS, token=bob, origin="acme")).json == {
            "origin": "acme",
            "members": ["alice", "bob"],
        }
        assert await get_roles(depot, bob) == {"alice": "owner", "bob": "readonly_member"}
        assert [
            row["name"] for row in (await depot.request(routes.USER_ORIGINS, token=bob)).json
        ] == ["acme"]
        assert (await list_audit_actions(depot.store))[-2:] == ["member.invite", "member.add"]


async def test_only_invitee_and_administrators_can_act_on_an_invitation(
    tmp_path: Path,
) -> None:
    """Builder allows any account to do so, and invitation IDs are guessable."""
    async with running_depot(tmp_path) as depot:
        owner, stranger = await depot.create_acme_origin(), await depot.token("mallory")
        maintainer = await depot.member(owner, "max", "maintainer")
        administrator = await depot.member(owner, "ada", "administrator")
        await depot.token("bob")
        for route in (
            routes.INVITATION_ACCEPT,
            routes.INVITATION_IGNORE,
            routes.INVITATION_RESCIND,
        ):
            created = await depot.request(
                routes.INVITE, token=maintainer, origin="acme", user="bob"
            )
            params = {"origin": "acme", "invitation": created.json["id"]}
            for token, status in (
                (None, 401),
                (stranger, 403),
                (maintainer, 403),
                (administrator, 204),
            ):
                assert (await depot.request(route, token=token, **params)).status == status, (
                    route,
                    status,
                )
            # Undo the action, so that bob can be invited again in the next iteration.
            if route is routes.INVITATION_ACCEPT:
                assert (await depot.request(route, token=owner, **params)).status == 404
                assert (
                    await depot.request(routes.USER_REMOVE, token=owner, origin="acme", user="bob")
                ).status == 204
            elif route is routes.INVITATION_IGNORE:
                assert (
                    await depot.request(routes.INVITATION_RESCIND, token=owner, **params)
                ).status == 204
        response = await depot.request(
            routes.INVITATION_ACCEPT, token=owner, origin="acme", invitation="x1"
        )
        assert (response.status, response.data) == (422, b"Invalid invitation id 'x1'")


async def test_an_ignored_invitation_is_hidden_and_can_still_be_accepted(tmp_path: Path) -> None:
    """As in Builder, the invitation leaves the account's list but stays in the origin's list."""
    async with running_depot(tmp_path) as depot:
        owner, bob = await depot.create_acme_origin(), await depot.token("bob")
        created = await depot.request(routes.INVITE, token=owner, origin="acme", user="bob")
        params = {"origin": "acme", "invitation": created.json["id"]}
        assert (await depot.request(routes.INVITATION_IGNORE, token=bob, **params)).status == 204
        assert (await depot.request(routes.USER_INVITATIONS, token=bob)).json == []
        (invitation,) = (await depot.request(routes.INVITATIONS, token=owner, origin="acme")).json[
            "invitations"
        ]
        assert invitation["ignored"] is True
        assert (await depot.request(routes.INVITATION_ACCEPT, token=bob, **params)).status == 204


async def test_administrators_can_change_any_role_except_the_owners_and_their_own(
    tmp_path: Path,
) -> None:
    """Status codes and messages match Builder's."""
    async with running_depot(tmp_path) as depot:
        owner = await depot.create_acme_origin()
        ada, bob = (
            await depot.member(owner, "ada", "administrator"),
            await depot.member(owner, "bob"),
        )
        await depot.token("carl")

        async def change(token: str | None, user: str, role: str | None) -> int:
            query = None if role is None else {"role": role}
            return (
                await depot.request(
                    routes.ROLE_CHANGE, token=token, origin="acme", user=user, query=query
                )
            ).status

        async def show(token: str, user: str) -> tuple[int, bytes]:
            response = await depot.request(routes.ROLE_SHOW, token=token, origin="acme", user=user)
            return response.status, response.data

        # A read-only member may not look up roles.
        assert (await show(bob, "bob"))[0] == 403
        for token, user, role, status in (
            # The role is invalid or missing.
            (ada, "bob", "boss", 422),
            (ada, "bob", None, 400),
            # The caller is not an administrator.
            (None, "bob", "member", 401),
            (bob, "bob", "member", 403),
            # ada cannot grant ownership, or change her own role or that of alice, the owner.
            (ada, "bob", "owner", 403),
            (ada, "ada", "member", 403),
            (ada, "alice", "member", 403),
            # The user is not a member.
            (ada, "carl", "member", 404),
            (ada, "nobody", "member", 404),
            # A valid change can be repeated.
            (ada, "bob", "member", 204),
            (ada, "bob", "member", 204),
        ):
            assert await change(token, user, role) == status, (user, role)
        assert await show(bob, "bob") == (200, b'{"role":"member"}')
        assert (await show(bob, "carl"))[0] == 404
        bad = await depot.request(
            routes.ROLE_CHANGE, token=ada, origin="acme", user="bob", query={"role": "boss"}
        )
        assert bad.data == b"Invalid member role 'boss'"


async def test_the_owner_cannot_leave_before_a_transfer(tmp_path: Path) -> None:
    """After the transfer, the previous owner is a maintainer and may leave."""
    async with running_depot(tmp_path) as depot:
        owner, bob = await depot.create_acme_origin(), await depot.token("bob")

        async def send_request(
            route: routes.Route, token: str, user: str = ""
        ) -> tuple[int, bytes]:
            response = await depot.request(route, token=token, origin="acme", user=user)
            return response.status, response.data

        assert await send_request(routes.ORIGIN_DEPART, owner) == (
            403,
            b"Departing the owner from the origin is not allowed",
        )
        assert await send_request(routes.ORIGIN_DEPART, bob) == (
            422,
            b"Do not have access to the origin 'acme'",
        )
        assert await send_request(routes.ORIGIN_TRANSFER, owner, "alice") == (
            422,
            b"Cannot transfer origin ownership to self",
        )
        assert (await send_request(routes.ORIGIN_TRANSFER, owner, "nobody"))[0] == 404
        # The new owner must be a member.
        assert (await send_request(routes.ORIGIN_TRANSFER, owner, "bob"))[0] == 403
        await depot.member(owner, "bob")
        assert (await send_request(routes.ORIGIN_TRANSFER, bob, "bob"))[0] == 403
        assert await send_request(routes.ORIGIN_TRANSFER, owner, "bob") == (204, b"")
        assert await get_roles(depot, bob) == {"alice": "maintainer", "bob": "owner"}
        assert (await depot.request(routes.ORIGIN_SHOW, origin="acme")).json[
            "owner_account"
        ] == "bob"
        assert await send_request(routes.ORIGIN_DEPART, owner) == (204, b"")
        assert await get_roles(depot, bob) == {"bob": "owner"}


async def test_only_one_of_two_concurrent_transfers_succeeds(tmp_path: Path) -> None:
    """The second transfer is denied because its sender is no longer the owner."""
    async with running_depot(tmp_path) as depot:
        owner = await depot.create_acme_origin()
        bob, _ = await depot.member(owner, "bob"), await depot.member(owner, "carl")
        requests = [
            depot.request(routes.ORIGIN_TRANSFER, token=owner, origin="acme", user=user)
            for user in ("bob", "carl")
        ]
        assert sorted([response.status for response in await asyncio.gather(*requests)]) == [
            204,
            403,
        ]
        assert sorted((await get_roles(depot, bob)).values()).count("owner") == 1


async def test_only_an_empty_origin_can_be_deleted(tmp_path: Path) -> None:
    """The 409 response says what remains. Deletion removes the keys and frees the name."""
    async with running_depot(tmp_path) as depot:
        owner = await depot.create_acme_origin()
        bob = await depot.member(owner, "bob", "administrator")
        assert (await depot.request(routes.ORIGIN_DELETE, token=bob, origin="acme")).status == 403
        refused = await depot.request(routes.ORIGIN_DELETE, token=owner, origin="acme")
        assert (refused.status, refused.data) == (
            409,
            b"There are 2 members remaining in origin acme. Only one is allowed.",
        )
        assert (await depot.request(routes.ORIGIN_DEPART, token=bob, origin="acme")).status == 204
        assert (
            await depot.request(routes.CHANNEL_CREATE, token=owner, origin="acme", channel="beta")
        ).status == 201
        refused = await depot.request(routes.ORIGIN_DELETE, token=owner, origin="acme")
        # The count includes the built-in channels `stable` and `unstable`.
        assert refused.data.startswith(b"There are 3 channels remaining")
        assert (
            await depot.request(routes.CHANNEL_DELETE, token=owner, origin="acme", channel="beta")
        ).status == 200
        assert (await depot.request(routes.ORIGIN_DELETE, token=owner, origin="acme")).status == 204
        assert (await depot.request(routes.ORIGIN_SHOW, origin="acme")).status == 404
        assert (await depot.request(routes.KEY_LIST, origin="acme")).json == []
        owner = await depot.create_acme_origin("bob")
        assert (await depot.upload(artifact(tmp_path / "made"), owner)).status == 201
        refused = await depot.request(routes.ORIGIN_DELETE, token=owner, origin="acme")
        assert refused.data == b"There are 1 packages remaining in origin acme. Must be zero."


async def test_restricted_token_cannot_change_membership(tmp_path: Path) -> None:
    """A stolen publishing token of the owner must not give the origin away."""
    async with running_depot(tmp_path) as depot:
        owner = await depot.create_acme_origin()
        await depot.member(owner, "bob")
        ci_token = await depot.token("alice", "publish:acme", "promote:acme")
        for route in (
            routes.ORIGIN_TRANSFER,
            routes.USER_REMOVE,
            routes.ORIGIN_DELETE,
            routes.INVITE,
            routes.ORIGIN_DEPART,
        ):
            assert (
                await depot.request(route, token=ci_token, origin="acme", user="bob")
            ).status == 403, route
