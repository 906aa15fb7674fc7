"""Tests for deleting releases and channels, reverse dependencies (rdeps) and the event list."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from depot import routes
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.running_depot import (
    DepotResponse,
    RunningDepot,
    ident_params,
    running_depot,
)

pytestmark = pytest.mark.asyncio

DAYS = {"from_date": "2026-1-1", "to_date": "2999-12-31"}


async def delete(
    depot: RunningDepot,
    token: str,
    release: str = "20260102030405",
    name: str = "web",
    **query: str,
) -> DepotResponse:
    return await depot.request(
        routes.PACKAGE_DELETE,
        token=token,
        query=query,
        **ident_params(ident(name, release=release)),
    )


async def test_deleted_release_can_be_republished_only_with_identical_content(
    tmp_path: Path,
) -> None:
    """Hosts rely on releases being immutable."""
    async with running_depot(tmp_path / "depot") as depot:
        token, package = await depot.create_acme_origin(), artifact(tmp_path / "w")
        assert (await depot.upload(package, token)).status == 201
        assert (await delete(depot, token)).status == 204
        assert (await delete(depot, token)).status == 404
        assert (await depot.request(routes.PACKAGE, **ident_params(package.ident))).status == 404
        assert (await depot.request("/depot/pkgs/search/web")).json["total_count"] == 0
        other = await depot.upload(artifact(tmp_path / "w", content=b"other"), token)
        assert (other.status, b"with different contents and then deleted" in other.data) == (
            409,
            True,
        )
        assert (await depot.upload(package, token)).status == 201


async def test_stable_releases_and_dependencies_cannot_be_deleted(tmp_path: Path) -> None:
    """The messages match Habitat Builder's. `exact` considers only this release's dependents."""
    old, new = (ident("lib", release=f"2026010{day}000000") for day in (1, 2))
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
        web = artifact(tmp_path / "w", deps=(new,), tdeps=(new,))
        for package in (artifact(tmp_path / "w", old), artifact(tmp_path / "w", new), web):
            assert (await depot.upload(package, token)).status == 201
        response = await depot.request(routes.RDEPS, origin="acme", name="lib")
        assert response.json == {"origin": "acme", "name": "lib", "rdeps": ["acme/web"]}
        # acme/web depends only on the new release, but by default that protects the old one too.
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
async def test_concurrent_upload_prevents_deletion_of_its_dependency(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, pruned: bool
) -> None:
    """The upload arrives between the check for dependents and the write."""
    old, new = (ident("lib", release=f"2026010{day}000000") for day in (1, 2))
    async with running_depot(tmp_path / "depot") as depot:
        token, write = await depot.create_acme_origin(), depot.store.write
        for package in (artifact(tmp_path / "w", old), artifact(tmp_path / "w", new)):
            assert (await depot.upload(package, token)).status == 201

        async def upload_then_write(change: Any, *, by: str) -> Any:
            monkeypatch.setattr(depot.store, "write", write)
            assert (await depot.upload(artifact(tmp_path / "w", tdeps=(old,)), token)).status == 201
            return await write(change, by=by)

        monkeypatch.setattr(depot.store, "write", upload_then_write)
        if pruned:
            response = await depot.request(
                routes.PRUNE, token=token, origin="acme", query={"keep": "1", "age": "0"}
            )
            assert response.json["releases"] == []
        else:
            assert (
                await delete(depot, token, old.release or "", "lib", exact="true")
            ).status == 422
        assert (await depot.request(routes.PACKAGE, **ident_params(old))).status == 200


async def test_private_dependent_is_hidden_from_anonymous_users(tmp_path: Path) -> None:
    lib = ident("lib")
    async with running_depot(tmp_path / "depot") as depot:
        token, web = await depot.create_acme_origin(), artifact(tmp_path / "w", tdeps=(lib,))
        for package in (artifact(tmp_path / "w", lib), web):
            assert (await depot.upload(package, token)).status == 201
        assert (
            await depot.request(
                routes.VISIBILITY, token=token, visibility="private", **ident_params(web.ident)
            )
        ).status == 200
        assert (await depot.request(routes.RDEPS, origin="acme", name="lib")).json["rdeps"] == []
        assert (await depot.request(routes.RDEPS, token=token, origin="acme", name="lib")).json[
            "rdeps"
        ] == ["acme/web"]


async def test_events_list_promotions_and_demotions_of_visible_packages(tmp_path: Path) -> None:
    """Events of a deleted package remain visible only to the account that caused them."""
    async with running_depot(tmp_path / "depot") as depot:
        token, stranger = await depot.create_acme_origin(), await depot.token("stranger")
        web, db = artifact(tmp_path / "w"), artifact(tmp_path / "w", ident("db"))
        await depot.request(routes.CHANNEL_CREATE, token=token, origin="acme", channel="rc")
        for package in (web, db):
            assert (await depot.upload(package, token)).status == 201
            assert (await depot.promote(package, "rc", token)).status == 200
        params = {"channel": "rc", **ident_params(web.ident)}
        assert (
            await depot.request(
                routes.DEMOTE, token=token, query={"target": "x86_64-linux"}, **params
            )
        ).status == 200

        async def list_events(by: str | None = None, **query: str) -> list[str]:
            response = await depot.request(routes.EVENTS, token=by, query=DAYS | query)
            assert response.status == 200
            return [
                f"{row['operation']} {row['package_ident']['name']} {row['channel']}"
                for row in response.json["data"]
            ]

        assert await list_events() == ["Demote web rc", "Promote db rc", "Promote web rc"]
        assert await list_events(query="acme/db") == ["Promote db rc"]
        assert await list_events(channel="stable") == await list_events(to_date="2026-01-01") == []
        assert (await delete(depot, token, name="db")).status == 204
        assert await list_events(stranger) == ["Demote web rc", "Promote web rc"]
        # Deleting acme/db also demoted it from `rc`.
        assert await list_events(token) == [
            "Demote db rc",
            "Demote web rc",
            "Promote db rc",
            "Promote web rc",
        ]
        assert (
            await depot.request(
                routes.EVENTS, query={"from_date": "2026-13-1", "to_date": "2026-1-1"}
            )
        ).status == 400


@pytest.mark.parametrize(
    ("channel_name", "rules", "member_status", "maintainer_status"),
    [
        ("unstable", {}, 204, 204),
        ("beta", {}, 403, 204),  # Hosts on this channel would be downgraded.
        ("beta", {"approvals": 2}, 422, 422),
        ("beta", {"tested": True}, 422, 422),
        ("stable", {}, 422, 422),
    ],
)
async def test_deleting_a_release_requires_permission_to_demote_it(
    tmp_path: Path,
    channel_name: str,
    rules: dict[str, Any],
    member_status: int,
    maintainer_status: int,
) -> None:
    """Deletion removes the release from its channels, so protected channels forbid it."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, package, channel = (
            await depot.create_acme_origin(),
            artifact(tmp_path / "w"),
            {"origin": "acme", "channel": channel_name},
        )
        assert (await depot.upload(package, owner)).status == 201
        await depot.request(routes.CHANNEL_CREATE, token=owner, **channel)
        if channel_name != "unstable":
            assert (await depot.promote(package, channel_name, owner)).status == 200
        assert (
            await depot.request(routes.CHANNEL_RULES_CHANGE, token=owner, json=rules, **channel)
        ).status == 200
        for role, status in (("member", member_status), ("maintainer", maintainer_status)):
            token = await depot.member(owner, role, role)
            assert (await delete(depot, token)).status == status, role
            remaining = (await depot.request(routes.CHANNEL_PKGS, **channel)).json["total_count"]
            assert remaining == (0 if status == 204 else 1)
            # Restore the release for the next role.
            await depot.upload(package, owner)


async def test_deleting_a_protected_channel_requires_permission_to_change_its_rules(
    tmp_path: Path,
) -> None:
    """Otherwise a maintainer could recreate the channel without its rules."""
    async with running_depot(tmp_path / "depot") as depot:
        owner, beta = await depot.create_acme_origin(), {"origin": "acme", "channel": "beta"}
        bob = await depot.member(owner, "bob", "maintainer")
        ci_token = await depot.token("alice", "promote:acme/beta")
        assert (await depot.request(routes.CHANNEL_CREATE, token=bob, **beta)).status == 201
        assert (
            await depot.request(
                routes.CHANNEL_RULES_CHANGE, token=owner, json={"approvals": 2}, **beta
            )
        ).status == 200
        assert [
            (await depot.request(routes.CHANNEL_DELETE, token=token, **beta)).status
            for token in (bob, ci_token, owner)
        ] == [403, 403, 200]
        assert (await depot.request(routes.CHANNEL_CREATE, token=bob, **beta)).status == 201
        assert (await depot.request(routes.CHANNEL_RULES, **beta)).json["approvals"] == 1
