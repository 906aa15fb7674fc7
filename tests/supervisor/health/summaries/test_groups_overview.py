"""Tests of the dashboard's summary of a service group: its status and pending approvals."""

from __future__ import annotations

from dataclasses import replace

from msgspec import structs

from hart.ident import Ident
from supervisor.cluster.rollout.core.document import QuarantinedRelease, Result
from supervisor.gossip.messages import MemberHealth
from supervisor.health.summaries.groups_overview import (
    build_group_line,
    find_pending_release,
    shorten_release,
)
from supervisor.model.messages.deploy import RolloutSummary
from supervisor.model.service_level import StatusLevel
from supervisor.model.spec.update_policy import Policy
from tests.support.ring.records import ME, PEER, member
from tests.support.rollouts.decision_inputs import ROLLOUT

LATEST_RELEASE = "t/web/2.0/20260201000000"
AWAITING_APPROVAL = replace(
    member(PEER, state="ready", health="healthy"),
    channel_head=LATEST_RELEASE,
    update_blocked_reason="it waits for a person",
    followed_channel="stable",
    policy=Policy(approve=True),
)


def test_a_release_waits_for_approval_until_it_runs_or_fails() -> None:
    pending = find_pending_release([member(ME), AWAITING_APPROVAL], rollout=None)
    assert pending is not None
    assert (pending.release, pending.channel, pending.member_id) == (
        LATEST_RELEASE,
        "stable",
        PEER.id.hex(),
    )
    assert (
        find_pending_release([replace(AWAITING_APPROVAL, policy=Policy())], rollout=None) is None
    ), "the policy requires no approval"
    assert (
        find_pending_release(
            [replace(AWAITING_APPROVAL, host_health=MemberHealth.DEAD)], rollout=None
        )
        is None
    )
    assert find_pending_release([AWAITING_APPROVAL], ROLLOUT) is None, "a rollout is under way"
    ended = ROLLOUT.with_result(Result.DONE, [])
    assert find_pending_release([AWAITING_APPROVAL], ended) is not None
    failed = replace(
        ended, quarantine=(QuarantinedRelease(Ident.parse_full(LATEST_RELEASE), "it crashed", 0.0),)
    )
    assert find_pending_release([AWAITING_APPROVAL], failed) is None


def test_group_level_is_the_worst_of_its_members_and_rollout() -> None:
    healthy = member(ME, state="ready", health="healthy")
    status = RolloutSummary(
        group="web.default", members=1, serving=1, result="done", to="", blocked_by=None, reason=""
    )
    assert build_group_line(status, [healthy], rollout=None).level is StatusLevel.WELL
    assert (
        build_group_line(
            status, [healthy, replace(healthy, state="starting", failing=True)], rollout=None
        ).level
        is StatusLevel.FAILED
    )
    assert build_group_line(status, [AWAITING_APPROVAL], rollout=None).level is StatusLevel.PENDING
    assert (
        build_group_line(structs.replace(status, result="halted"), [healthy], rollout=None).level
        is StatusLevel.FAILED
    )
    # Each release is listed with the number of members that run it.
    assert build_group_line(status, [healthy, AWAITING_APPROVAL], rollout=None).releases == [
        (shorten_release(str(healthy.pkg), "web.default"), 2)
    ]


def test_release_is_shortened_only_if_the_group_has_the_package_name() -> None:
    assert shorten_release(LATEST_RELEASE, "web.default") == "2.0/20260201000000"
    assert shorten_release(LATEST_RELEASE, "shop.default") == LATEST_RELEASE
    assert shorten_release("configuration 3", "web.default") == "configuration 3"
