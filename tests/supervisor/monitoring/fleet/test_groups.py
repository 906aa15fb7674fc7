"""Groups of the ring at a glance: what needs an operator, and which release waits for approval."""

from __future__ import annotations

from dataclasses import replace

from msgspec import structs

from hart.ident import Ident
from supervisor.cluster.rollout.core.document import QuarantinedRelease, Result
from supervisor.gossip.messages import MemberHealth
from supervisor.model.messages.deploy import RolloutSummary
from supervisor.model.spec.update_policy import Policy
from supervisor.monitoring.fleet.groups import (
    build_group_line,
    find_pending_release,
    shorten_release,
)
from supervisor.monitoring.fleet.service_level import StatusLevel
from tests.support.ring.records import ME, PEER, member
from tests.support.rollouts.situations import CHANGE

HEAD = "t/web/2.0/20260201000000"
POLLS = replace(
    member(PEER, state="ready", health="healthy"),
    channel_head=HEAD,
    update_blocked_reason="it waits for a person",
    followed_channel="stable",
    policy=Policy(approve=True),
)


def test_a_release_waits_for_approval_until_it_runs_or_fails() -> None:
    found = find_pending_release([member(ME), POLLS], None)
    assert found is not None
    assert (found.release, found.channel, found.member_id) == (HEAD, "stable", PEER.id.hex())
    assert find_pending_release([replace(POLLS, policy=Policy())], None) is None, (
        "nobody has to approve it"
    )
    assert find_pending_release([replace(POLLS, host_health=MemberHealth.DEAD)], None) is None
    assert find_pending_release([POLLS], CHANGE) is None, "a rollout is under way"
    ended = CHANGE.with_result(Result.DONE, [])
    assert find_pending_release([POLLS], ended) is not None
    failed = replace(
        ended, quarantine=(QuarantinedRelease(Ident.parse_full(HEAD), "it crashed", 0.0),)
    )
    assert find_pending_release([POLLS], failed) is None


def test_a_group_is_as_well_as_its_worst_member_and_its_rollout() -> None:
    well = member(ME, state="ready", health="healthy")
    status = RolloutSummary(
        group="web.default", members=1, serving=1, result="done", to="", blocked_by=None, reason=""
    )
    assert build_group_line(status, [well], None).level is StatusLevel.WELL
    assert (
        build_group_line(status, [well, replace(well, state="starting", failing=True)], None).level
        is StatusLevel.FAILED
    )
    assert build_group_line(status, [POLLS], None).level is StatusLevel.PENDING
    assert (
        build_group_line(structs.replace(status, result="halted"), [well], None).level
        is StatusLevel.FAILED
    )
    assert build_group_line(status, [well, POLLS], None).releases == [
        (shorten_release(str(well.pkg), "web.default"), 2)
    ]


def test_a_release_is_shortened_only_where_its_group_says_the_rest() -> None:
    assert shorten_release(HEAD, "web.default") == "2.0/20260201000000"
    assert shorten_release(HEAD, "shop.default") == HEAD
    assert shorten_release("configuration 3", "web.default") == "configuration 3"
