"""Tests for protected channels, which require several approvals or passing tests for promotion."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from depot.server.lifecycle.approval import (
    ChannelRules,
    UnmetRequirements,
    describe_unmet_rules,
    raise_if_unapproved,
)
from hart.evidence.bundle import BLAKE2B
from hart.evidence.envelope import Kind, Subject, sign
from tests.support.depot.artifacts import KEY, Artifact, artifact, ident
from tests.support.depot.running_depot import ident_params, running_depot
from tests.support.errors import raises_error

STABLE = {"origin": "acme", "channel": "stable"}


@pytest.mark.parametrize(
    ("approvers", "is_tested", "code", "fields"),
    [
        (("ann",), True, "needs_approvals", {"approval": {"approved": 1, "needed": 2}}),
        (("ann",), False, "needs_approvals_and_tests", {}),
        (("ann", "bob"), False, "needs_tests", {}),
    ],
)
def test_each_unmet_rule_has_its_error_code(approvers, is_tested, code, fields) -> None:
    rules = ChannelRules(required_approvals=2, requires_tests=True)
    assert describe_unmet_rules(rules, approvers, tested=is_tested)
    unmet = UnmetRequirements(
        rules=rules, approvers=approvers, are_tests_met=is_tested, has_new_approval=True
    )
    with raises_error(code, **fields):
        raise_if_unapproved("is not promoted", {ident("web"): unmet})


def test_rules_that_are_met_leave_nothing_to_describe() -> None:
    assert not describe_unmet_rules(ChannelRules(), {"ann"}, tested=False)
    assert not describe_unmet_rules(
        ChannelRules(required_approvals=2), {"ann", "bob"}, tested=False
    )
    assert not describe_unmet_rules(ChannelRules(requires_tests=True), {"ann"}, tested=True)


@pytest.mark.asyncio
async def test_protected_channel_requires_two_distinct_approvers(tmp_path: Path) -> None:
    """This applies to single and bulk promotions. A demotion resets the approvals."""
    async with running_depot(tmp_path / "depot") as depot:
        owner = await depot.create_acme_origin()
        bob = await depot.member(owner, "bob", "maintainer")
        web, lib = artifact(tmp_path / "w"), artifact(tmp_path / "w", ident("lib"))
        for package in (web, lib):
            assert (await depot.upload(package, owner)).status == 201
        assert (
            await depot.request(
                routes.CHANNEL_RULES_CHANGE, token=owner, json={"approvals": 2}, **STABLE
            )
        ).status == 200
        # A promotion request counts as an approval, but only once per account.
        for _ in range(2):
            refused = await depot.promote(web, "stable", owner)
            assert (refused.status, b"has 1 of 2 approvals (alice)" in refused.data) == (409, True)
        assert (await depot.promote(web, "stable", bob)).status == 200
        assert (await depot.promote(web, "stable", bob)).status == 200
        # A bulk promotion also needs two approvers before it adds acme/lib.
        bulk_params = {"query": {"channel": "stable"}, "origin": "acme", "channel": "unstable"}
        assert (await depot.request(routes.PROMOTE_ALL, token=bob, **bulk_params)).status == 409
        assert (await depot.request(routes.CHANNEL_PKGS, **STABLE)).json["total_count"] == 1
        assert (await depot.request(routes.PROMOTE_ALL, token=owner, **bulk_params)).status == 200
        # After a demotion, bob's approval is the only one.
        params = {
            "query": {"target": "x86_64-linux"},
            "channel": "stable",
            **ident_params(web.ident),
        }
        assert (await depot.request(routes.DEMOTE, token=bob, **params)).status == 200
        assert (await depot.promote(web, "stable", bob)).status == 409


@pytest.mark.asyncio
async def test_promotion_requires_signed_test_results_without_failures(tmp_path: Path) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        owner = await depot.create_acme_origin()
        good, bad = artifact(tmp_path / "w"), artifact(tmp_path / "w", ident("lib"))

        async def upload_test_result(package: Artifact, result: str) -> None:
            subjects = (Subject(name="x.hart", digests={BLAKE2B: package.checksum}),)
            data = sign(Kind.TESTS, subjects, {"result": result}, KEY)
            assert (
                await depot.request(
                    routes.EVIDENCE_UPLOAD, token=owner, data=data, **ident_params(package.ident)
                )
            ).status == 201

        assert (
            await depot.request(
                routes.CHANNEL_RULES_CHANGE, token=owner, json={"tested": True}, **STABLE
            )
        ).status == 200
        for package in (good, bad):
            assert (await depot.upload(package, owner)).status == 201
            assert (await depot.promote(package, "stable", owner)).status == 409
            await upload_test_result(package, "PASSED")
        await upload_test_result(bad, "FAILED")
        assert [
            (await depot.promote(package, "stable", owner)).status for package in (good, bad)
        ] == [
            200,
            409,
        ]
