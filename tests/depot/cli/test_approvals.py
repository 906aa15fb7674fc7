"""CLI tests for protected channels, where several accounts must approve each promotion.

An account approves a release by running `stead pkg promote`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from depot import routes
from steadlib.errors import ConflictError
from tests.support.depot.artifacts import KEY, RELEASE, artifact, ident
from tests.support.depot.channel_commands import run, run_json
from tests.support.depot.running_depot import RunningDepot, ident_params, running_depot

pytestmark = pytest.mark.asyncio
NEW_RELEASE = f"acme/web/2.0/{RELEASE}"
STABLE = {"origin": "acme", "channel": "stable"}


@asynccontextmanager
async def protected_depot(
    folder: Path, rules: dict[str, object] | None = None
) -> AsyncIterator[tuple[RunningDepot, str, str]]:
    """Yield a depot and the tokens of Ann and Ben. acme/web 1.0 is in `stable`, and promoting
    2.0 requires two approvals.
    """
    async with running_depot(folder / "depot") as depot:
        ann = await depot.create_acme_origin("ann")
        ben = await depot.member(ann, "ben", "maintainer")
        for version in ("1.0", "2.0"):
            assert (await depot.upload(artifact(folder, ident(version=version)), ann)).status == 201
        assert (
            await depot.promote(artifact(folder, ident(version="1.0")), "stable", ann)
        ).status == 200
        assert (
            await depot.request(
                routes.CHANNEL_RULES_CHANGE, token=ann, json=rules or {"approvals": 2}, **STABLE
            )
        ).status == 200
        yield depot, ann, ben


async def fetch_stable_version(depot: RunningDepot) -> str:
    return str(
        (await depot.request(routes.CHANNEL_LATEST, name="web", **STABLE)).json["ident"]["version"]
    )


async def test_release_is_promoted_after_two_different_accounts_approve(tmp_path: Path) -> None:
    async with protected_depot(tmp_path) as (depot, ann, ben):
        assert (
            "approval recorded (1 of 2): another account must also promote the release"
            in await run(depot.url, ann, "pkg promote", NEW_RELEASE, "stable")
        )
        assert await fetch_stable_version(depot) == "1.0"
        # A second request from the same account does not count. The error's `next` suggests what to
        # do.
        with pytest.raises(ConflictError, match=r"has 1 of 2 approvals \(ann\)") as caught:
            await run(depot.url, ann, "pkg promote", NEW_RELEASE, "stable")
        assert (
            caught.value.next
            == f"ask another account to run: stead pkg promote {NEW_RELEASE} stable"
        )
        result = await run_json(depot.url, ben, "pkg promote", NEW_RELEASE, "stable")
        assert (result["in_channel"], result["promoted"], await fetch_stable_version(depot)) == (
            True,
            True,
            "2.0",
        )


async def test_json_output_shows_that_a_pending_release_is_not_in_the_channel(
    tmp_path: Path,
) -> None:
    async with protected_depot(tmp_path) as (depot, ann, _):
        result = await run_json(depot.url, ann, "pkg promote", NEW_RELEASE, "stable")
        assert result == {
            "package": NEW_RELEASE,
            "target": "x86_64-linux",
            "targets": ["x86_64-linux"],
            "channel": "stable",
            "promoted": False,
            "in_channel": False,
        }


async def test_promotion_without_required_tests_fails(tmp_path: Path) -> None:
    """Unlike a missing approval, this is an error, because a second account cannot fix it."""
    async with protected_depot(tmp_path, {"approvals": 2, "tested": True}) as (depot, ann, _):
        with pytest.raises(
            ConflictError, match="has no passing tests in its attestations"
        ) as caught:
            await run(depot.url, ann, "pkg promote", NEW_RELEASE, "stable")
        assert "stead pkg attestations add" in caught.value.next


async def test_pending_promotion_is_listed_and_can_be_rejected_by_demoting(tmp_path: Path) -> None:
    async with protected_depot(tmp_path) as (depot, ann, ben):
        assert "no releases of acme are waiting" in await run(
            depot.url, ben, "channel approvals", "acme"
        )
        await run(depot.url, ann, "pkg promote", NEW_RELEASE, "stable")
        (row,) = await run_json(depot.url, ben, "channel approvals", "acme")
        # `approvals` is the required number.
        assert (row["package"], row["channel"], row["approved_by"], row["approvals"]) == (
            NEW_RELEASE,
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
        # Demoting discards Ann's approval, so Ben's is the first again.
        await run(depot.url, ben, "pkg demote", NEW_RELEASE, "stable")
        assert await run_json(depot.url, ben, "channel approvals", "acme") == []
        assert "approval recorded (1 of 2)" in await run(
            depot.url, ben, "pkg promote", NEW_RELEASE, "stable"
        )


async def test_upload_succeeds_while_its_promotion_awaits_approval(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with protected_depot(tmp_path) as (depot, ann, _):
        package = artifact(tmp_path / "w", ident(version="3.0"))
        file, keys = tmp_path / package.ident.archive_name(package.target), tmp_path / "keys"
        await asyncio.to_thread(file.write_bytes, package.data)
        await asyncio.to_thread(keys.mkdir)
        await asyncio.to_thread((keys / f"{KEY.key}.pub").write_text, KEY.public.text())
        monkeypatch.setenv("STEAD_ROOT", str(tmp_path / "root"))
        arguments = (str(file), "--channel", "stable", "--cache-key-path", str(keys))
        output = await run(depot.url, ann, "pkg upload", *arguments)
        assert (
            f"{package.ident}: published at {depot.url}/v1; approval recorded (1 of 2): "
            "another account must also promote the release" in output
        )


async def test_bulk_promotion_is_approved_as_a_whole(tmp_path: Path) -> None:
    async with protected_depot(tmp_path) as (depot, ann, ben):
        arguments = ("channel promote", "acme", "unstable", "stable")
        assert (await run_json(depot.url, ann, *arguments))["in_channel"] is False
        assert (
            (await run_json(depot.url, ben, *arguments))["in_channel"],
            await fetch_stable_version(depot),
        ) == (
            True,
            "2.0",
        )


async def test_restoring_a_demoted_or_yanked_release_requires_approvals(
    tmp_path: Path,
) -> None:
    """`channel revert` and `pkg yank --undo` must not bypass the channel's rules."""
    async with protected_depot(tmp_path) as (depot, ann, ben):
        for token in (ann, ben):
            await run(depot.url, token, "pkg promote", NEW_RELEASE, "stable")
        # Reverting a demotion counts as Ben's approval, and Ann adds the second.
        await run(depot.url, ben, "pkg demote", NEW_RELEASE, "stable")
        assert (
            f"another account must also promote them or run the same revert: {NEW_RELEASE}"
            in await run(depot.url, ben, "channel revert", "acme", "stable")
        )
        assert await fetch_stable_version(depot) == "1.0"
        await run(depot.url, ann, "pkg promote", NEW_RELEASE, "stable")
        assert await fetch_stable_version(depot) == "2.0"

        # Undoing a yank (a withdrawal) also takes both accounts.
        await run(depot.url, ben, "pkg yank", NEW_RELEASE)
        assert "approval recorded (1 of 2)" in await run(
            depot.url, ben, "pkg yank", NEW_RELEASE, "--undo"
        )
        assert "stead pkg yank IDENT --undo" in await run(
            depot.url, ben, "channel approvals", "acme"
        )
        assert await fetch_stable_version(depot) == "1.0"
        assert await run_json(depot.url, ann, "pkg yank", NEW_RELEASE, "--undo") == {
            "package": NEW_RELEASE,
            "yanked": False,
        }
        assert await fetch_stable_version(depot) == "2.0"
        assert await run_json(depot.url, ben, "channel approvals", "acme") == []


async def test_one_account_can_revert_a_promotion(tmp_path: Path) -> None:
    """A second approver may not be available in an emergency."""
    async with protected_depot(tmp_path) as (depot, ann, ben):
        for token in (ann, ben):
            await run(depot.url, token, "pkg promote", NEW_RELEASE, "stable")
        assert (await run_json(depot.url, ben, "channel revert", "acme", "stable"))["removed"] == [
            NEW_RELEASE
        ]
        assert await fetch_stable_version(depot) == "1.0"
        assert (
            await depot.request(routes.PACKAGE, **ident_params(ident(version="2.0")))
        ).status == 200


@pytest.mark.parametrize("how", ["alone", "with all of another channel"])
async def test_new_base_channel_inherits_the_rules_of_stable(tmp_path: Path, how: str) -> None:
    """Until `base` exists, requests for it are served from `stable`.

    One account must not be able to bypass the approvals by creating it.
    """
    base = {"origin": "acme", "channel": "base", "name": "web"}
    async with protected_depot(tmp_path) as (depot, ann, ben):
        assert (await depot.request(routes.CHANNEL_LATEST, **base)).json["ident"][
            "version"
        ] == "1.0"
        if how == "alone":
            assert (
                await depot.request(routes.CHANNEL_CREATE, token=ben, origin="acme", channel="base")
            ).status == 201
            assert "approval recorded (1 of 2)" in await run(
                depot.url, ben, "pkg promote", NEW_RELEASE, "base"
            )
        else:
            assert "approval recorded (1 of 2)" in await run(
                depot.url, ben, "channel promote", "acme", "unstable", "base"
            )
        # `base` now exists, but stays empty until the second approval.
        assert (await depot.request(routes.CHANNEL_LATEST, **base)).status == 404
        await run(depot.url, ann, "pkg promote", NEW_RELEASE, "base")
        assert (await depot.request(routes.CHANNEL_LATEST, **base)).json["ident"][
            "version"
        ] == "2.0"
