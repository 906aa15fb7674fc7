"""Channels that need the approval of several accounts, or passing tests."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from depot.server.lifecycle.approval import ChannelRules, describe_unmet_rules
from hart.evidence.bundle import BLAKE2B
from hart.evidence.envelope import Kind, Subject, sign
from tests.support.depot.artifacts import KEY, Artifact, artifact, ident
from tests.support.depot.running_depot import parts, running_depot

STABLE = {"origin": "acme", "channel": "stable"}


def test_what_is_missing_is_named() -> None:
    """Without rules nothing is."""
    assert describe_unmet_rules(ChannelRules(), {"ann"}, tested=False) == ""
    assert describe_unmet_rules(ChannelRules(2), {"ann", "bob"}, tested=False) == ""
    assert describe_unmet_rules(ChannelRules(2), {"ann"}, tested=False).startswith(
        "has 1 of 2 approvals (ann)"
    )
    assert (
        describe_unmet_rules(ChannelRules(1, requires_tests=True), {"ann"}, tested=False)
        == "has no passing tests in its attestations"
    )
    assert describe_unmet_rules(ChannelRules(1, requires_tests=True), {"ann"}, tested=True) == ""


@pytest.mark.asyncio
async def test_two_accounts_must_promote_to_a_protected_channel(tmp_path: Path) -> None:
    """One at a time or everything at once. The same account does not count twice; after a demotion
    it takes two again.
    """
    async with running_depot(tmp_path / "depot") as depot:
        owner = await depot.acme()
        bob = await depot.member(owner, "bob", "maintainer")
        web, lib = artifact(tmp_path / "w"), artifact(tmp_path / "w", ident("lib"))
        for made in (web, lib):
            assert (await depot.upload(made, owner)).status == 201
        assert (
            await depot.ask(
                routes.CHANNEL_RULES_CHANGE, token=owner, json={"approvals": 2}, **STABLE
            )
        ).status == 200
        for _ in range(2):
            refused = await depot.promote(web, "stable", owner)
            assert (refused.status, b"has 1 of 2 approvals (alice)" in refused.data) == (409, True)
        assert (await depot.promote(web, "stable", bob)).status == 200
        assert (await depot.promote(web, "stable", bob)).status == 200
        everything = {"query": {"channel": "stable"}, "origin": "acme", "channel": "unstable"}
        assert (await depot.ask(routes.PROMOTE_ALL, token=bob, **everything)).status == 409
        assert (await depot.ask(routes.CHANNEL_PKGS, **STABLE)).json["total_count"] == 1
        assert (await depot.ask(routes.PROMOTE_ALL, token=owner, **everything)).status == 200
        place = {"query": {"target": "x86_64-linux"}, "channel": "stable", **parts(web.ident)}
        assert (await depot.ask(routes.DEMOTE, token=bob, **place)).status == 200
        assert (await depot.promote(web, "stable", bob)).status == 409


@pytest.mark.asyncio
async def test_passing_tests_are_signed_results_without_a_failure(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        owner = await depot.acme()
        good, bad = artifact(tmp_path / "w"), artifact(tmp_path / "w", ident("lib"))

        async def tested(made: Artifact, result: str) -> None:
            about = (Subject(name="x.hart", digests={BLAKE2B: made.checksum}),)
            data = sign(Kind.TESTS, about, {"result": result}, KEY)
            assert (
                await depot.ask(routes.EVIDENCE_UPLOAD, token=owner, data=data, **parts(made.ident))
            ).status == 201

        assert (
            await depot.ask(
                routes.CHANNEL_RULES_CHANGE, token=owner, json={"tested": True}, **STABLE
            )
        ).status == 200
        for made in (good, bad):
            assert (await depot.upload(made, owner)).status == 201
            assert (await depot.promote(made, "stable", owner)).status == 409
            await tested(made, "PASSED")
        await tested(bad, "FAILED")
        assert [(await depot.promote(made, "stable", owner)).status for made in (good, bad)] == [
            200,
            409,
        ]
