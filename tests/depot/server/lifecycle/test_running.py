"""Releases that run: who reports and sees them, and that they stay."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from depot import routes
from depot.server.lifecycle.running import REPORT_LIFETIME_US, find_matching_idents, parse
from hart.ident import Ident
from steadlib.errors import SteadError
from tests.support.depot.artifacts import Artifact, artifact, ident
from tests.support.depot.running_depot import Answer, RunningDepot, parts, running_depot

MEMBER, OTHER = "a" * 32, "b" * 32
LIB = "core/tls/1.1/20260101000000"


def test_a_release_needs_itself_and_its_dependencies() -> None:
    web = "acme/web/2/20260101000000"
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
        [],
        {},
        {"releases": {"acme/web": {"web-1": 0}}},
        {"releases": {LIB: ["web-1"]}},
        {"releases": {LIB: {"web-1": "now"}}},
        {"releases": {LIB: {"a\nb": 0}}},
        {"releases": {}, "ring": 7},
        {"releases": {}, "replaces": ["x"]},
        {"releases": {f"acme/web/{number}/20260101000000": {} for number in range(10_001)}},
    ],
)
def test_an_invalid_report_is_refused(value: Any) -> None:
    with pytest.raises(SteadError):
        parse(MEMBER, value)


async def report(
    depot: RunningDepot,
    token: str | None,
    *made: Artifact,
    member: str = MEMBER,
    host: str = "web-1",
    **more: Any,
) -> Answer:
    body = {"ring": "prod", "releases": {str(each.ident): {host: 5} for each in made}, **more}
    return await depot.ask(routes.RUNNING_REPORT, token=token, json=body, member=member)


async def where(depot: RunningDepot, token: str, wanted: object) -> list[tuple[str, list[str]]]:
    found = await depot.ask(routes.RUNNING, token=token, query={"ident": str(wanted)})
    assert found.status == 200, found.data
    return [(row["package"], list(row["hosts"])) for row in found.json["releases"]]


@pytest.mark.asyncio
@pytest.mark.usefixtures("storage")
async def test_a_running_release_stays_until_its_report_is_old(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.acme()
        old, new = [artifact(tmp_path / "w", ident(version=version)) for version in ("1", "2")]
        for each in (old, new):
            assert (await depot.upload(each, token)).status == 201
        assert (await report(depot, token, old)).json == {"ignored": []}
        assert await where(depot, token, old.ident) == [(str(old.ident), ["web-1"])]
        assert await where(depot, token, old.ident.family) == [(str(old.ident), ["web-1"])]
        assert await where(depot, token, new.ident) == []

        refused = await depot.ask(routes.PACKAGE_DELETE, token=token, **parts(old.ident))
        assert (refused.status, b"runs on web-1" in refused.data) == (422, True)
        prune = {"token": token, "origin": "acme", "query": {"keep": "1", "age": "0"}}
        assert (await depot.ask(routes.PRUNE, **prune)).json["releases"] == []

        await report(depot, token)
        assert await where(depot, token, old.ident) == []
        assert (await depot.ask(routes.PRUNE, **prune)).json["releases"] == [], (
            "its host may be about to start again"
        )

        def age(writer: Any) -> None:
            writer.execute(
                "UPDATE running_releases SET reported_us = reported_us - ?", REPORT_LIFETIME_US + 1
            )

        await report(depot, token, old)
        assert await where(depot, token, old.ident) == [(str(old.ident), ["web-1"])]
        await depot.store.write(age, by="test")
        assert await where(depot, token, old.ident) == []
        assert [
            row["package"] for row in (await depot.ask(routes.PRUNE, **prune)).json["releases"]
        ] == [str(old.ident)]


@pytest.mark.asyncio
async def test_what_a_running_release_needs_is_found_and_stays(tmp_path: Path) -> None:
    """The vulnerable release of a library is found on the hosts of its users, and is not pruned
    while one of them runs.
    """
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.acme()
        libs = [artifact(tmp_path / "w", ident("lib", version)) for version in ("1", "2")]
        old, new = [
            artifact(
                tmp_path / "w",
                ident("web", each.ident.version or ""),
                deps=(each.ident,),
                tdeps=(each.ident,),
            )
            for each in libs
        ]
        for each in (*libs, old, new):
            assert (await depot.upload(each, token)).status == 201
        await report(depot, token, old)
        assert (
            await where(depot, token, libs[0].ident)
            == await where(depot, token, "acme/lib")
            == [(str(old.ident), ["web-1"])]
        )
        assert await where(depot, token, libs[1].ident) == []
        prune = {"token": token, "origin": "acme", "query": {"keep": "1", "age": "0"}}
        assert (await depot.ask(routes.PRUNE, **prune)).json["releases"] == []


@pytest.mark.asyncio
async def test_a_report_replaces_those_of_its_ring_only(tmp_path: Path) -> None:
    """Another host reports when the first one is lost. Another ring can have the same name."""
    async with running_depot(tmp_path / "depot") as depot:
        token, web, lib = (
            await depot.acme(),
            artifact(tmp_path / "w"),
            artifact(tmp_path / "w", ident("lib")),
        )
        await report(depot, token, web, lib)
        await report(depot, token, web, member=OTHER, host="far-1")
        assert len(await where(depot, token, web.ident)) == 2
        await report(depot, token, web, member="c" * 32, host="web-2", replaces=[MEMBER])
        assert sorted(await where(depot, token, web.ident)) == [
            (str(web.ident), ["far-1"]),
            (str(web.ident), ["web-2"]),
        ]
        assert await where(depot, token, lib.ident) == []


@pytest.mark.asyncio
async def test_only_members_of_an_origin_report_and_see_its_hosts(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        token, eve, web = await depot.acme(), await depot.token("eve"), artifact(tmp_path / "w")
        assert (await report(depot, None, web)).status == 401
        assert (await report(depot, eve, web)).json == {"ignored": ["acme"]}
        assert await where(depot, token, web.ident) == []
        await report(depot, token, web)
        asked = {"query": {"ident": str(web.ident)}}
        assert (await depot.ask(routes.RUNNING, **asked)).status == 401
        assert (await depot.ask(routes.RUNNING, token=eve, **asked)).status == 403
        assert (
            await depot.ask(routes.ORIGIN_CREATE, token=eve, json={"name": "other"})
        ).status == 201
        assert await where(depot, eve, web.ident) == []
        assert (await depot.ask(routes.RUNNING, token=eve, query={"ident": "x"})).status == 400
