"""Tests for account administration: disabling, listing and linking to OpenID identities."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from depot import routes
from depot.client import team
from depot.client.api import Depot
from depot.server import access
from depot.server.accounts_and_login import admin
from depot.server.accounts_and_login.openid_routes import resolve_account
from depot.server.accounts_and_login.sign_in import create_session
from steadlib.errors import NotFoundError, UsageError
from steadlib.messages import to_plain
from tests.support.depot.artifacts import artifact
from tests.support.depot.running_depot import RunningDepot, running_depot
from tests.support.depot.web_sessions import (
    PASSWORD,
    fetch_page,
    post_form,
    sign_in_with_password,
    start_web_session,
)
from tests.support.errors import raises_error

pytestmark = [pytest.mark.asyncio, pytest.mark.usefixtures("storage")]
ISSUER, CLAIMS = "https://login.example.org", {"sub": "17", "preferred_username": "carla"}


async def run_admin_command(depot: RunningDepot, command: str, **values: Any) -> dict[str, Any]:
    return dict(
        to_plain(
            await admin.execute_request(depot.store, admin.parse_request({"do": command, **values}))
        )
    )


async def disable(
    depot: RunningDepot, account: str = "carla", new_owner: str | None = None
) -> dict[str, Any]:
    return await run_admin_command(depot, "disable account", account=account, heir=new_owner)


async def test_disabling_an_account_blocks_every_sign_in_method(tmp_path: Path) -> None:
    """This covers tokens, sessions, passwords, OpenID, login codes, AWS roles and admin
    commands.
    """
    async with running_depot(tmp_path) as depot, Depot(depot.url) as client:
        account = await depot.store.write(
            lambda writer: resolve_account(writer, ISSUER, CLAIMS, linking_token=None),
            by=access.OPENID_ACCOUNT,
        )
        await run_admin_command(depot, "password", account=account, password=PASSWORD)
        token, cookie, login = (
            await depot.token(account),
            await start_web_session(depot, account),
            await team.start_login(client),
        )
        assert (
            await post_form(depot, "/sign-in/confirm", {"code": login.code}, cookie)
        ).status == 200
        # Disabling revokes two tokens: the API token and the browser session.
        assert (await disable(depot))["tokens"] == 2

        assert (await depot.request(routes.PROFILE, token=token)).status == 401
        assert (
            (await fetch_page(depot, "/account", cookie)).headers["Location"].startswith("/sign-in")
        )
        assert (await sign_in_with_password(depot, account, PASSWORD)).status == 401
        with pytest.raises(NotFoundError):
            await team.poll_login(client, login)
        # Sign-ins through OpenID and AWS roles are denied too.
        with raises_error("denied", thing="account carla", status=403) as caught:
            await create_session(
                depot.store,
                await depot.store.write(
                    lambda writer: resolve_account(writer, ISSUER, CLAIMS, linking_token=None),
                    by=access.OPENID_ACCOUNT,
                ),
                lifetime_s=60,
            )
        # An error's `next` is the suggested next step.
        assert caught.value.next == "on the depot's host: stead depot account enable carla"
        for attempt in (
            depot.token(account),
            run_admin_command(depot, "password", account=account, password=PASSWORD),
        ):
            with raises_error("denied", thing="account carla", status=403):
                await attempt

        # Enabling the account restores neither the old token nor the password.
        await run_admin_command(depot, "enable account", account="carla")
        assert (await depot.request(routes.PROFILE, token=token)).status == 401
        assert (await sign_in_with_password(depot, account, PASSWORD)).status == 401
        assert (await depot.request(routes.PROFILE, token=await depot.token(account))).status == 200


async def test_unrevoked_token_of_a_disabled_account_is_rejected(
    tmp_path: Path,
) -> None:
    """An older server that shares the catalog can still issue one during a rolling upgrade."""
    async with running_depot(tmp_path) as depot:
        token = await depot.token("carla")
        await disable(depot)
        await depot.store.write(
            lambda writer: writer.execute("UPDATE tokens SET revoked_us = NULL"), by="carla"
        )
        assert (await depot.request(routes.PROFILE, token=token)).status == 401


async def test_disabling_an_account_cancels_its_approvals_and_invitations(tmp_path: Path) -> None:
    """Enabling the account again restores its role, but not its approvals or invitations."""
    async with running_depot(tmp_path) as depot:
        owner, package, stable = (
            await depot.create_acme_origin(),
            artifact(tmp_path),
            {"origin": "acme", "channel": "stable"},
        )
        carla, ben = (
            await depot.member(owner, "carla", "administrator"),
            await depot.member(owner, "ben", "maintainer"),
        )
        spare, other = await depot.token("spare"), await depot.token("other")
        assert (await depot.upload(package, owner)).status == 201
        assert (
            await depot.request(
                routes.CHANNEL_RULES_CHANGE, token=owner, json={"approvals": 2}, **stable
            )
        ).status == 200
        # 409 means that carla's approval is recorded, but a second one is still needed.
        assert (await depot.promote(package, "stable", carla)).status == 409
        assert (
            await depot.request(
                routes.INVITE,
                token=carla,
                origin="acme",
                user="spare",
                query={"role": "administrator"},
            )
        ).status == 201
        assert (
            await depot.request(routes.ORIGIN_CREATE, token=other, json={"name": "tools"})
        ).status == 201
        assert (
            await depot.request(routes.INVITE, token=other, origin="tools", user="carla")
        ).status == 201
        await disable(depot)
        for enabled in (False, True):
            # ben's approval would be the second one if carla's still counted.
            assert (await depot.promote(package, "stable", ben)).status == 409
            assert (await depot.request(routes.USER_INVITATIONS, token=spare)).json == []
            assert (await depot.request(routes.INVITATIONS, token=other, origin="tools")).json[
                "invitations"
            ] == []
            members = (await depot.request(routes.MEMBERS, token=owner, origin="acme")).json[
                "members"
            ]
            assert {
                "account": "carla",
                "role": "administrator",
                "disabled": not enabled,
                "group": None,
            } in members
            if not enabled:
                assert (
                    await depot.request(routes.INVITE, token=other, origin="tools", user="carla")
                ).status == 403
                await run_admin_command(depot, "enable account", account="carla")


async def test_disabling_an_owner_reports_or_transfers_its_origins(tmp_path: Path) -> None:
    """The new owner does not have to be a member of the origin."""
    async with running_depot(tmp_path) as depot:
        await depot.create_acme_origin("carla")
        ben = await depot.token("ben")
        assert (await disable(depot))["owns"] == ["acme"]
        with raises_error("denied", thing="account carla", status=403):
            await disable(depot, new_owner="carla")
        with pytest.raises(NotFoundError):
            await disable(depot, new_owner="nobody")
        result = await disable(depot, new_owner="ben")
        # `owns` lists the origins that carla still owns, and `given` those that were transferred.
        assert (result["owns"], result["given"]) == ([], ["acme"])
        assert (await depot.request(routes.ORIGIN_SHOW, origin="acme")).json[
            "owner_account"
        ] == "ben"
        assert (
            await depot.request(routes.USER_REMOVE, token=ben, origin="acme", user="carla")
        ).status == 204


async def test_account_list_shows_state_tokens_and_sign_in_methods(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        await depot.create_acme_origin("ada")
        await run_admin_command(depot, "password", account="ben", password=PASSWORD)
        await disable(depot, "ben")
        ada, ben = (await run_admin_command(depot, "list accounts"))["accounts"]
        assert (ada["account"], ada["state"], ada["tokens"], ada["origins"]) == (
            "ada",
            "enabled",
            1,
            {"acme": "owner"},
        )
        assert (ben["account"], ben["state"], ben["sign_in"], ben["last_used_at"]) == (
            "ben",
            "disabled",
            [],
            None,
        )


async def test_operator_can_link_an_openid_identity_to_an_account(tmp_path: Path) -> None:
    """The link matches the subject or, only once, a verified email address.

    The account can be invited before its first sign-in.
    """

    async def sign_in(depot: RunningDepot, **claims: object) -> str:
        return await depot.store.write(
            lambda writer: resolve_account(writer, ISSUER, claims, linking_token=None),
            by=access.OPENID_ACCOUNT,
        )

    async with running_depot(tmp_path) as depot:
        owner = await depot.create_acme_origin("ana")
        # `person` identifies the user at the provider, by email address or by `sub` claim.
        for account, person in (
            ("ana", "Ana@Example.org"),
            ("eve", "17"),
            ("eve", "dan@example.org"),
        ):
            assert await run_admin_command(
                depot, "connect account", account=account, person=person
            ) == {
                "account": account,
                "person": person,
            }
        assert (
            await depot.request(routes.INVITE, token=owner, origin="acme", user="eve")
        ).status == 201
        assert {
            row["account"]: row["sign_in"]
            for row in (await run_admin_command(depot, "list accounts"))["accounts"]
        }["eve"] == ["openid"]
        # Neither a subject that looks like ana's address nor an unverified address matches.
        for stranger, person in (
            ({"sub": "ana@example.org"}, "ADDRESS"),
            ({"sub": "1", "email": "ana@example.org"}, "1"),
        ):
            with raises_error("conflict", thing="account ana") as refused:
                await sign_in(depot, preferred_username="ana", **stranger)
            assert f"stead depot account connect ana --openid {person}" in refused.value.next
        # A verified address matches. From then on, the subject alone is enough.
        ana = {
            "sub": "2",
            "email": "ana@example.org",
            "email_verified": True,
            "preferred_username": "ana.b",
        }
        assert await sign_in(depot, **ana) == await sign_in(depot, sub="2") == "ana"
        assert await sign_in(depot, **ana | {"sub": "3"}) == "ana.b", (
            "an email address links only one identity"
        )
        assert await sign_in(depot, sub="17", preferred_username="evelyn") == "eve"
        # The operator can move an identity from one account to another.
        await run_admin_command(depot, "connect account", account="ana", person="17")
        assert await sign_in(depot, sub="17") == "ana"
        for invalid in ("", "a\nb", "x" * 400):
            with pytest.raises(UsageError):
                await run_admin_command(depot, "connect account", account="ana", person=invalid)
