"""Tests for origin roles granted through the groups that an OpenID provider reports at sign-in."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from depot.server import access
from depot.server.accounts_and_login import groups, openid_routes
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.openid.provider import OpenIdProvider
from tests.support.depot.artifacts import artifact
from tests.support.depot.channel_commands import run, run_json
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot

pytestmark = [pytest.mark.asyncio, pytest.mark.usefixtures("storage")]
PROVIDER = OpenIdProvider(issuer="https://login.example.org", client_id="stead", client_secret="s")


async def sign_in(depot: RunningDepot, account: str, *group_names: str) -> str:
    """Simulate an OpenID sign-in with the given groups, and return a token."""

    def sync_account(writer: SqliteWriter) -> str:
        name = openid_routes.resolve_account(
            writer,
            PROVIDER.issuer,
            {"sub": account, "preferred_username": account},
            linking_token=None,
        )
        groups.sync_memberships(
            writer,
            writer.ensure_account(name),
            groups.extract_groups({"groups": [*group_names]}, "groups"),
        )
        return name

    return await depot.token(await depot.store.write(sync_account, by=access.OPENID_ACCOUNT))


async def get_role(depot: RunningDepot, token: str) -> str | None:
    """Return the role of the token's account in the origin acme, or None."""
    account = (await depot.request(routes.PROFILE, token=token)).json["name"]
    response = await depot.request(routes.MEMBERS, token=token, origin="acme")
    return (
        {row["account"]: row["role"] for row in response.json["members"]}.get(account)
        if response.status == 200
        else None
    )


@pytest.mark.parametrize(
    ("claim", "names"),
    [
        (["/eng/platform", "ops"], {"eng/platform", "ops"}),
        ("ops", {"ops"}),
        (None, set()),
        ([1, None], set()),
        ({}, set()),
    ],
)
async def test_groups_are_extracted_from_each_claim_format(claim: object, names: set[str]) -> None:
    """A claim can be a list, a single name or a Keycloak path. Non-string values are ignored."""
    assert groups.extract_groups({"cognito:groups": claim}, "cognito:groups") == names


async def test_group_role_follows_the_groups_of_the_latest_sign_in(tmp_path: Path) -> None:
    """The change also applies to existing tokens and to their access to private packages."""
    async with running_depot(tmp_path / "depot", openid=PROVIDER) as depot:
        owner, package = await depot.create_acme_origin(), artifact(tmp_path)
        assert (await depot.upload(package, owner)).status == 201
        assert (
            await depot.request(
                routes.VISIBILITY, token=owner, visibility="private", **ident_params(package.ident)
            )
        ).status == 200
        token = await sign_in(depot, "ana", "platform", "choir")
        await run(
            depot.url, owner, "origin invite", "acme", "--group", "platform", "--role", "member"
        )
        # The group got its role after ana's sign-in, so the role applies only from her next one.
        assert await get_role(depot, token) is None
        await sign_in(depot, "ana", "platform")
        assert await get_role(depot, token) == "member"
        assert (
            await depot.request(routes.DOWNLOAD, token=token, **ident_params(package.ident))
        ).status == 200
        assert [
            row["name"] for row in (await depot.request(routes.USER_ORIGINS, token=token)).json
        ] == ["acme"]
        # A change to the role of a group that she is known to be in applies immediately.
        await run(
            depot.url,
            owner,
            "origin invite",
            "acme",
            "--group",
            "/platform",
            "--role",
            "maintainer",
        )
        assert await get_role(depot, token) == "maintainer"
        # She signs in again after leaving the group `platform`.
        await sign_in(depot, "ana", "choir")
        assert await get_role(depot, token) is None
        assert (
            await depot.request(routes.DOWNLOAD, token=token, **ident_params(package.ident))
        ).status == 404


async def test_removing_a_group_immediately_revokes_roles_and_approvals(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot", openid=PROVIDER) as depot:
        owner, package, stable = (
            await depot.create_acme_origin(),
            artifact(tmp_path),
            {"origin": "acme", "channel": "stable"},
        )
        assert (await depot.upload(package, owner)).status == 201
        assert (
            await depot.request(
                routes.CHANNEL_RULES_CHANGE, token=owner, json={"approvals": 2}, **stable
            )
        ).status == 200
        await run(
            depot.url, owner, "origin invite", "acme", "--group", "ops", "--role", "maintainer"
        )
        ana = await sign_in(depot, "ana", "ops")
        # 409 means that ana's approval is recorded, but a second one is still needed.
        assert (await depot.promote(package, "stable", ana)).status == 409
        await run(depot.url, owner, "origin remove", "acme", "--group", "ops")
        assert await get_role(depot, ana) is None
        # The owner's approval would be the second one if ana's still counted.
        assert (await depot.promote(package, "stable", owner)).status == 409


async def test_higher_of_direct_role_and_group_role_applies(tmp_path: Path) -> None:
    """The direct role remains when the user leaves the group."""
    async with running_depot(tmp_path, openid=PROVIDER) as depot:
        owner = await depot.create_acme_origin()
        await run(
            depot.url, owner, "origin invite", "acme", "--group", "ops", "--role", "maintainer"
        )
        ana = await sign_in(depot, "ana", "ops")
        downgrade = {"token": owner, "origin": "acme", "user": "ana", "query": {"role": "member"}}
        refused = await depot.request(routes.ROLE_CHANGE, **downgrade)
        assert (
            refused.status,
            b"has the role maintainer in origin acme through group ops" in refused.data,
        ) == (409, True)
        assert (
            await depot.request(
                routes.ROLE_CHANGE, **{**downgrade, "query": {"role": "administrator"}}
            )
        ).status == 204
        assert await get_role(depot, ana) == "administrator"
        # ana leaves the group, so nothing prevents the downgrade any more.
        await sign_in(depot, "ana")
        assert await get_role(depot, ana) == "administrator"
        assert (await depot.request(routes.ROLE_CHANGE, **downgrade)).status == 204


async def test_removed_user_stays_removed_until_invited_or_rejoining_the_group(
    tmp_path: Path,
) -> None:
    """A plain sign-in must not undo the owner's decision."""
    async with running_depot(tmp_path, openid=PROVIDER) as depot:
        owner = await depot.create_acme_origin()
        await run(depot.url, owner, "origin invite", "acme", "--group", "ops", "--role", "member")
        ana = await sign_in(depot, "ana", "ops")
        await run(depot.url, owner, "origin remove", "acme", "ana")
        await sign_in(depot, "ana", "ops")
        assert await get_role(depot, ana) is None
        # An invitation lifts the removal, so the group's role applies again.
        await depot.member(owner, "ana")
        assert await get_role(depot, ana) == "member"
        # So does leaving the group and joining it again.
        await run(depot.url, owner, "origin remove", "acme", "ana")
        await sign_in(depot, "ana")
        await sign_in(depot, "ana", "ops")
        assert await get_role(depot, ana) == "member"


async def test_removal_also_covers_a_group_role_that_is_not_yet_synchronized(
    tmp_path: Path,
) -> None:
    """The user was already in the group, but has not signed in since the group got its role."""
    async with running_depot(tmp_path, openid=PROVIDER) as depot:
        owner = await depot.create_acme_origin()
        ana = await sign_in(depot, "ana", "ops")
        await depot.member(owner, "ana")
        await run(depot.url, owner, "origin invite", "acme", "--group", "ops", "--role", "member")
        await run(depot.url, owner, "origin remove", "acme", "ana")
        await sign_in(depot, "ana", "ops")
        assert await get_role(depot, ana) is None


@pytest.mark.parametrize("direct_role", ["member", "maintainer", "administrator"])
async def test_role_cannot_be_lowered_below_the_group_role(
    tmp_path: Path, direct_role: str
) -> None:
    """Otherwise the command would succeed without reducing the user's permissions."""
    async with running_depot(tmp_path, openid=PROVIDER) as depot:
        owner = await depot.create_acme_origin()
        await run(
            depot.url, owner, "origin invite", "acme", "--group", "ops", "--role", "maintainer"
        )
        ana = await sign_in(depot, "ana")
        await depot.member(owner, "ana", direct_role)
        downgrade = {
            "token": owner,
            "origin": "acme",
            "user": "ana",
            "query": {"role": "readonly_member"},
        }
        await sign_in(depot, "ana", "ops")
        refused = await depot.request(routes.ROLE_CHANGE, **downgrade)
        assert (
            refused.status,
            b"has the role maintainer in origin acme through group ops" in refused.data,
        ) == (409, True)
        await sign_in(depot, "ana")
        assert await get_role(depot, ana) == direct_role


async def test_origin_can_be_transferred_to_a_group_member(tmp_path: Path) -> None:
    """The new owner remains the only owner after leaving the group."""
    async with running_depot(tmp_path, openid=PROVIDER) as depot:
        owner = await depot.create_acme_origin()
        await run(
            depot.url, owner, "origin invite", "acme", "--group", "ops", "--role", "administrator"
        )
        ana = await sign_in(depot, "ana", "ops")
        assert (
            await depot.request(routes.ORIGIN_TRANSFER, token=owner, origin="acme", user="ana")
        ).status == 204
        await sign_in(depot, "ana")
        assert (await get_role(depot, ana), await get_role(depot, owner)) == ("owner", "maintainer")


async def test_granting_a_group_role_requires_an_administrator_and_a_provider(
    tmp_path: Path,
) -> None:
    """A group can never have the owner role."""
    async with running_depot(tmp_path / "a") as depot:
        owner = await depot.create_acme_origin()
        params = {"origin": "acme", "group": "eng/platform"}
        refused = await depot.request(
            routes.GROUP_ROLE, token=owner, query={"role": "member"}, **params
        )
        assert (refused.status, b"has no OpenID provider" in refused.data) == (403, True)
    async with running_depot(tmp_path / "a", openid=PROVIDER) as depot:
        bob = await depot.member(owner, "bob", "maintainer")
        for token, requested_role, status in (
            (None, "member", 401),
            (bob, "readonly_member", 403),
            (owner, "owner", 403),
            (owner, "member", 204),
        ):
            assert (
                await depot.request(
                    routes.GROUP_ROLE, token=token, query={"role": requested_role}, **params
                )
            ).status == status
        rows = await run_json(depot.url, owner, "origin members", "acme")
        assert [(row["account"], row["role"], row["state"]) for row in rows if row["group"]] == [
            ("group eng/platform", "member", "group")
        ]
        assert [
            (await depot.request(routes.GROUP_REMOVE, token=owner, **params)).status
            for _ in range(2)
        ] == [204, 404]
