"""Tests that token scopes limit reads and writes across all API routes and web pages.

See tests/support/depot/api_table for the scope that each route requires.
"""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from depot import routes
from depot.client import team
from depot.client.api import Depot
from depot.server.access import Verb
from hart.ident import Ident
from tests.support.depot.artifacts import ident
from tests.support.depot.private_packages import (
    PRIVATE_VERSION,
    PrivateOrigins,
    dump_response,
    iter_endpoints,
)
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot
from tests.support.paths import PROJECT

pytestmark = pytest.mark.asyncio


async def test_manual_documents_every_scope() -> None:
    rows = re.findall(
        r"^\| `([a-z]+)[:`]", (PROJECT / "docs/reference/depot-server.md").read_text(), re.MULTILINE
    )
    assert set(Verb) <= set(rows)


@pytest.mark.slow
async def test_token_reads_only_what_its_scopes_allow(tmp_path: Path) -> None:
    """A restricted token must not reveal members, other tokens or other origins' private
    packages.
    """
    async with running_depot(tmp_path / "depot") as depot:
        origins = PrivateOrigins(depot, tmp_path / "w")
        alice, _ = await origins.create()
        await depot.member(alice, "maxine", "maintainer")
        await depot.request(routes.INVITE, token=alice, origin="acme", user="carl")
        other_token_id = (await depot.request(routes.TOKEN_DETAILS, token=alice)).json["tokens"][0][
            "id"
        ]
        # Map each scope to the values that it must hide. All the other values must be visible.
        secrets_by_scope = {
            "promote:tools/stable": ("billing", PRIVATE_VERSION, "maxine", other_token_id),
            "publish:acme": ("maxine", other_token_id),
            "read": (),
            "admin": (),
        }
        for scope, secrets in secrets_by_scope.items():
            token, output = await depot.token("alice", scope), ""
            for method, path, headers in iter_endpoints(depot.prefix):
                if method == "GET":
                    output += dump_response(await origins.request(method, path, headers, token))
            assert {
                value: value in output
                for value in ("billing", PRIVATE_VERSION, "maxine", other_token_id)
            } == {
                value: value not in secrets
                for value in ("billing", PRIVATE_VERSION, "maxine", other_token_id)
            }, scope


@pytest.mark.slow
async def test_read_token_cannot_change_anything(tmp_path: Path) -> None:
    """This holds even though the token's account owns the origin."""
    async with running_depot(tmp_path / "depot") as depot:
        origins = PrivateOrigins(depot, tmp_path / "w")
        await origins.create()
        token = await depot.token("alice", "read")
        before = await depot.store.read(lambda reader: reader.get_audit_head())
        for method, path, headers in iter_endpoints(depot.prefix):
            if method != "GET" and path != "/sign-out":
                await origins.request(
                    method, path, {**headers, "Sec-Fetch-Site": "same-origin"}, token
                )
        changed = await depot.store.read(
            lambda reader: reader.list_audit_entries(after=before[0], count=100)
        )
        assert [(entry.action, entry.subject) for entry, _ in changed] == []


async def submit_form(depot: RunningDepot, path: str, token: str, **values: str) -> int:
    headers = {"Authorization": f"Bearer {token}", "Sec-Fetch-Site": "same-origin"}
    async with depot.session.post(
        depot.url + path, data=values, headers=headers, allow_redirects=False
    ) as response:
        return response.status


@pytest.mark.parametrize("scope", ["read", "publish:acme", "promote:*"])
async def test_restricted_token_cannot_confirm_a_command_line_login(
    tmp_path: Path, scope: str
) -> None:
    """The login would receive all of the account's permissions."""
    async with running_depot(tmp_path) as depot, Depot(depot.url) as client:
        login = await team.start_login(client)
        assert (
            await submit_form(
                depot, "/sign-in/confirm", await depot.token("alice", scope), code=login.code
            )
            == 403
        )
        assert await team.poll_login(client, login) is None
        assert (
            await submit_form(
                depot, "/sign-in/confirm", await depot.token("alice"), code=login.code
            )
            == 200
        )


async def test_publish_token_can_download_private_packages_of_its_origin(tmp_path: Path) -> None:
    """Builds need them as dependencies."""
    async with running_depot(tmp_path / "depot") as depot:
        origins = PrivateOrigins(depot, tmp_path / "w")
        await origins.create()
        # acme/billing and corp/payroll are private. alice is not a member of corp, so no scope lets
        # her download corp/payroll.
        for scope, status in (
            ("publish:acme", 200),
            ("promote:acme/rc", 200),
            ("publish:*", 200),
            ("publish:corp", 404),
        ):
            ci = await depot.token("alice", scope)
            assert (
                await depot.request(routes.DOWNLOAD, token=ci, **ident_params(ident("billing")))
            ).status == status, scope
            assert (
                await depot.request(
                    routes.DOWNLOAD,
                    token=ci,
                    **ident_params(Ident("corp", "payroll", "1.0", "20260102030405")),
                )
            ).status == 404
