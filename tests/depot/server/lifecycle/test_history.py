"""The history of channels and the way back; yanked releases and deprecated packages."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from depot.server.lifecycle.history import ChannelChange, compute_earlier_membership
from tests.support.depot.artifacts import Artifact, artifact, ident
from tests.support.depot.running_depot import RunningDepot, parts, running_depot

LINUX = {"target": "x86_64-linux"}
STABLE = {"origin": "acme", "channel": "stable"}


def test_the_first_of_several_changes_says_how_it_was_before() -> None:
    """Came and left: not there. Left and came: there."""

    def change(ident: str, *, added: bool) -> ChannelChange:
        return ChannelChange(1, 0, "alice", added, ident, "x86_64-linux")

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


async def published(
    depot: RunningDepot, token: str, workspace: Path, *versions: str
) -> list[Artifact]:
    made = [artifact(workspace, ident(version=version)) for version in versions]
    for each in made:
        assert (await depot.upload(each, token)).status == 201
    return made


async def stable(depot: RunningDepot) -> list[str]:
    return [row["version"] for row in (await depot.ask(routes.CHANNEL_PKGS, **STABLE)).json["data"]]


@pytest.mark.asyncio
async def test_a_channel_goes_back_one_step_or_to_a_number(tmp_path: Path) -> None:
    """A step may have many packages. A revert can be reverted, and deleted packages are named."""
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.acme()
        one, two, three = await published(depot, token, tmp_path / "w", "1", "2", "3")

        async def revert(**query: str) -> dict[str, list[str]]:
            answer = await depot.ask(routes.CHANNEL_REVERT, token=token, query=query, **STABLE)
            assert answer.status == 200, answer
            return {
                word: [text.split("/")[2] for text in idents]
                for word, idents in answer.json.items()
                if idents
            }

        assert (await depot.ask(routes.CHANNEL_REVERT, token=token, **STABLE)).status == 404
        await depot.promote(one, "stable", token)
        assert (
            await depot.ask(
                routes.PROMOTE_ALL,
                token=token,
                query={"channel": "stable"},
                origin="acme",
                channel="unstable",
            )
        ).status == 200
        assert await stable(depot) == ["1", "2", "3"]
        steps = (await depot.ask(routes.CHANNEL_HISTORY, **STABLE)).json["data"]
        assert [[len(step["added"]), step["account"]] for step in steps] == [
            [2, "alice"],
            [1, "alice"],
        ]
        assert (await revert(), await stable(depot)) == ({"removed": ["2", "3"]}, ["1"])
        assert (await revert(), await stable(depot)) == ({"added": ["2", "3"]}, ["1", "2", "3"])
        await depot.ask(
            routes.DEMOTE, token=token, query=LINUX, channel="stable", **parts(three.ident)
        )
        assert (
            await depot.ask(routes.PACKAGE_DELETE, token=token, query=LINUX, **parts(three.ident))
        ).status == 204
        assert await revert(to=str(steps[0]["number"])) == {"deleted": ["3"]}
        assert await revert(to="0") == {"removed": ["1", "2"]}
        assert (
            await depot.ask(routes.CHANNEL_REVERT, token=token, query={"to": "x"}, **STABLE)
        ).status == 400
        assert two.ident.version == "2"


@pytest.mark.asyncio
async def test_a_yanked_release_is_not_chosen_and_still_there(tmp_path: Path) -> None:
    """Neither as the newest of all, nor of a channel; by its full name it is."""
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.acme()
        _, new = await published(depot, token, tmp_path / "w", "1", "2")
        place = {"origin": "acme", "name": "web"}

        async def newest() -> list[str]:
            found = [
                await depot.ask(routes.LATEST, **place),
                await depot.ask(routes.CHANNEL_LATEST, channel="unstable", **place),
            ]
            heads = (
                await depot.ask(
                    routes.CHANNEL_HEADS, query=LINUX, origin="acme", channel="unstable"
                )
            ).json["data"]
            return [
                *(answer.json["ident"]["version"] for answer in found),
                *(row["version"] for row in heads),
            ]

        assert await newest() == ["2", "2", "2"]
        yank = {"reason": "loses data"}
        assert (
            await depot.ask(routes.RELEASE_NOTICE, token=token, json=yank, **parts(new.ident))
        ).status == 204
        assert await newest() == ["1", "1", "1"]
        assert (await depot.ask(routes.PACKAGE, **parts(new.ident))).json["yanked"] == "loses data"
        assert [
            row.get("yanked") for row in (await depot.ask(routes.LIST_NAME, **place)).json["data"]
        ] == [True, None]
        assert (
            await depot.ask(routes.RELEASE_NOTICE_REMOVE, token=token, **parts(new.ident))
        ).status == 204
        assert await newest() == ["2", "2", "2"]


@pytest.mark.asyncio
async def test_a_deprecated_package_names_its_successor(tmp_path: Path) -> None:
    """In the record of each release. It works as before."""
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.acme()
        await published(depot, token, tmp_path / "w", "1")
        place = {"origin": "acme", "name": "web"}
        body = {"reason": "renamed", "successor": "acme/site"}
        assert (
            await depot.ask(routes.PACKAGE_NOTICE, token=token, json=body, **place)
        ).status == 204
        assert (await depot.ask(routes.LATEST, **place)).json["deprecated"] == body
        for wrong in (
            {"successor": "acme/web"},
            {"successor": "acme/site/1"},
            {"successor": "x"},
            {"reason": "a\nb"},
        ):
            assert (
                await depot.ask(routes.PACKAGE_NOTICE, token=token, json=wrong, **place)
            ).status == 400, wrong
        assert (
            await depot.ask(
                routes.PACKAGE_NOTICE, token=token, json=body, origin="acme", name="none"
            )
        ).status == 404
        assert (await depot.ask(routes.PACKAGE_NOTICE_REMOVE, token=token, **place)).status == 204
        assert "deprecated" not in (await depot.ask(routes.LATEST, **place)).json
