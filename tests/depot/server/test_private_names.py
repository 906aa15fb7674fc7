"""Names of private packages, by every route and page, for everybody who may not see them."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from hart.target import Target
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.private_packages import (
    PRIVATE_VERSION,
    QUERY,
    Company,
    table,
    words,
)
from tests.support.depot.running_depot import parts, running_depot

pytestmark = pytest.mark.asyncio


@pytest.mark.slow
async def test_no_route_names_a_private_package(tmp_path: Path) -> None:
    """Not to visitors, to accounts of other origins, to a former member, or to an account that is
    only invited.
    """
    async with running_depot(tmp_path / "depot") as depot:
        company = Company(depot, tmp_path / "w")
        alice, carl = await company.found()
        invited = await depot.token("ivan")
        for origin, owner in (("acme", alice), ("corp", carl)):
            assert (
                await depot.ask(routes.INVITE, token=owner, origin=origin, user="ivan")
            ).status == 201
        every = ("billing", PRIVATE_VERSION, "payroll")
        hidden = {
            None: every,
            invited: every,
            await company.former(alice): every,
            alice: ("payroll",),
            carl: ("billing", PRIVATE_VERSION),
        }
        told = list[str]()
        for token, secrets in hidden.items():
            for method, path, headers in table(depot.prefix):
                if method != "GET" and token is not None:  # else ivan accepts his invitation
                    continue
                for origin in ("acme", "corp"):
                    answer = await company.ask(method, path, headers, token, origin=origin)
                    told += [
                        f"{method} {path} {origin}: {secret}"
                        for secret in secrets
                        if secret in words(answer)
                    ]
        assert not told, "\n".join(told)


@pytest.mark.slow
async def test_no_refusal_of_a_change_names_a_private_package(tmp_path: Path) -> None:
    """An owner's changes of the own origin, which private packages of others need."""
    async with running_depot(tmp_path / "depot") as depot:
        company = Company(depot, tmp_path / "w")
        alice, _ = await company.found()
        await depot.ask(
            routes.DEMOTE,
            token=alice,
            query={"target": "x86_64-linux"},
            channel="stable",
            **parts(ident("lib")),
        )
        refused = await depot.ask(
            routes.PACKAGE_DELETE,
            token=alice,
            query={"target": "x86_64-linux"},
            **parts(ident("lib")),
        )
        assert (
            refused.status,
            b"acme/billing" in refused.data,
            b"1 private package" in refused.data,
        ) == (422, True, True)
        for method, path, headers in table(depot.prefix):
            if method != "GET":
                answer = await company.ask(method, path, headers, alice)
                assert "payroll" not in words(answer), (method, path)


@pytest.mark.slow
async def test_a_private_package_is_like_one_that_does_not_exist(tmp_path: Path) -> None:
    """Also for requests that name it, and leave the target open."""
    async with running_depot(tmp_path / "depot") as depot:
        company = Company(depot, tmp_path / "w")
        alice, _ = await company.found()
        arm = artifact(tmp_path / "w", ident("budget"), target=Target.AARCH64_LINUX)
        assert (await depot.upload(arm, alice)).status == 201
        assert (
            await depot.ask(
                routes.VISIBILITY, token=alice, visibility="private", **parts(arm.ident)
            )
        ).status == 200
        open_ = {name: text for name, text in QUERY.items() if name != "target"}
        stranger, differing = await depot.token("stranger"), list[str]()
        for token in (None, stranger):
            for method, path, headers in table(depot.prefix):
                if not any(word in path for word in ("{name}", "{query}", "/search")):
                    continue
                for query, name, other in (
                    (QUERY, "billing", "bullion"),
                    (open_, "budget", "bucket"),
                ):
                    there, missing = [
                        await company.ask(
                            method, path, headers, token, query | {"q": each}, name=each, query=each
                        )
                        for each in (name, other)
                    ]
                    if (there.status, words(there).replace(name, other)) != (
                        missing.status,
                        words(missing),
                    ):
                        differing.append(f"{method} {path}")
        assert not differing, "\n".join(differing)
