"""Tests for channel history and reverts, yanked (withdrawn) releases and deprecated packages."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from depot.server.lifecycle.history import ChannelChange, compute_earlier_membership
from tests.support.depot.artifacts import Artifact, artifact, ident
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot

LINUX = {"target": "x86_64-linux"}
STABLE = {"origin": "acme", "channel": "stable"}


def test_earlier_membership_is_derived_from_the_first_change() -> None:
    """A release that was first added was absent before, and one first removed was present."""

    def change(ident: str, *, added: bool) -> ChannelChange:
        return ChannelChange(
            step_number=1, at_us=0, account="alice", added=added, ident=ident, target="x86_64-linux"
        )

    later = [
        change("a", added=True),
        change("b", added=False),
        change("a", added=False),
        change("b", added=True),
        change("c", added=True),
    ]
    assert compute_earlier_membership(later) == {
        ("a", "x86_64-linux"): False,
        ("b", "x86_64-linux"): True,
        ("c", "x86_64-linux"): False,
    }


async def publish_versions(
    depot: RunningDepot, token: str, workspace: Path, *versions: str
) -> list[Artifact]:
    packages = [artifact(workspace, ident(version=version)) for version in versions]
    for package in packages:
        assert (await depot.upload(package, token)).status == 201
    return packages


async def list_stable_versions(depot: RunningDepot) -> list[str]:
    return [
        row["version"] for row in (await depot.request(routes.CHANNEL_PKGS, **STABLE)).json["data"]
    ]


@pytest.mark.asyncio
async def test_channel_reverts_the_last_change_or_to_a_numbered_change(tmp_path: Path) -> None:
    """A revert can itself be reverted. Deleted releases are reported instead of restored."""
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
        one, _, three = await publish_versions(depot, token, tmp_path / "w", "1", "2", "3")

        async def revert(**query: str) -> dict[str, list[str]]:
            """Revert `stable`, and return the affected versions, grouped by outcome."""
            response = await depot.request(
                routes.CHANNEL_REVERT, token=token, query=query, **STABLE
            )
            assert response.status == 200, response
            return {
                word: [text.split("/")[2] for text in idents]
                for word, idents in response.json.items()
                if idents
            }

        # There is nothing to revert yet.
        assert (await depot.request(routes.CHANNEL_REVERT, token=token, **STABLE)).status == 404
        await depot.promote(one, "stable", token)
        assert (
            await depot.request(
                routes.PROMOTE_ALL,
                token=token,
                query={"channel": "stable"},
                origin="acme",
                channel="unstable",
            )
        ).status == 200
        assert await list_stable_versions(depot) == ["1", "2", "3"]
        # The history is newest first: the bulk promotion added two releases.
        steps = (await depot.request(routes.CHANNEL_HISTORY, **STABLE)).json["data"]
        assert [[len(step["added"]), step["account"]] for step in steps] == [
            [2, "alice"],
            [1, "alice"],
        ]
        assert (await revert(), await list_stable_versions(depot)) == (
            {"removed": ["2", "3"]},
            ["1"],
        )
        assert (await revert(), await list_stable_versions(depot)) == (
            {"added": ["2", "3"]},
            ["1", "2", "3"],
        )
        # Delete version 3, and then return to the state after the bulk promotion.
        await depot.request(
            routes.DEMOTE, token=token, query=LINUX, channel="stable", **ident_params(three.ident)
        )
        assert (
            await depot.request(
                routes.PACKAGE_DELETE, token=token, query=LINUX, **ident_params(three.ident)
            )
        ).status == 204
        assert await revert(to=str(steps[0]["number"])) == {"deleted": ["3"]}
        # Change 0 stands for the empty channel before the first change.
        assert await revert(to="0") == {"removed": ["1", "2"]}
        assert (
            await depot.request(routes.CHANNEL_REVERT, token=token, query={"to": "x"}, **STABLE)
        ).status == 400


@pytest.mark.asyncio
async def test_yanked_release_is_never_latest_but_is_available_by_full_ident(
    tmp_path: Path,
) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
        _, new = await publish_versions(depot, token, tmp_path / "w", "1", "2")
        params = {"origin": "acme", "name": "web"}

        async def get_latest_versions() -> list[str]:
            """Return the latest version according to each of three routes."""
            responses = [
                await depot.request(routes.LATEST, **params),
                await depot.request(routes.CHANNEL_LATEST, channel="unstable", **params),
            ]
            heads = (
                await depot.request(
                    routes.CHANNEL_HEADS, query=LINUX, origin="acme", channel="unstable"
                )
            ).json["data"]
            return [
                *(response.json["ident"]["version"] for response in responses),
                *(row["version"] for row in heads),
            ]

        assert await get_latest_versions() == ["2", "2", "2"]
        yank = {"reason": "loses data"}
        assert (
            await depot.request(
                routes.RELEASE_NOTICE, token=token, json=yank, **ident_params(new.ident)
            )
        ).status == 204
        assert await get_latest_versions() == ["1", "1", "1"]
        assert (await depot.request(routes.PACKAGE, **ident_params(new.ident))).json[
            "yanked"
        ] == "loses data"
        # The list is newest first, and only version 2 has the flag.
        assert [
            row.get("yanked")
            for row in (await depot.request(routes.LIST_NAME, **params)).json["data"]
        ] == [True, None]
        assert (
            await depot.request(
                routes.RELEASE_NOTICE_REMOVE, token=token, **ident_params(new.ident)
            )
        ).status == 204
        assert await get_latest_versions() == ["2", "2", "2"]


@pytest.mark.asyncio
async def test_a_deprecated_package_names_its_successor(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
        await publish_versions(depot, token, tmp_path / "w", "1")
        params = {"origin": "acme", "name": "web"}
        body = {"reason": "renamed", "successor": "acme/site"}
        assert (
            await depot.request(routes.PACKAGE_NOTICE, token=token, json=body, **params)
        ).status == 204
        assert (await depot.request(routes.LATEST, **params)).json["deprecated"] == body
        # A successor must be another package's ORIGIN/NAME, and a reason must be one line.
        for invalid in (
            {"successor": "acme/web"},
            {"successor": "acme/site/1"},
            {"successor": "x"},
            {"reason": "a\nb"},
        ):
            assert (
                await depot.request(routes.PACKAGE_NOTICE, token=token, json=invalid, **params)
            ).status == 400, invalid
        assert (
            await depot.request(
                routes.PACKAGE_NOTICE, token=token, json=body, origin="acme", name="none"
            )
        ).status == 404
        assert (
            await depot.request(routes.PACKAGE_NOTICE_REMOVE, token=token, **params)
        ).status == 204
        assert "deprecated" not in (await depot.request(routes.LATEST, **params)).json
