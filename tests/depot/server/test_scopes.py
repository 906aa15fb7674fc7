"""What a restricted token reads and changes, by every route and page. The scope of each route:
tests/depot/conformance/builder_api.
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
from tests.support.depot.private_packages import PRIVATE_VERSION, Company, table, words
from tests.support.depot.running_depot import RunningDepot, parts, running_depot
from tests.support.paths import PROJECT

pytestmark = pytest.mark.asyncio


async def test_the_manual_names_every_scope() -> None:
    rows = re.findall(
        r"^\| `([a-z]+)[:`]", (PROJECT / "docs/reference/depot-server.md").read_text(), re.MULTILINE
    )
    assert set(Verb) <= set(rows)


@pytest.mark.slow
async def test_a_token_reads_no_more_than_its_scopes(tmp_path: Path) -> None:
    """Neither private packages of other origins than it names, nor members, the audit log and other
    tokens of its account.
    """
    async with running_depot(tmp_path / "depot") as depot:
        company = Company(depot, tmp_path / "w")
        alice, _ = await company.found()
        await depot.member(alice, "maxine", "maintainer")
        await depot.ask(routes.INVITE, token=alice, origin="acme", user="carl")
        spare = (await depot.ask(routes.TOKEN_DETAILS, token=alice)).json["tokens"][0]["id"]
        named = {
            "promote:tools/stable": ("billing", PRIVATE_VERSION, "maxine", spare),
            "publish:acme": ("maxine", spare),
            "read": (),
            "admin": (),
        }
        for scope, secrets in named.items():
            token, seen = await depot.token("alice", scope), ""
            for method, path, headers in table(depot.prefix):
                if method == "GET":
                    seen += words(await company.ask(method, path, headers, token))
            assert {
                each: each in seen for each in ("billing", PRIVATE_VERSION, "maxine", spare)
            } == {
                each: each not in secrets for each in ("billing", PRIVATE_VERSION, "maxine", spare)
            }, scope


@pytest.mark.slow
async def test_a_token_that_reads_changes_nothing(tmp_path: Path) -> None:
    """By no route and no form, though its account owns the origin."""
    async with running_depot(tmp_path / "depot") as depot:
        company = Company(depot, tmp_path / "w")
        await company.found()
        token = await depot.token("alice", "read")
        before = await depot.store.read(lambda reader: reader.get_audit_head())
        for method, path, headers in table(depot.prefix):
            if method != "GET" and path != "/sign-out":
                await company.ask(method, path, {**headers, "Sec-Fetch-Site": "same-origin"}, token)
        changed = await depot.store.read(
            lambda reader: reader.list_audit_entries(after=before[0], count=100)
        )
        assert [(entry.action, entry.subject) for entry, _ in changed] == []


async def form(depot: RunningDepot, path: str, token: str, **values: str) -> int:
    headers = {"Authorization": f"Bearer {token}", "Sec-Fetch-Site": "same-origin"}
    async with depot.session.post(
        depot.url + path, data=values, headers=headers, allow_redirects=False
    ) as response:
        return response.status


@pytest.mark.parametrize("scope", ["read", "publish:acme", "promote:*"])
async def test_a_restricted_token_does_not_sign_a_command_line_in(
    tmp_path: Path, scope: str
) -> None:
    """That would get all rights of the account."""
    async with running_depot(tmp_path) as depot, Depot(depot.url) as client:
        login = await team.start_login(client)
        assert (
            await form(
                depot, "/sign-in/confirm", await depot.token("alice", scope), code=login.code
            )
            == 403
        )
        assert await team.poll_login(client, login) is None
        assert (
            await form(depot, "/sign-in/confirm", await depot.token("alice"), code=login.code)
            == 200
        )


async def test_a_publishing_token_gets_the_private_packages_of_its_origin(tmp_path: Path) -> None:
    """Builds need them."""
    async with running_depot(tmp_path / "depot") as depot:
        company = Company(depot, tmp_path / "w")
        await company.found()
        for scope, status in (
            ("publish:acme", 200),
            ("promote:acme/rc", 200),
            ("publish:*", 200),
            ("publish:corp", 404),
        ):
            ci = await depot.token("alice", scope)
            assert (
                await depot.ask(routes.DOWNLOAD, token=ci, **parts(ident("billing")))
            ).status == status, scope
            assert (
                await depot.ask(
                    routes.DOWNLOAD,
                    token=ci,
                    **parts(Ident("corp", "payroll", "1.0", "20260102030405")),
                )
            ).status == 404
