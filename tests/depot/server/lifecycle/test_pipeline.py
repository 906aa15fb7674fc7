"""Tests for the pipeline view, which shows the tests, approvals and promotions of each release."""

from __future__ import annotations

from pathlib import Path

import pytest

from depot import routes
from depot.server.lifecycle.pipeline import (
    ADDED,
    APPROVED,
    REMOVED,
    ChannelEvent,
    ChannelStatus,
    compute_channel_statuses,
    summarize_results,
)
from hart.evidence.bundle import BLAKE2B
from hart.evidence.envelope import Kind, Subject, sign
from tests.support.depot.artifacts import KEY, artifact, ident
from tests.support.depot.running_depot import ident_params, running_depot


def make_event(
    number: int, kind: str, account: str = "ann", channel: str = "stable"
) -> ChannelEvent:
    return ChannelEvent(
        number=number, at_us=number * 10, account=account, channel=channel, kind=kind
    )


def test_approvals_count_until_the_release_leaves_the_channel() -> None:
    events = [make_event(1, APPROVED), make_event(2, ADDED, "bob")]
    # bob's promotion counts as his approval. The second argument of `compute_channel_statuses`
    # names the channels that contain the release now.
    in_stable = ChannelStatus(
        channel="stable", promoted=True, at_us=20, account="bob", approved_by=("ann", "bob")
    )
    assert compute_channel_statuses(events, {"stable"}) == [in_stable]
    assert compute_channel_statuses([*events, make_event(3, REMOVED)], set()) == []
    statuses = compute_channel_statuses(
        [*events, make_event(3, REMOVED), make_event(4, APPROVED, "cid")], set()
    )
    assert statuses == [
        ChannelStatus(
            channel="stable", promoted=False, at_us=40, account="cid", approved_by=("cid",)
        )
    ]


def test_a_channel_without_a_history_is_shown_without_a_time() -> None:
    assert compute_channel_statuses([], {"stable"}) == [
        ChannelStatus(channel="stable", promoted=True)
    ]
    assert compute_channel_statuses([make_event(5, ADDED, channel="dev")], {"dev", "stable"})[
        0
    ] == ChannelStatus(channel="dev", promoted=True, at_us=50, account="ann")


def test_any_result_other_than_passed_is_a_failure() -> None:
    assert [
        summarize_results(set()),
        summarize_results({"PASSED"}),
        summarize_results({"PASSED", "FAILED"}),
        summarize_results({"WARNED"}),
    ] == [
        "none",
        "passed",
        "failed",
        "failed",
    ]


@pytest.mark.asyncio
@pytest.mark.usefixtures("storage")
async def test_pipeline_lists_tests_approvals_and_promotions_of_recent_releases(
    tmp_path: Path,
) -> None:
    async with running_depot(tmp_path / "depot") as depot:
        owner, bob = await depot.create_acme_origin(), await depot.token("bob")
        packages = [artifact(tmp_path / "w", ident(version=version)) for version in ("1", "2", "3")]
        for package in packages:
            assert (await depot.upload(package, owner)).status == 201
        invited = await depot.request(
            routes.INVITE, token=owner, origin="acme", user="bob", query={"role": "maintainer"}
        )
        assert (
            await depot.request(
                routes.INVITATION_ACCEPT, token=bob, origin="acme", invitation=invited.json["id"]
            )
        ).status == 204
        # Version 1 is promoted before the channel has rules.
        assert (await depot.promote(packages[0], "stable", owner)).status == 200
        rules = {"approvals": 2}
        assert (
            await depot.request(
                routes.CHANNEL_RULES_CHANGE,
                token=owner,
                json=rules,
                origin="acme",
                channel="stable",
            )
        ).status == 200
        # Version 2 gets both approvals. Version 3 gets only one, so its promotion is pending (409).
        assert (await depot.promote(packages[1], "stable", owner)).status == 409
        assert (await depot.promote(packages[1], "stable", bob)).status == 200
        assert (await depot.promote(packages[2], "stable", bob)).status == 409
        subjects = (Subject(name="x.hart", digests={BLAKE2B: packages[1].checksum}),)
        results = sign(Kind.TESTS, subjects, {"result": "PASSED"}, KEY)
        assert (
            await depot.request(
                routes.EVIDENCE_UPLOAD, token=owner, data=results, **ident_params(packages[1].ident)
            )
        ).status == 201

        releases = (
            await depot.request(routes.PIPELINE, origin="acme", name=packages[0].ident.name)
        ).json["releases"]
        assert [row["package"] for row in releases] == [
            str(package.ident) for package in reversed(packages)
        ]
        assert [row["tests"] for row in releases] == ["none", "passed", "none"]
        assert {row["account"] for row in releases} == {"alice"}
        stable = [row["channels"][0] for row in releases]
        # The rows are versions 3, 2 and 1.
        assert [(row["promoted"], row["account"], row["approved_by"]) for row in stable] == [
            (False, "bob", ["bob"]), (True, "bob", ["alice", "bob"]), (True, "alice", []),
        ]  # fmt: skip
        limited = await depot.request(
            routes.PIPELINE, origin="acme", name=packages[0].ident.name, query={"count": "1"}
        )
        assert len(limited.json["releases"]) == 1
        # The count is out of range or not a number.
        for count in ("0", "21", "x"):
            assert (
                await depot.request(
                    routes.PIPELINE, origin="acme", name="web", query={"count": count}
                )
            ).status == 400
