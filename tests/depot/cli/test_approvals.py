"""Channels that need several accounts, as each of them meets them on the command line."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from depot import routes
from steadlib.errors import ConflictError
from tests.support.depot.artifacts import KEY, RELEASE, artifact, ident
from tests.support.depot.channel_commands import facts, run
from tests.support.depot.running_depot import RunningDepot, parts, running_depot

pytestmark = pytest.mark.asyncio
NEW = f"acme/web/2.0/{RELEASE}"
STABLE = {"origin": "acme", "channel": "stable"}


@asynccontextmanager
async def protected(
    folder: Path, rules: dict[str, object] | None = None
) -> AsyncIterator[tuple[RunningDepot, str, str]]:
    """stable has acme/web 1.0 and needs two accounts for 2.0; the tokens of ann and ben."""
    async with running_depot(folder / "depot") as depot:
        ann = await depot.acme("ann")
        ben = await depot.member(ann, "ben", "maintainer")
        for version in ("1.0", "2.0"):
            assert (await depot.upload(artifact(folder, ident(version=version)), ann)).status == 201
        assert (
            await depot.promote(artifact(folder, ident(version="1.0")), "stable", ann)
        ).status == 200
        assert (
            await depot.ask(
                routes.CHANNEL_RULES_CHANGE, token=ann, json=rules or {"approvals": 2}, **STABLE
            )
        ).status == 200
        yield depot, ann, ben


async def newest(depot: RunningDepot) -> str:
    return str(
        (await depot.ask(routes.CHANNEL_LATEST, name="web", **STABLE)).json["ident"]["version"]
    )


async def test_an_approval_is_no_error_and_the_last_one_promotes(tmp_path: Path) -> None:
    """The same account cannot approve twice."""
    async with protected(tmp_path) as (depot, ann, ben):
        assert (
            "approval recorded (1 of 2): another account must also promote the release"
            in await run(depot.url, ann, "pkg promote", NEW, "stable")
        )
        assert await newest(depot) == "1.0"
        with pytest.raises(ConflictError, match=r"has 1 of 2 approvals \(ann\)") as again:
            await run(depot.url, ann, "pkg promote", NEW, "stable")
        assert again.value.next == f"ask another account to run: stead pkg promote {NEW} stable"
        done = await facts(depot.url, ben, "pkg promote", NEW, "stable")
        assert (done["in_channel"], done["promoted"], await newest(depot)) == (True, True, "2.0")


async def test_programs_see_that_the_release_is_not_in_the_channel(tmp_path: Path) -> None:
    async with protected(tmp_path) as (depot, ann, _):
        done = await facts(depot.url, ann, "pkg promote", NEW, "stable")
        assert done == {
            "package": NEW,
            "target": "x86_64-linux",
            "targets": ["x86_64-linux"],
            "channel": "stable",
            "promoted": False,
            "in_channel": False,
        }


async def test_missing_tests_stay_an_error(tmp_path: Path) -> None:
    """Another account cannot help."""
    async with protected(tmp_path, {"approvals": 2, "tested": True}) as (depot, ann, _):
        with pytest.raises(
            ConflictError, match="has no passing tests in its attestations"
        ) as caught:
            await run(depot.url, ann, "pkg promote", NEW, "stable")
        assert "stead pkg attestations add" in caught.value.next


async def test_what_waits_is_listed_and_can_be_refused(tmp_path: Path) -> None:
    """By any maintainer, also by the one that has approved it by mistake."""
    async with protected(tmp_path) as (depot, ann, ben):
        assert "no releases of acme are waiting" in await run(
            depot.url, ben, "channel approvals", "acme"
        )
        await run(depot.url, ann, "pkg promote", NEW, "stable")
        (row,) = await facts(depot.url, ben, "channel approvals", "acme")
        assert (row["package"], row["channel"], row["approved_by"], row["approvals"]) == (
            NEW,
            "stable",
            ["ann"],
            2,
        )
        assert "has 1 of 2 approvals (ann)" in await run(
            depot.url, ben, "channel approvals", "acme", "stable"
        )
        assert "no releases of acme are waiting" in await run(
            depot.url, ben, "channel approvals", "acme", "beta"
        )
        await run(depot.url, ben, "pkg demote", NEW, "stable")
        assert await facts(depot.url, ben, "channel approvals", "acme") == []
        assert "approval recorded (1 of 2)" in await run(
            depot.url, ben, "pkg promote", NEW, "stable"
        )


async def test_an_upload_is_done_when_its_channel_waits_for_another_account(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with protected(tmp_path) as (depot, ann, _):
        made = artifact(tmp_path / "w", ident(version="3.0"))
        file, keys = tmp_path / made.ident.archive_name(made.target), tmp_path / "keys"
        await asyncio.to_thread(file.write_bytes, made.data)
        await asyncio.to_thread(keys.mkdir)
        await asyncio.to_thread((keys / f"{KEY.key}.pub").write_text, KEY.public.text())
        monkeypatch.setenv("STEAD_ROOT", str(tmp_path / "root"))
        call = (str(file), "--channel", "stable", "--cache-key-path", str(keys))
        said = await run(depot.url, ann, "pkg upload", *call)
        assert (
            f"{made.ident}: published at {depot.url}/v1; approval recorded (1 of 2): "
            "another account must also promote the release" in said
        )


async def test_all_of_a_channel_is_approved_at_once(tmp_path: Path) -> None:
    async with protected(tmp_path) as (depot, ann, ben):
        call = ("channel promote", "acme", "unstable", "stable")
        assert (await facts(depot.url, ann, *call))["in_channel"] is False
        assert ((await facts(depot.url, ben, *call))["in_channel"], await newest(depot)) == (
            True,
            "2.0",
        )


async def test_a_release_comes_back_into_a_protected_channel_with_two_accounts_only(
    tmp_path: Path,
) -> None:
    """By whichever command: one that was taken out, or yanked, is promoted by a revert and by the
    end of the yanking.
    """
    async with protected(tmp_path) as (depot, ann, ben):
        for token in (ann, ben):
            await run(depot.url, token, "pkg promote", NEW, "stable")
        await run(depot.url, ben, "pkg demote", NEW, "stable")
        assert f"another account must also promote them or run the same revert: {NEW}" in await run(
            depot.url, ben, "channel revert", "acme", "stable"
        )
        assert await newest(depot) == "1.0"
        await run(depot.url, ann, "pkg promote", NEW, "stable")
        assert await newest(depot) == "2.0"

        await run(depot.url, ben, "pkg yank", NEW)
        assert "approval recorded (1 of 2)" in await run(depot.url, ben, "pkg yank", NEW, "--undo")
        assert "stead pkg yank IDENT --undo" in await run(
            depot.url, ben, "channel approvals", "acme"
        )
        assert await newest(depot) == "1.0"
        assert await facts(depot.url, ann, "pkg yank", NEW, "--undo") == {
            "package": NEW,
            "yanked": False,
        }
        assert await newest(depot) == "2.0"
        assert await facts(depot.url, ben, "channel approvals", "acme") == []


async def test_a_promotion_is_taken_back_by_one_account(tmp_path: Path) -> None:
    """At night there may be no other."""
    async with protected(tmp_path) as (depot, ann, ben):
        for token in (ann, ben):
            await run(depot.url, token, "pkg promote", NEW, "stable")
        assert (await facts(depot.url, ben, "channel revert", "acme", "stable"))["removed"] == [NEW]
        assert await newest(depot) == "1.0"
        assert (await depot.ask(routes.PACKAGE, **parts(ident(version="2.0")))).status == 200


@pytest.mark.parametrize("how", ["alone", "with all of another channel"])
async def test_the_channel_base_begins_with_the_rules_of_stable(tmp_path: Path, how: str) -> None:
    """Hosts that ask for it got what is in stable, and must not get less than that by one
    account.
    """
    base = {"origin": "acme", "channel": "base", "name": "web"}
    async with protected(tmp_path) as (depot, ann, ben):
        assert (await depot.ask(routes.CHANNEL_LATEST, **base)).json["ident"]["version"] == "1.0"
        if how == "alone":
            assert (
                await depot.ask(routes.CHANNEL_CREATE, token=ben, origin="acme", channel="base")
            ).status == 201
            assert "approval recorded (1 of 2)" in await run(
                depot.url, ben, "pkg promote", NEW, "base"
            )
        else:
            assert "approval recorded (1 of 2)" in await run(
                depot.url, ben, "channel promote", "acme", "unstable", "base"
            )
        assert (await depot.ask(routes.CHANNEL_LATEST, **base)).status == 404
        await run(depot.url, ann, "pkg promote", NEW, "base")
        assert (await depot.ask(routes.CHANNEL_LATEST, **base)).json["ident"]["version"] == "2.0"
