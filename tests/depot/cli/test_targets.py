"""Tests for releases that are built for several targets (platforms such as x86_64-linux).

A command must either act on all targets of a release or report the ones that it skipped.
"""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from depot import routes
from depot.server.request import RequestContext
from hart.target import Target, host_target
from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.mirrors import get_latest_version
from tests.support.depot.revocation import fetch_state
from tests.support.depot.running_depot import ident_params
from tests.support.depot.trust import AcmeOrigin, run_acme_origin
from tests.support.depot.web_forms import submit_form

pytestmark = pytest.mark.asyncio
WEB, NATIVE, FOREIGN = ident(), host_target(), Target.AARCH64_WINDOWS


@asynccontextmanager
async def two_targets(tmp_path: Path) -> AsyncIterator[AcmeOrigin]:
    async with run_acme_origin(tmp_path) as acme:
        for target in (NATIVE, FOREIGN):
            package = artifact(tmp_path / "w", WEB, target=target)
            assert (await acme.depot.upload(package, acme.token)).status == 201
        yield acme


async def find_stable_targets(acme: AcmeOrigin) -> set[str]:
    return {
        target
        for target in (NATIVE, FOREIGN)
        if await get_latest_version(acme.depot, target=str(target))
    }


async def find_signed_targets(acme: AcmeOrigin) -> set[str]:
    """Return the targets in the signed list of the releases in `stable`."""
    return {target for target, idents in (await fetch_state(acme)).releases.items() if idents}


@pytest.mark.parametrize("is_older_depot", [False, True])
async def test_promote_and_demote_change_all_targets(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_older_depot: bool
) -> None:
    if is_older_depot:  # Older depots ignore the parameter `all_targets`.
        monkeypatch.setattr(RequestContext, "query_flag", lambda *_: False)
    async with two_targets(tmp_path) as acme:
        await acme.laptop.run("origin sign", "acme", "stable")
        for command, arguments, expected in (
            ("pkg promote", [], {NATIVE, FOREIGN}),
            ("pkg demote", [], set()),
            ("pkg promote", [FOREIGN], {FOREIGN}),
            ("pkg demote", [], set()),
        ):
            await acme.laptop.run(command, WEB, "stable", *arguments)
            assert await find_stable_targets(acme) == await find_signed_targets(acme) == expected


async def test_skipped_target_is_reported_and_not_signed(tmp_path: Path) -> None:
    async with two_targets(tmp_path) as acme:
        await acme.laptop.run("pkg promote", WEB, "stable", FOREIGN)
        await acme.laptop.run("origin sign", "acme", "stable")
        assert await find_signed_targets(acme) == {FOREIGN}
        rows = json.loads(await acme.laptop.run("pkg channels", WEB, "--json"))
        assert {row["name"]: row["targets"] for row in rows} == {
            "stable": [FOREIGN],
            "unstable": [NATIVE, FOREIGN],
        }
        # Each of these commands acts only on NATIVE, so its output must mention FOREIGN.
        assert FOREIGN in await acme.laptop.run("pkg promote", WEB, "stable", NATIVE)
        copy = (acme.depot.url, tmp_path / "copy.stead", "acme", "--origin", "acme")
        assert FOREIGN in await acme.laptop.run("depot copy", *copy)
        assert FOREIGN in await acme.laptop.run("channel revert", "acme", "stable")
        assert FOREIGN in await acme.laptop.run("pkg delete", WEB)


async def test_a_promotion_is_approved_and_reverted_as_a_whole(tmp_path: Path) -> None:
    async with two_targets(tmp_path) as acme:
        bob = acme.computer("bob")
        bob.env["STEAD_TOKEN"] = await acme.depot.token("bob")
        await acme.laptop.run("origin invite", "acme", "bob", "--role", "maintainer", "--join")
        await acme.laptop.run("channel protect", "acme", "stable")
        # A protected channel requires two accounts to promote the release.
        for computer, expected in ((acme.laptop, set()), (bob, {NATIVE, FOREIGN})):
            await computer.run("pkg promote", WEB, "stable")
            assert await find_stable_targets(acme) == expected
        await acme.laptop.run("channel revert", "acme", "stable")
        assert not await find_stable_targets(acme)


@pytest.mark.slow
@pytest.mark.parametrize(("arguments", "expected"), [([], {NATIVE, FOREIGN}), ([NATIVE], {NATIVE})])
async def test_an_older_depot_gets_an_approval_for_each_target(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, arguments: list[str], expected: set[str]
) -> None:
    """A target that enters the channel is signed, even if another one still needs approval."""
    async with two_targets(tmp_path) as acme:
        bob = acme.computer("bob")
        bob.env["STEAD_TOKEN"] = await acme.depot.token("bob")
        await acme.laptop.run("origin invite", "acme", "bob", "--role", "maintainer", "--join")
        await acme.laptop.run("channel protect", "acme", "stable")
        await acme.laptop.run("origin sign", "acme", "stable")
        # Simulate an older depot, which ignores the parameter `all_targets`.
        monkeypatch.setattr(RequestContext, "query_flag", lambda *_: False)
        await bob.run("pkg promote", WEB, "stable", *arguments)
        pending = await bob.run("channel approvals", "acme")
        await acme.laptop.run("pkg promote", WEB, "stable")
        assert await find_stable_targets(acme) == await find_signed_targets(acme) == expected
        assert all(target in pending for target in expected)


async def test_web_ui_changes_all_targets_and_habitat_api_changes_one(tmp_path: Path) -> None:
    async with two_targets(tmp_path) as acme:
        for action, route, after_route, after_button in (
            ("promote", routes.PROMOTE, {NATIVE}, {NATIVE, FOREIGN}),
            ("demote", routes.DEMOTE, {FOREIGN}, set()),
        ):
            await acme.depot.request(
                route,
                token=acme.token,
                query={"target": str(NATIVE)},
                channel="stable",
                **ident_params(WEB),
            )
            assert await find_stable_targets(acme) == after_route
            await submit_form(acme.depot, acme.token, f"/pkgs/{WEB}/{action}", channel="stable")
            assert await find_stable_targets(acme) == after_button


async def test_promotion_warns_if_another_release_still_sorts_as_newest(tmp_path: Path) -> None:
    """Suffixes are compared as text, so rc.9 sorts after rc.10."""
    async with run_acme_origin(tmp_path) as acme:
        head = (await acme.publish("2.0.0-rc.9")).ident
        later = artifact(tmp_path / "w", ident(version="2.0.0-rc.10"), target=NATIVE)
        file = tmp_path / "later.hart"
        file.write_bytes(later.data)
        assert str(head) in await acme.laptop.run("pkg upload", file, "--channel", "stable")
        assert str(head) in await acme.laptop.run("pkg promote", later.ident, "stable")
        assert "warning" not in await acme.laptop.run("pkg promote", head, "stable")
