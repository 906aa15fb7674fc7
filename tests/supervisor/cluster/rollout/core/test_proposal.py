"""Tests for proposing a rollout and for following a depot channel.

A proposal chooses the roster (the members in update order) and the base (the state to roll back
to). A channel's head is its latest release. A release that was rolled back is quarantined.
"""

from __future__ import annotations

import dataclasses
from typing import Any

import pytest
from msgspec.structs import replace

from hart.ident import Ident
from steadlib.errors import LimitError
from steadlib.limits import ROLLOUT_MEMBERS_MAX
from supervisor.cluster.rollout.core.channel import (
    choose_polling_member,
    describe_channel_conflict,
    evaluate_channel_head,
)
from supervisor.cluster.rollout.core.closing import build_quarantine_entry
from supervisor.cluster.rollout.core.decision import RolloutAction, RolloutDecision
from supervisor.cluster.rollout.core.document import Mode, QuarantinedRelease, Result, Rollout
from supervisor.cluster.rollout.core.proposal import (
    MemberTooOldError,
    RolloutCandidate,
    build_roster,
    build_undo_rollout,
    check_members_can_roll_out,
    choose_base,
    explain_opt_out,
    explain_spec_mismatch,
    find_common_state,
    find_last_good_state,
    propose,
)
from supervisor.cluster.rollout.core.steps import RevisionId
from supervisor.cluster.rollout.core.target import ANY_STATE, RolloutTarget
from supervisor.gossip.messages import MemberHealth
from supervisor.model.spec.spec import Condition, ServiceGroup, ServiceSpec, Strategy
from supervisor.model.spec.update_policy import Policy
from tests.support.errors import raises_error
from tests.support.ring import records

WEB = ServiceGroup("web", "default")
ONE, TWO, THREE = (Ident("t", "web", "1.0", f"2026010100000{number}") for number in (1, 2, 3))


SPEC = ServiceSpec(ident=Ident("t", "web"))
TRACKING_SPEC = dataclasses.replace(SPEC, condition=Condition.TRACK_CHANNEL)


def make_candidate(
    number: int,
    *,
    runs: RolloutTarget = RolloutTarget(ONE, config=0),  # noqa: B008
    serving: bool = True,
    zone: str = "",
    health: MemberHealth = MemberHealth.ALIVE,
) -> RolloutCandidate:
    return RolloutCandidate(
        id=bytes([number]) * 16,
        name=f"h{number}",
        serving=serving,
        zone=zone,
        running_state=runs,
        health=health,
    )


def propose_rollout(
    before: Rollout | None = None,
    target: RolloutTarget = RolloutTarget(TWO),  # noqa: B008
    **options: Any,
) -> Rollout:
    """Propose a rollout for two members that run release ONE. `before` is the previous rollout.

    Among the options, `going` is the target of the rollout in progress, `despite` accepts a
    quarantined release, and `settled` says that all members already run the target.
    """
    return propose(
        WEB,
        target,
        before=before,
        candidates=[make_candidate(1), make_candidate(2)],
        policy=Policy(),
        change_id="x",
        by="ann",
        why="",
        at=0.0,
        **options,
    )


def test_rollout_is_refused_if_a_reachable_member_is_too_old() -> None:
    older = replace(make_candidate(3), version="0.4.0")
    with pytest.raises(MemberTooOldError, match="h3") as caught:
        check_members_can_roll_out(WEB, [make_candidate(1), older])
    assert caught.value.error_code == "version_too_old"
    for health in (MemberHealth.DEAD, MemberHealth.DEPARTED):
        check_members_can_roll_out(WEB, [replace(older, health=health)])
    check_members_can_roll_out(WEB, [replace(older, version="0.5.0")])


def test_roster_puts_non_serving_members_first_and_groups_by_zone() -> None:
    """Updating a member that is down costs no capacity. Each rollout uses a different order."""
    candidates = [
        make_candidate(number, zone="ab"[number % 2], serving=number != 5) for number in range(1, 9)
    ]
    names = [entry.name for entry in build_roster("x", candidates)]
    assert names[0] == "h5"
    zones = ["ab"[int(name[1:]) % 2] for name in names[1:]]
    assert zones in (["a"] * 4 + ["b"] * 3, ["b"] * 3 + ["a"] * 4)
    assert (
        len(
            {
                # The rollout's ID seeds the order, so nine IDs give several orders.
                tuple(entry.name for entry in build_roster(str(number), candidates))
                for number in range(9)
            }
        )
        > 3
    )


def test_roster_includes_dead_members_but_not_departed_ones() -> None:
    """An unreachable member may still be running."""
    candidates = [
        make_candidate(1, health=MemberHealth.DEAD),
        make_candidate(2, health=MemberHealth.DEPARTED),
        make_candidate(3),
    ]
    assert {entry.name for entry in build_roster("x", candidates)} == {"h1", "h3"}


def test_base_is_the_common_running_state_or_the_last_good_state() -> None:
    """Before the first rollout, a value on which the members differ is left unset."""
    assert choose_base(None, [make_candidate(1), make_candidate(2)]) == RolloutTarget(ONE, config=0)
    assert choose_base(
        None, [make_candidate(1), make_candidate(2, runs=RolloutTarget(TWO, config=0))]
    ) == RolloutTarget(release=None, config=0)
    assert choose_base(None, []) == ANY_STATE
    in_progress = propose_rollout()
    assert choose_base(
        in_progress, [make_candidate(1, runs=RolloutTarget(TWO, config=0))]
    ) == RolloutTarget(ONE, config=0)
    assert choose_base(
        in_progress.with_result(Result.DONE, ()), [make_candidate(1)]
    ) == RolloutTarget(TWO, config=0)
    assert choose_base(
        in_progress.with_result(Result.ROLLED_BACK, ()), [make_candidate(1)]
    ) == RolloutTarget(ONE, config=0)


def test_invalid_proposals_are_refused() -> None:
    """The cases are an empty group, an oversized group, a duplicate and a quarantined release."""
    with raises_error("not_found", thing="group web.default"):
        propose(
            WEB,
            RolloutTarget(TWO),
            before=None,
            candidates=[],
            policy=Policy(),
            change_id="x",
            by="",
            why="",
            at=0.0,
        )
    too_many = [
        RolloutCandidate(id=number.to_bytes(16, "big"), name=str(number))
        for number in range(ROLLOUT_MEMBERS_MAX + 1)
    ]
    with pytest.raises(LimitError):
        propose(
            WEB,
            RolloutTarget(TWO),
            before=None,
            candidates=too_many,
            policy=Policy(),
            change_id="x",
            by="",
            why="",
            at=0.0,
        )
    with raises_error("conflict", thing="rollout to t/web/1.0/20260101000002", current=0):
        propose_rollout(propose_rollout())
    failed = propose_rollout().with_result(
        Result.ROLLED_BACK, (), bad=QuarantinedRelease(TWO, "it crashed", quarantined_at=1.0)
    )
    with raises_error("conflict", thing="release t/web/1.0/20260101000002") as caught:
        propose_rollout(failed)
    assert "--despite-quarantine" in str(caught.value.next)
    assert propose_rollout(failed, despite=True).quarantine == ()
    assert propose_rollout(failed, RolloutTarget(THREE)).quarantine == failed.quarantine


@pytest.mark.parametrize(
    ("head", "condition", "target", "expected_reason"),
    [
        (None, Condition.LATEST, None, "is not in channel"),
        (ONE, Condition.LATEST, None, "the group's desired release"),
        (THREE, Condition.LATEST, THREE, "has"),
        (TWO, Condition.LATEST, None, "quarantine"),
    ],
)
def test_channel_head_is_rolled_out_only_if_it_is_new_and_not_quarantined(
    head: Ident | None, condition: Condition, target: Ident | None, expected_reason: str
) -> None:
    failed = propose_rollout().with_result(
        Result.ROLLED_BACK, (), bad=QuarantinedRelease(TWO, "it crashed", quarantined_at=1.0)
    )
    verdict = evaluate_channel_head(
        failed, ONE, head, dataclasses.replace(SPEC, condition=condition)
    )
    # An update counts as held back if the head is quarantined or the channel is empty.
    assert verdict.is_held_back is (expected_reason in ("quarantine", "is not in channel"))
    assert verdict.target == target
    assert expected_reason in verdict.reason


def test_a_quarantine_ends_when_the_channel_has_moved_on() -> None:
    """A manually deployed release that was never the channel's head stays quarantined."""
    failed = propose_rollout(head=TWO).with_result(
        Result.ROLLED_BACK, (), bad=QuarantinedRelease(TWO, "it crashed", quarantined_at=1.0)
    )
    assert failed.with_channel_head(TWO) is failed
    for head in (ONE, None):
        updated = failed.with_channel_head(head)
        assert (updated.quarantine, updated.channel_head) == ((), ONE)
        assert evaluate_channel_head(updated, base=ONE, head=TWO, spec=SPEC).target == TWO
    assert propose_rollout(failed, RolloutTarget(THREE), head=THREE).quarantine == ()
    manual = propose_rollout(head=ONE).with_result(
        Result.ROLLED_BACK, (), bad=QuarantinedRelease(TWO, "it crashed", quarantined_at=1.0)
    )
    assert manual.with_channel_head(THREE) is manual
    assert propose_rollout(manual, RolloutTarget(THREE), head=THREE).quarantine == manual.quarantine


def test_one_member_polls_the_depot_and_the_next_takes_over_on_failure() -> None:
    """The leader is preferred. A member that does not follow the channel never polls."""
    one, two, three = (
        records.member(key, strategy="rolling") for key in (records.ME, records.PEER, records.THIRD)
    )
    ids = [group_member.sys.member_id for group_member in (one, two, three)]
    assert choose_polling_member([one, two, three], leader="") == ids[0]
    assert choose_polling_member([one, two, three], leader=ids[2]) == ids[2]
    assert (
        choose_polling_member(
            [dataclasses.replace(one, depot_unreachable=True), two, three], leader=ids[0]
        )
        == ids[1]
    )
    assert (
        choose_polling_member(
            [
                dataclasses.replace(one, depot_unreachable=True),
                dataclasses.replace(two, depot_unreachable=True),
            ],
            "",
        )
        == ids[0]
    )
    assert (
        choose_polling_member([dataclasses.replace(one, strategy="none"), two], leader="") == ids[1]
    )
    assert choose_polling_member([], leader="") == ""


def test_host_at_risk_of_termination_polls_only_as_a_last_resort() -> None:
    one, two = (records.member(key, strategy="rolling") for key in (records.ME, records.PEER))
    ids = [group_member.sys.member_id for group_member in (one, two)]
    assert choose_polling_member([one, two], leader="", at_risk={ids[0]}) == ids[1]
    assert choose_polling_member([one, two], leader="", at_risk=ids) == ids[0]
    assert (
        choose_polling_member(
            [one, dataclasses.replace(two, depot_unreachable=True)], leader="", at_risk={ids[0]}
        )
        == ids[0]
    )


def test_a_group_whose_members_follow_different_channels_follows_none() -> None:
    """Otherwise the release would flap, depending on which member polls."""
    one, two = (
        records.member(key, hostname=name, followed_channel=name)
        for key, name in ((records.ME, "dev"), (records.PEER, "stable"))
    )
    assert describe_channel_conflict([one, dataclasses.replace(two, followed_channel="dev")]) == ""
    # The text lists each host with its channel. These hosts are named after their channels.
    assert "dev dev, stable stable" in describe_channel_conflict([one, two])


def test_track_channel_follows_a_channel_back_to_an_older_release() -> None:
    """The older release supersedes a rollout in progress."""
    in_progress = propose_rollout(head=TWO)
    latest_verdict, tracking_verdict = (
        evaluate_channel_head(in_progress, base=ONE, head=ONE, spec=SPEC),
        evaluate_channel_head(in_progress, base=ONE, head=ONE, spec=TRACKING_SPEC),
    )
    assert (latest_verdict.target, latest_verdict.is_held_back) == (None, True), (
        "the status reports the hold"
    )
    assert (tracking_verdict.target, tracking_verdict.is_rollback) == (ONE, True), (
        "a rollback ignores windows"
    )
    assert evaluate_channel_head(None, base=TWO, head=ONE, spec=TRACKING_SPEC).target == ONE
    assert in_progress.with_command("x", mode=Mode.PAUSED).open


def test_pinned_or_non_rolling_service_opts_out_with_a_reason() -> None:
    rolling = dataclasses.replace(SPEC, strategy=Strategy.ROLLING)
    assert explain_opt_out(rolling, RolloutTarget(TWO)) == ""
    assert "strategy is none" in explain_opt_out(SPEC, RolloutTarget(TWO))
    assert str(ONE) in explain_opt_out(dataclasses.replace(rolling, ident=ONE), RolloutTarget(TWO))
    assert explain_opt_out(
        dataclasses.replace(rolling, ident=Ident("t", "other")), RolloutTarget(TWO)
    )


def test_approval_policy_holds_back_updates_but_not_rollbacks() -> None:
    """The reason includes the command that approves the update."""
    approval_spec = dataclasses.replace(TRACKING_SPEC, policy=Policy(approve=True))
    verdict = evaluate_channel_head(None, base=ONE, head=TWO, spec=approval_spec)
    assert (verdict.target, verdict.is_held_back) == (None, True)
    assert "stead rollout start web.default --release t/web/1.0" in verdict.reason
    assert (
        evaluate_channel_head(
            propose_rollout(head=TWO), base=ONE, head=ONE, spec=approval_spec
        ).target
        == ONE
    )


def test_release_and_configuration_requests_are_merged_in_either_order() -> None:
    """A request for the previous release also restores the previous configuration."""
    in_progress = propose_rollout(target=RolloutTarget(release=None, config=5))
    assert propose_rollout(
        in_progress, RolloutTarget(TWO), going=in_progress.target
    ).target == RolloutTarget(TWO, config=5)
    assert propose_rollout(
        propose_rollout(), RolloutTarget(release=None, config=5), going=propose_rollout().target
    ).target == RolloutTarget(TWO, config=5)
    both = propose_rollout(target=RolloutTarget(TWO, config=5))
    assert propose_rollout(both, RolloutTarget(ONE), going=both.target).target == RolloutTarget(
        ONE, config=0
    )


def test_channel_does_not_redeploy_a_manually_rolled_back_release() -> None:
    """The channel's head is still the bad release, both during and after the rollback."""
    done = propose_rollout().with_result(Result.DONE, ())
    undone = build_undo_rollout(
        done,
        RolloutTarget(ONE, config=0),
        candidates=[make_candidate(1), make_candidate(2)],
        change_id="y",
        by="ann",
        why="rollback by ann",
        proposed_at=0.0,
    )
    assert (undone.target, undone.base, undone.desired) == (
        RolloutTarget(TWO, config=0),
        RolloutTarget(ONE, config=0),
        RolloutTarget(ONE, config=0),
    )
    assert evaluate_channel_head(undone, base=ONE, head=TWO, spec=TRACKING_SPEC).target is None
    bad = build_quarantine_entry(
        undone,
        RolloutDecision(RolloutAction.CLOSE, "rollback by ann", result=Result.ROLLED_BACK),
        1.0,
    )
    verdict = evaluate_channel_head(
        undone.with_result(Result.ROLLED_BACK, (), bad=bad), base=ONE, head=TWO, spec=TRACKING_SPEC
    )
    assert verdict.target is None
    assert verdict.is_held_back is True
    assert "rollback by ann" in verdict.reason
    # An abort quarantines the release only if an operator requested it (`Mode.BACK`).
    aborted = dataclasses.replace(propose_rollout(), mode=Mode.BACK)
    assert (
        build_quarantine_entry(
            aborted,
            RolloutDecision(RolloutAction.CLOSE, "aborted by ann", result=Result.ABORTED),
            1.0,
        )
        is not None
    )
    assert (
        build_quarantine_entry(
            propose_rollout(),
            RolloutDecision(RolloutAction.CLOSE, "nobody is left", result=Result.ABORTED),
            1.0,
        )
        is None
    )


def test_manually_chosen_release_stays_until_the_channel_changes() -> None:
    """This holds during and after the manual rollout, because the head was already deployed
    once.
    """
    manual = propose_rollout(
        target=RolloutTarget(ONE),
        before=propose_rollout(target=RolloutTarget(TWO), head=TWO).with_result(Result.DONE, ()),
    )
    assert manual.channel_head == TWO
    for rollout in (manual, manual.with_result(Result.DONE, ())):
        verdict = evaluate_channel_head(rollout, base=ONE, head=TWO, spec=TRACKING_SPEC)
        assert verdict.target is None
        assert verdict.is_held_back is True
        assert "stead rollout start web.default" in verdict.reason
        assert (
            evaluate_channel_head(rollout, base=ONE, head=THREE, spec=TRACKING_SPEC).target == THREE
        )
        assert (
            evaluate_channel_head(
                rollout, base=ONE, head=TWO, spec=TRACKING_SPEC, has_moved=True
            ).target
            == TWO
        ), "the head changed and then returned to this release"


def test_configuration_merged_into_a_rollout_keeps_its_pause_and_urgency() -> None:
    """A configuration change must not resume a paused release as a side effect."""
    in_progress = propose_rollout().with_command("paused by ann", mode=Mode.PAUSED)
    joined = propose_rollout(
        in_progress, RolloutTarget(release=None, config=7), going=in_progress.target
    )
    assert (joined.target, joined.mode, joined.command_reason) == (
        RolloutTarget(TWO, config=7),
        Mode.PAUSED,
        "paused by ann",
    )
    assert (
        propose_rollout(in_progress, RolloutTarget(THREE), going=in_progress.target).mode
        is Mode.FORWARD
    ), "a different release does not inherit the pause"
    assert propose_rollout(
        dataclasses.replace(propose_rollout(), urgent=True),
        RolloutTarget(release=None, config=7),
        going=RolloutTarget(TWO),
    ).urgent


def test_last_good_state_lookup_ignores_follow_up_rollouts() -> None:
    """A follow-up only updates a lagging host, so there is nothing to undo."""
    first = dataclasses.replace(
        propose_rollout().with_result(Result.DONE, ()), revision_id=RevisionId(3, b"")
    )
    follow_up = dataclasses.replace(first, revision_id=RevisionId(6, b""), base=first.target)
    assert find_last_good_state([follow_up, first], follow_up.desired) == RolloutTarget(
        ONE, config=0
    )
    assert find_last_good_state([follow_up], follow_up.desired) is None


def test_state_that_all_members_reached_without_a_rollout_is_adopted() -> None:
    """All earlier participants must be present, so that an isolated host cannot decide for the
    group.
    """
    done = propose_rollout().with_result(Result.DONE, ())
    newer = [make_candidate(number, runs=RolloutTarget(THREE, config=0)) for number in (1, 2)]
    assert find_common_state(done, newer, departed=[]) == RolloutTarget(THREE, config=0)
    assert find_common_state(done, [newer[0], make_candidate(2)], departed=[]) is None
    assert find_common_state(done, newer[:1], departed=[]) is None
    assert find_common_state(done, newer[:1], departed=[newer[1].id]) == RolloutTarget(
        THREE, config=0
    )
    assert (
        find_common_state(
            done, [newer[0], replace(newer[1], health=MemberHealth.DEAD)], departed=[]
        )
        is None
    )
    adopted = propose_rollout(done, RolloutTarget(THREE, config=0), settled=True)
    assert adopted.base == adopted.target


def test_first_start_uses_the_desired_state_even_without_an_update_strategy() -> None:
    """There is no running release to preserve."""
    assert explain_opt_out(SPEC, RolloutTarget(TWO), is_first_start=True) == ""
    assert explain_opt_out(
        dataclasses.replace(SPEC, strategy=Strategy.AT_ONCE),
        RolloutTarget(TWO),
        is_first_start=True,
    )
    assert explain_opt_out(
        dataclasses.replace(SPEC, ident=ONE), RolloutTarget(TWO), is_first_start=True
    )


def test_host_accepts_only_releases_that_match_its_spec() -> None:
    """A rollout cannot make a host run another package or override a pinned version."""
    assert explain_spec_mismatch(ServiceSpec(ident=Ident("t", "web")), TWO) == ""
    assert explain_spec_mismatch(ServiceSpec(ident=Ident("t", "web", "1.0")), TWO) == ""
    assert "t/web/2.0" in explain_spec_mismatch(ServiceSpec(ident=Ident("t", "web", "2.0")), TWO)
    assert explain_spec_mismatch(ServiceSpec(ident=Ident("t", "other")), TWO)
    assert explain_spec_mismatch(ServiceSpec(ident=Ident("t", "other")), None) == ""


def test_quarantine_entry_is_found_by_release() -> None:
    """The service status uses this lookup before the polling member has reported the quarantine."""
    failed = propose_rollout().with_result(
        Result.ROLLED_BACK, (), bad=QuarantinedRelease(TWO, "it crashed", quarantined_at=1.0)
    )
    assert failed.find_quarantine_entry(TWO).reason == "it crashed"
    assert failed.find_quarantine_entry(ONE) is failed.find_quarantine_entry(None) is None


def test_an_undo_lifts_only_the_quarantine_of_the_release_that_it_restores() -> None:
    quarantine = tuple(QuarantinedRelease(release, "crashed", 1.0) for release in (ONE, THREE))
    previous = dataclasses.replace(
        propose_rollout(), result=Result.DONE, quarantine=quarantine, channel_head=TWO
    )
    undo = build_undo_rollout(
        previous,
        RolloutTarget(ONE),
        candidates=[make_candidate(1)],
        change_id="y",
        by="bob",
        why="slow",
        proposed_at=2.0,
    )
    assert (undo.quarantine, undo.channel_head) == (quarantine[1:], TWO)
    assert (undo.author, undo.proposal_reason, undo.proposed_at) == ("bob", "slow", 2.0)
