"""Deleting releases, their dependants, and events."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from depot import routes
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.running_depot import Answer, RunningDepot, parts, running_depot

pytestmark = pytest.mark.asyncio

DAYS = {"from_date": "2026-1-1", "to_date": "2999-12-31"}


async def delete(
    depot: RunningDepot,
    token: str,
    release: str = "20260102030405",
    name: str = "web",
    **query: str,
) -> Answer:
    return await depot.ask(
        routes.PACKAGE_DELETE, token=token, query=query, **parts(ident(name, release=release))
    )


async def test_a_deleted_release_is_gone_and_its_ident_stays_taken(tmp_path: Path) -> None:
    """Only the same file can come back: hosts trust that a release never changes."""
    async with running_depot(tmp_path / "depot") as depot:
        token, made = await depot.acme(), artifact(tmp_path / "w")
        assert (await depot.upload(made, token)).status == 201
        assert (await delete(depot, token)).status == 204
        assert (await delete(depot, token)).status == 404
        assert (await depot.ask(routes.PACKAGE, **parts(made.ident))).status == 404
        assert (await depot.ask("/depot/pkgs/search/web")).json["total_count"] == 0
        other = await depot.upload(artifact(tmp_path / "w", content=b"other"), token)
        assert (other.status, b"with different contents and then deleted" in other.data) == (
            409,
            True,
        )
        assert (await depot.upload(made, token)).status == 201


async def test_stable_and_needed_packages_are_not_deleted(tmp_path: Path) -> None:
    """With Builder's texts; `exact` asks for the dependants of this release only."""
    old, new = (ident("lib", release=f"2026010{day}000000") for day in (1, 2))
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.acme()
        web = artifact(tmp_path / "w", deps=(new,), tdeps=(new,))
        for made in (artifact(tmp_path / "w", old), artifact(tmp_path / "w", new), web):
            assert (await depot.upload(made, token)).status == 201
        answer = await depot.ask(routes.RDEPS, origin="acme", name="lib")
        assert answer.json == {"origin": "acme", "name": "lib", "rdeps": ["acme/web"]}
        refused = await delete(depot, token, old.release or "", "lib")
        assert (
            refused.status,
            refused.data.startswith(f"Deleting package with rdeps not allowed '{old}'".encode()),
        ) == (422, True)
        assert (await delete(depot, token, new.release or "", "lib", exact="true")).status == 422
        assert (await delete(depot, token, old.release or "", "lib", exact="true")).status == 204
        await depot.promote(web, "stable", token)
        refused = await delete(depot, token)
        assert (
            refused.status,
            refused.data.startswith(
                f"Deleting package in stable channel not allowed '{web.ident}'".encode()
            ),
        ) == (
            422,
            True,
        )


@pytest.mark.parametrize("pruned", [False, True])
async def test_a_package_published_meanwhile_keeps_what_it_needs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, pruned: bool
) -> None:
    """After the look for dependants, and before the change."""
    old, new = (ident("lib", release=f"2026010{day}000000") for day in (1, 2))
    async with running_depot(tmp_path / "depot") as depot:
        token, write = await depot.acme(), depot.store.write
        for made in (artifact(tmp_path / "w", old), artifact(tmp_path / "w", new)):
            assert (await depot.upload(made, token)).status == 201

        async def later(change: Any, *, by: str) -> Any:
            monkeypatch.setattr(depot.store, "write", write)
            assert (await depot.upload(artifact(tmp_path / "w", tdeps=(old,)), token)).status == 201
            return await write(change, by=by)

        monkeypatch.setattr(depot.store, "write", later)
        if pruned:
            answer = await depot.ask(
                routes.PRUNE, token=token, origin="acme", query={"keep": "1", "age": "0"}
            )
            assert answer.json["releases"] == []
        else:
            assert (
                await delete(depot, token, old.release or "", "lib", exact="true")
            ).status == 422
        assert (await depot.ask(routes.PACKAGE, **parts(old))).status == 200


async def test_a_private_dependant_counts_but_is_not_named_to_others(tmp_path: Path) -> None:
    lib = ident("lib")
    async with running_depot(tmp_path / "depot") as depot:
        token, web = await depot.acme(), artifact(tmp_path / "w", tdeps=(lib,))
        for made in (artifact(tmp_path / "w", lib), web):
            assert (await depot.upload(made, token)).status == 201
        assert (
            await depot.ask(
                routes.VISIBILITY, token=token, visibility="private", **parts(web.ident)
            )
        ).status == 200
        assert (await depot.ask(routes.RDEPS, origin="acme", name="lib")).json["rdeps"] == []
        assert (await depot.ask(routes.RDEPS, token=token, origin="acme", name="lib")).json[
            "rdeps"
        ] == ["acme/web"]


async def test_events_are_promotions_of_packages_that_one_may_see(tmp_path: Path) -> None:
    """Newest first, by day, channel and words; a deleted package's are left to the account that
    made them.
    """
    async with running_depot(tmp_path / "depot") as depot:
        token, stranger = await depot.acme(), await depot.token("stranger")
        web, db = artifact(tmp_path / "w"), artifact(tmp_path / "w", ident("db"))
        await depot.ask(routes.CHANNEL_CREATE, token=token, origin="acme", channel="rc")
        for made in (web, db):
            assert (await depot.upload(made, token)).status == 201
            assert (await depot.promote(made, "rc", token)).status == 200
        place = {"channel": "rc", **parts(web.ident)}
        assert (
            await depot.ask(routes.DEMOTE, token=token, query={"target": "x86_64-linux"}, **place)
        ).status == 200

        async def events(by: str | None = None, **query: str) -> list[str]:
            answer = await depot.ask(routes.EVENTS, token=by, query=DAYS | query)
            assert answer.status == 200
            return [
                f"{row['operation']} {row['package_ident']['name']} {row['channel']}"
                for row in answer.json["data"]
            ]

        assert await events() == ["Demote web rc", "Promote db rc", "Promote web rc"]
        assert await events(query="acme/db") == ["Promote db rc"]
        assert await events(channel="stable") == await events(to_date="2026-01-01") == []
        assert (await delete(depot, token, name="db")).status == 204
        assert await events(stranger) == ["Demote web rc", "Promote web rc"]
        assert await events(token) == [
            "Demote db rc",
            "Demote web rc",
            "Promote db rc",
            "Promote web rc",
        ]
        assert (
            await depot.ask(routes.EVENTS, query={"from_date": "2026-13-1", "to_date": "2026-1-1"})
        ).status == 400


@pytest.mark.parametrize(
    ("place", "rules", "member", "maintainer"),
    [
        ("unstable", {}, 204, 204),
        ("beta", {}, 403, 204),  # hosts that follow it would go back, as after a demotion
        ("beta", {"approvals": 2}, 422, 422),
        ("beta", {"tested": True}, 422, 422),
        ("stable", {}, 422, 422),
    ],
)
async def test_to_delete_a_release_takes_it_out_of_its_channels(
    tmp_path: Path, place: str, rules: dict[str, Any], member: int, maintainer: int
) -> None:
    """So it needs the right to demote it, and is impossible in a channel with rules."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, made, channel = (
            await depot.acme(),
            artifact(tmp_path / "w"),
            {"origin": "acme", "channel": place},
        )
        assert (await depot.upload(made, owner)).status == 201
        await depot.ask(routes.CHANNEL_CREATE, token=owner, **channel)
        if place != "unstable":
            assert (await depot.promote(made, place, owner)).status == 200
        assert (
            await depot.ask(routes.CHANNEL_RULES_CHANGE, token=owner, json=rules, **channel)
        ).status == 200
        for role, status in (("member", member), ("maintainer", maintainer)):
            token = await depot.member(owner, role, role)
            assert (await delete(depot, token)).status == status, role
            there = (await depot.ask(routes.CHANNEL_PKGS, **channel)).json["total_count"]
            assert there == int(status != 204)
            await depot.upload(made, owner)


async def test_a_channel_with_rules_is_deleted_by_those_who_may_change_them(tmp_path: Path) -> None:
    """Else a maintainer could create it again without them."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, beta = await depot.acme(), {"origin": "acme", "channel": "beta"}
        bob = await depot.member(owner, "bob", "maintainer")
        robot = await depot.token("alice", "promote:acme/beta")
        assert (await depot.ask(routes.CHANNEL_CREATE, token=bob, **beta)).status == 201
        assert (
            await depot.ask(routes.CHANNEL_RULES_CHANGE, token=owner, json={"approvals": 2}, **beta)
        ).status == 200
        assert [
            (await depot.ask(routes.CHANNEL_DELETE, token=each, **beta)).status
            for each in (bob, robot, owner)
        ] == [403, 403, 200]
        assert (await depot.ask(routes.CHANNEL_CREATE, token=bob, **beta)).status == 201
        assert (await depot.ask(routes.CHANNEL_RULES, **beta)).json["approvals"] == 1
