"""Roles by the groups that an OpenID provider names at each sign-in."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from depot.server import access
from depot.server.accounts_and_login import groups, openid_routes
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.openid.provider import OpenIdProvider
from tests.support.depot.artifacts import artifact
from tests.support.depot.channel_commands import facts, run
from tests.support.depot.running_depot import RunningDepot, parts, running_depot

pytestmark = [pytest.mark.asyncio, pytest.mark.usefixtures("storage")]
PEOPLE = OpenIdProvider(issuer="https://login.example.org", client_id="stead", client_secret="s")


async def sign_in(depot: RunningDepot, account: str, *named: str) -> str:
    """A person signs in at the provider, which names these groups; returns a token."""

    def enter(writer: SqliteWriter) -> str:
        name = openid_routes.resolve_account(
            writer, PEOPLE.issuer, {"sub": account, "preferred_username": account}, None
        )
        groups.sync_memberships(
            writer,
            writer.ensure_account(name),
            groups.extract_groups({"groups": [*named]}, "groups"),
        )
        return name

    return await depot.token(await depot.store.write(enter, by=access.OPENID_ACCOUNT))


async def role(depot: RunningDepot, token: str) -> str | None:
    """What a token's account is in acme, as it sees that itself."""
    account = (await depot.ask(routes.PROFILE, token=token)).json["name"]
    found = await depot.ask(routes.MEMBERS, token=token, origin="acme")
    return (
        {each["account"]: each["role"] for each in found.json["members"]}.get(account)
        if found.status == 200
        else None
    )


@pytest.mark.parametrize(
    ("said", "names"),
    [
        (["/eng/platform", "ops"], {"eng/platform", "ops"}),
        ("ops", {"ops"}),
        (None, set()),
        ([1, None], set()),
        ({}, set()),
    ],
)
async def test_groups_are_read_as_providers_send_them(said: object, names: set[str]) -> None:
    """A list, one name, Keycloak's path, nothing, and what is no text."""
    assert groups.extract_groups({"cognito:groups": said}, "cognito:groups") == names


async def test_a_person_has_the_role_of_a_group_as_long_as_sign_ins_name_it(tmp_path: Path) -> None:
    """Its tokens too, and private packages with them."""
    async with running_depot(tmp_path / "depot", openid=PEOPLE) as depot:
        owner, made = await depot.acme(), artifact(tmp_path)
        assert (await depot.upload(made, owner)).status == 201
        assert (
            await depot.ask(
                routes.VISIBILITY, token=owner, visibility="private", **parts(made.ident)
            )
        ).status == 200
        token = await sign_in(depot, "ana", "platform", "choir")
        await run(
            depot.url, owner, "origin invite", "acme", "--group", "platform", "--role", "member"
        )
        assert await role(depot, token) is None
        await sign_in(depot, "ana", "platform")
        assert await role(depot, token) == "member"
        assert (await depot.ask(routes.DOWNLOAD, token=token, **parts(made.ident))).status == 200
        assert [
            each["name"] for each in (await depot.ask(routes.USER_ORIGINS, token=token)).json
        ] == ["acme"]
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
        assert await role(depot, token) == "maintainer"
        await sign_in(depot, "ana", "choir")
        assert await role(depot, token) is None
        assert (await depot.ask(routes.DOWNLOAD, token=token, **parts(made.ident))).status == 404


async def test_a_group_that_loses_its_role_takes_it_from_its_people_at_once(tmp_path: Path) -> None:
    """With the approvals that they have given."""
    async with running_depot(tmp_path / "depot", openid=PEOPLE) as depot:
        owner, made, stable = (
            await depot.acme(),
            artifact(tmp_path),
            {"origin": "acme", "channel": "stable"},
        )
        assert (await depot.upload(made, owner)).status == 201
        assert (
            await depot.ask(
                routes.CHANNEL_RULES_CHANGE, token=owner, json={"approvals": 2}, **stable
            )
        ).status == 200
        await run(
            depot.url, owner, "origin invite", "acme", "--group", "ops", "--role", "maintainer"
        )
        ana = await sign_in(depot, "ana", "ops")
        assert (await depot.promote(made, "stable", ana)).status == 409
        await run(depot.url, owner, "origin remove", "acme", "--group", "ops")
        assert await role(depot, ana) is None
        assert (await depot.promote(made, "stable", owner)).status == 409


async def test_of_an_own_role_and_that_of_a_group_the_highest_counts(tmp_path: Path) -> None:
    """The own one stays when the person leaves the group. It cannot be lowered below the group's
    unseen.
    """
    async with running_depot(tmp_path, openid=PEOPLE) as depot:
        owner = await depot.acme()
        await run(
            depot.url, owner, "origin invite", "acme", "--group", "ops", "--role", "maintainer"
        )
        ana = await sign_in(depot, "ana", "ops")
        lower = {"token": owner, "origin": "acme", "user": "ana", "query": {"role": "member"}}
        refused = await depot.ask(routes.ROLE_CHANGE, **lower)
        assert (
            refused.status,
            b"has the role maintainer in origin acme through group ops" in refused.data,
        ) == (409, True)
        assert (
            await depot.ask(routes.ROLE_CHANGE, **{**lower, "query": {"role": "administrator"}})
        ).status == 204
        assert await role(depot, ana) == "administrator"
        await sign_in(depot, "ana")
        assert await role(depot, ana) == "administrator"
        assert (await depot.ask(routes.ROLE_CHANGE, **lower)).status == 204


async def test_a_removed_person_stays_out_until_it_is_invited_again(tmp_path: Path) -> None:
    """A sign-in does not undo what the owner has done; a new membership of the group does."""
    async with running_depot(tmp_path, openid=PEOPLE) as depot:
        owner = await depot.acme()
        await run(depot.url, owner, "origin invite", "acme", "--group", "ops", "--role", "member")
        ana = await sign_in(depot, "ana", "ops")
        await run(depot.url, owner, "origin remove", "acme", "ana")
        await sign_in(depot, "ana", "ops")
        assert await role(depot, ana) is None
        await depot.member(owner, "ana")
        assert await role(depot, ana) == "member"
        await run(depot.url, owner, "origin remove", "acme", "ana")
        await sign_in(depot, "ana")
        await sign_in(depot, "ana", "ops")
        assert await role(depot, ana) == "member"


async def test_a_removed_person_stays_out_of_groups_that_get_a_role_before_its_next_sign_in(
    tmp_path: Path,
) -> None:
    """The owner removes what it sees; the provider has known the person as one of the group for
    long.
    """
    async with running_depot(tmp_path, openid=PEOPLE) as depot:
        owner = await depot.acme()
        ana = await sign_in(depot, "ana", "ops")
        await depot.member(owner, "ana")
        await run(depot.url, owner, "origin invite", "acme", "--group", "ops", "--role", "member")
        await run(depot.url, owner, "origin remove", "acme", "ana")
        await sign_in(depot, "ana", "ops")
        assert await role(depot, ana) is None


@pytest.mark.parametrize("own", ["member", "maintainer", "administrator"])
async def test_a_role_is_not_lowered_below_that_of_a_group_whatever_the_own_one_is(
    tmp_path: Path, own: str
) -> None:
    """The command would succeed, and the person could do the same as before."""
    async with running_depot(tmp_path, openid=PEOPLE) as depot:
        owner = await depot.acme()
        await run(
            depot.url, owner, "origin invite", "acme", "--group", "ops", "--role", "maintainer"
        )
        ana = await sign_in(depot, "ana")
        await depot.member(owner, "ana", own)
        lower = {
            "token": owner,
            "origin": "acme",
            "user": "ana",
            "query": {"role": "readonly_member"},
        }
        await sign_in(depot, "ana", "ops")
        refused = await depot.ask(routes.ROLE_CHANGE, **lower)
        assert (
            refused.status,
            b"has the role maintainer in origin acme through group ops" in refused.data,
        ) == (409, True)
        await sign_in(depot, "ana")
        assert await role(depot, ana) == own


async def test_an_origin_can_go_to_a_member_by_a_group(tmp_path: Path) -> None:
    """And still has exactly one owner, whatever the groups say."""
    async with running_depot(tmp_path, openid=PEOPLE) as depot:
        owner = await depot.acme()
        await run(
            depot.url, owner, "origin invite", "acme", "--group", "ops", "--role", "administrator"
        )
        ana = await sign_in(depot, "ana", "ops")
        assert (
            await depot.ask(routes.ORIGIN_TRANSFER, token=owner, origin="acme", user="ana")
        ).status == 204
        await sign_in(depot, "ana")
        assert (await role(depot, ana), await role(depot, owner)) == ("owner", "maintainer")


async def test_who_gives_roles_to_groups(tmp_path: Path) -> None:
    """Administrators, with a provider, and never the owner's role."""
    async with running_depot(tmp_path / "a") as depot:
        owner = await depot.acme()
        place = {"origin": "acme", "group": "eng/platform"}
        refused = await depot.ask(routes.GROUP_ROLE, token=owner, query={"role": "member"}, **place)
        assert (refused.status, b"has no OpenID provider" in refused.data) == (403, True)
    async with running_depot(tmp_path / "a", openid=PEOPLE) as depot:
        bob = await depot.member(owner, "bob", "maintainer")
        for token, wanted, status in (
            (None, "member", 401),
            (bob, "readonly_member", 403),
            (owner, "owner", 403),
            (owner, "member", 204),
        ):
            assert (
                await depot.ask(routes.GROUP_ROLE, token=token, query={"role": wanted}, **place)
            ).status == status
        rows = await facts(depot.url, owner, "origin members", "acme")
        assert [(row["account"], row["role"], row["state"]) for row in rows if row["group"]] == [
            ("group eng/platform", "member", "group")
        ]
        assert [
            (await depot.ask(routes.GROUP_REMOVE, token=owner, **place)).status for _ in range(2)
        ] == [204, 404]
