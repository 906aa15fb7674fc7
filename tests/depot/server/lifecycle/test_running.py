"""Tests for reports of running releases, which protect those releases from deletion.

One member of each ring (a cluster of supervisors) reports which hosts run which releases.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from depot import routes
from depot.server.lifecycle.running import REPORT_LIFETIME_US, find_matching_idents, parse
from hart.ident import Ident
from steadlib.errors import SteadError
from tests.support.depot.artifacts import Artifact, artifact, ident
from tests.support.depot.running_depot import (
    DepotResponse,
    RunningDepot,
    ident_params,
    running_depot,
)

MEMBER, OTHER = "a" * 32, "b" * 32
LIB = "core/tls/1.1/20260101000000"


def test_ident_matches_a_release_or_its_dependencies() -> None:
    web = "acme/web/2/20260101000000"
    # The arguments are the ident to search for, a release and that release's dependencies.
    assert find_matching_idents(Ident.parse("core/tls"), web, [LIB]) == [LIB]
    assert find_matching_idents(Ident.parse("core/tls/1.1"), web, [LIB]) == [LIB]
    assert find_matching_idents(Ident.parse("acme/web/2"), web, [LIB]) == [web]
    assert (
        find_matching_idents(Ident.parse("core/tls/1.2"), web, [LIB])
        == find_matching_idents(Ident.parse("core/tl"), web, [LIB])
        == []
    )


@pytest.mark.parametrize(
    "value",
    [
        # A valid report has the form {"releases": {FULL_IDENT: {HOST: INTEGER}}}.
        [],
        {},
        {"releases": {"acme/web": {"web-1": 0}}},
        {"releases": {LIB: ["web-1"]}},
        {"releases": {LIB: {"web-1": "now"}}},
        {"releases": {LIB: {"a\nb": 0}}},
        {"releases": {}, "ring": 7},
        {"releases": {}, "hosts": {"x": {}}},
        {"releases": {}, "hosts": {MEMBER: {"services": {"web.default": "acme/web"}}}},
        {"releases": {}, "replaces": ["x"]},
        # This report has too many releases.
        {"releases": {f"acme/web/{number}/20260101000000": {} for number in range(10_001)}},
    ],
)
def test_an_invalid_report_is_refused(value: Any) -> None:
    with pytest.raises(SteadError):
        parse(MEMBER, value)


async def send_report(
    depot: RunningDepot,
    token: str | None,
    *packages: Artifact,
    member: str = MEMBER,
    host: str = "web-1",
    **extra: Any,
) -> DepotResponse:
    body = {
        "ring": "prod",
        "releases": {str(package.ident): {host: 5} for package in packages},
        **extra,
    }
    return await depot.request(routes.RUNNING_REPORT, token=token, json=body, member=member)


async def find_running(
    depot: RunningDepot, token: str, query_ident: object
) -> list[tuple[str, list[str]]]:
    """Return each running release that matches or depends on an ident, with its hosts."""
    response = await depot.request(routes.RUNNING, token=token, query={"ident": str(query_ident)})
    assert response.status == 200, response.data
    return [(row["package"], list(row["hosts"])) for row in response.json["releases"]]


@pytest.mark.asyncio
@pytest.mark.usefixtures("storage")
async def test_running_release_is_kept_until_its_report_expires(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
        old, new = [artifact(tmp_path / "w", ident(version=version)) for version in ("1", "2")]
        for package in (old, new):
            assert (await depot.upload(package, token)).status == 201
        assert (await send_report(depot, token, old)).json == {"ignored": []}
        assert await find_running(depot, token, old.ident) == [(str(old.ident), ["web-1"])]
        assert await find_running(depot, token, old.ident.family) == [(str(old.ident), ["web-1"])]
        assert await find_running(depot, token, new.ident) == []

        refused = await depot.request(routes.PACKAGE_DELETE, token=token, **ident_params(old.ident))
        assert (refused.status, b"runs on web-1" in refused.data) == (422, True)
        prune = {"token": token, "origin": "acme", "query": {"keep": "1", "age": "0"}}
        assert (await depot.request(routes.PRUNE, **prune)).json["releases"] == []

        # An empty report says that the release has stopped, but it is still protected.
        await send_report(depot, token)
        assert await find_running(depot, token, old.ident) == []
        assert (await depot.request(routes.PRUNE, **prune)).json["releases"] == [], (
            "its host may be about to start again"
        )

        def expire_reports(writer: Any) -> None:
            writer.execute(
                "UPDATE running_releases SET reported_us = reported_us - ?", REPORT_LIFETIME_US + 1
            )

        # Only the expiry of the report allows pruning.
        await send_report(depot, token, old)
        assert await find_running(depot, token, old.ident) == [(str(old.ident), ["web-1"])]
        await depot.store.write(expire_reports, by="test")
        assert await find_running(depot, token, old.ident) == []
        assert [
            row["package"] for row in (await depot.request(routes.PRUNE, **prune)).json["releases"]
        ] == [str(old.ident)]


@pytest.mark.asyncio
async def test_dependency_of_a_running_release_is_found_and_kept(tmp_path: Path) -> None:
    """This lets an operator find the hosts that use a vulnerable library."""
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
        libs = [artifact(tmp_path / "w", ident("lib", version)) for version in ("1", "2")]
        old, new = [
            artifact(
                tmp_path / "w",
                ident("web", package.ident.version or ""),
                deps=(package.ident,),
                tdeps=(package.ident,),
            )
            for package in libs
        ]
        for package in (*libs, old, new):
            assert (await depot.upload(package, token)).status == 201
        await send_report(depot, token, old)
        assert (
            await find_running(depot, token, libs[0].ident)
            == await find_running(depot, token, "acme/lib")
            == [(str(old.ident), ["web-1"])]
        )
        assert await find_running(depot, token, libs[1].ident) == []
        prune = {"token": token, "origin": "acme", "query": {"keep": "1", "age": "0"}}
        assert (await depot.request(routes.PRUNE, **prune)).json["releases"] == []


@pytest.mark.asyncio
async def test_report_replaces_only_reports_from_the_same_ring(tmp_path: Path) -> None:
    """Another member takes over when the reporter is lost. Two rings can share a name."""
    async with running_depot(tmp_path / "depot") as depot:
        token, web, lib = (
            await depot.create_acme_origin(),
            artifact(tmp_path / "w"),
            artifact(tmp_path / "w", ident("lib")),
        )
        await send_report(depot, token, web, lib)
        # OTHER reports for a second ring that is also named "prod".
        await send_report(depot, token, web, member=OTHER, host="far-1")
        assert len(await find_running(depot, token, web.ident)) == 2
        # A new reporter takes over from MEMBER, and no longer reports acme/lib.
        await send_report(depot, token, web, member="c" * 32, host="web-2", replaces=[MEMBER])
        assert sorted(await find_running(depot, token, web.ident)) == [
            (str(web.ident), ["far-1"]),
            (str(web.ident), ["web-2"]),
        ]
        assert await find_running(depot, token, lib.ident) == []


@pytest.mark.asyncio
async def test_only_members_of_an_origin_report_and_see_its_hosts(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        token, eve, web = (
            await depot.create_acme_origin(),
            await depot.token("eve"),
            artifact(tmp_path / "w"),
        )
        assert (await send_report(depot, None, web)).status == 401
        assert (await send_report(depot, eve, web)).json == {"ignored": ["acme"]}
        assert await find_running(depot, token, web.ident) == []
        await send_report(depot, token, web)
        params = {"query": {"ident": str(web.ident)}}
        assert (await depot.request(routes.RUNNING, **params)).status == 401
        assert (await depot.request(routes.RUNNING, token=eve, **params)).status == 403
        # Once eve has an origin she may query, but she still sees none of acme's hosts.
        assert (
            await depot.request(routes.ORIGIN_CREATE, token=eve, json={"name": "other"})
        ).status == 201
        assert await find_running(depot, eve, web.ident) == []
        await send_report(depot, token, web, hosts={OTHER: {"services": {"a.b": str(web.ident)}}})
        await send_report(depot, eve, hosts={OTHER: {}})
        for account, count in ((eve, 0), (token, 2)):
            assert (
                len((await depot.request(routes.INVENTORY, token=account)).json["services"])
                == count
            )
        assert (await depot.request(routes.RUNNING, token=eve, query={"ident": "x"})).status == 400
