"""Tests that no API route or web page reveals private packages to unauthorized users.

The private packages are acme/billing, corp/payroll and one version of acme/web.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from hart.target import Target
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.private_packages import (
    PRIVATE_VERSION,
    QUERY,
    PrivateOrigins,
    dump_response,
    iter_endpoints,
)
from tests.support.depot.running_depot import ident_params, running_depot

pytestmark = pytest.mark.asyncio


@pytest.mark.slow
async def test_no_route_leaks_a_private_package_name(tmp_path: Path) -> None:
    """The callers are anonymous, an invitee, a former member and the owner of another origin."""
    async with running_depot(tmp_path / "depot") as depot:
        origins = PrivateOrigins(depot, tmp_path / "w")
        alice, carl = await origins.create()
        invited = await depot.token("ivan")
        for origin, owner in (("acme", alice), ("corp", carl)):
            assert (
                await depot.request(routes.INVITE, token=owner, origin=origin, user="ivan")
            ).status == 201
        all_secrets = ("billing", PRIVATE_VERSION, "payroll")
        # Map each caller to the names that it must not see. alice owns acme, and carl owns corp.
        secrets_by_token = {
            None: all_secrets,
            invited: all_secrets,
            await origins.add_former_member(alice): all_secrets,
            alice: ("payroll",),
            carl: ("billing", PRIVATE_VERSION),
        }
        leaks = list[str]()
        for token, secrets in secrets_by_token.items():
            for method, path, headers in iter_endpoints(depot.prefix):
                # Otherwise ivan would accept his invitation.
                if method != "GET" and token is not None:
                    continue
                for origin in ("acme", "corp"):
                    response = await origins.request(method, path, headers, token, origin=origin)
                    leaks += [
                        f"{method} {path} {origin}: {secret}"
                        for secret in secrets
                        if secret in dump_response(response)
                    ]
        assert not leaks, "\n".join(leaks)


@pytest.mark.slow
async def test_write_errors_do_not_leak_private_dependents(tmp_path: Path) -> None:
    """alice modifies acme/lib, on which another origin's private package depends."""
    async with running_depot(tmp_path / "depot") as depot:
        origins = PrivateOrigins(depot, tmp_path / "w")
        alice, _ = await origins.create()
        await depot.request(
            routes.DEMOTE,
            token=alice,
            query={"target": "x86_64-linux"},
            channel="stable",
            **ident_params(ident("lib")),
        )
        refused = await depot.request(
            routes.PACKAGE_DELETE,
            token=alice,
            query={"target": "x86_64-linux"},
            **ident_params(ident("lib")),
        )
        # The error names alice's own private dependent, but only counts corp/payroll.
        assert (
            refused.status,
            b"acme/billing" in refused.data,
            b"1 private package" in refused.data,
        ) == (422, True, True)
        for method, path, headers in iter_endpoints(depot.prefix):
            if method != "GET":
                response = await origins.request(method, path, headers, alice)
                assert "payroll" not in dump_response(response), (method, path)


@pytest.mark.slow
async def test_private_package_is_indistinguishable_from_a_missing_one(tmp_path: Path) -> None:
    """This must hold with and without a `target` parameter."""
    async with running_depot(tmp_path / "depot") as depot:
        origins = PrivateOrigins(depot, tmp_path / "w")
        alice, _ = await origins.create()
        arm = artifact(tmp_path / "w", ident("budget"), target=Target.AARCH64_LINUX)
        assert (await depot.upload(arm, alice)).status == 201
        assert (
            await depot.request(
                routes.VISIBILITY, token=alice, visibility="private", **ident_params(arm.ident)
            )
        ).status == 200
        query_without_target = {name: text for name, text in QUERY.items() if name != "target"}
        stranger, differing = await depot.token("stranger"), list[str]()
        for token in (None, stranger):
            for method, path, headers in iter_endpoints(depot.prefix):
                if not any(word in path for word in ("{name}", "{query}", "/search")):
                    continue
                # Pair each private package with a nonexistent name of the same length.
                for query, name, other in (
                    (QUERY, "billing", "bullion"),
                    (query_without_target, "budget", "bucket"),
                ):
                    private, missing = [
                        await origins.request(
                            method,
                            path,
                            headers,
                            token,
                            query | {"q": candidate},
                            name=candidate,
                            query=candidate,
                        )
                        for candidate in (name, other)
                    ]
                    if (private.status, dump_response(private).replace(name, other)) != (
                        missing.status,
                        dump_response(missing),
                    ):
                        differing.append(f"{method} {path}")
        assert not differing, "\n".join(differing)
