"""What is proposed, and refused: roster, order, base, quarantine, and what a channel asks for."""

from __future__ import annotations

import dataclasses
from typing import Any

import pytest
from msgspec.structs import replace

from hart.ident import Ident
from steadlib.errors import ConflictError, LimitError, NotFoundError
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
    OlderMemberError,
    RolloutCandidate,
    build_roster,
    build_undo_rollout,
    choose_base,
    explain_opt_out,
    explain_spec_mismatch,
    find_common_state,
    find_last_good_state,
    propose,
    refuse_older_members,
)
from supervisor.cluster.rollout.core.steps import RevisionId
from supervisor.cluster.rollout.core.target import ANY_STATE, RolloutTarget
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.facts import HostVersion
from supervisor.model.spec.spec import Condition, ServiceGroup, ServiceSpec, Strategy
from supervisor.model.spec.update_policy import Policy
from tests.support.ring import records

WEB = ServiceGroup("web", "default")
ONE, TWO, THREE = (Ident("t", "web", "1.0", f"2026010100000{number}") for number in (1, 2, 3))


SPEC = ServiceSpec(ident=Ident("t", "web"))
TRACKS = dataclasses.replace(SPEC, condition=Condition.TRACK_CHANNEL)


def member(
    number: int,
    *,
    runs: RolloutTarget = RolloutTarget(ONE, 0),  # noqa: B008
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


def change(
    before: Rollout | None = None,
    target: RolloutTarget = RolloutTarget(TWO),  # noqa: B008
    **how: Any,
) -> Rollout:
    return propose(
        WEB,
        target,
        before=before,
        candidates=[member(1), member(2)],
        policy=Policy(),
        change_id="x",
        by="ann",
        why="",
        at=0.0,
        **how,
    )


def test_a_member_that_would_ignore_an_option_refuses_the_rollout() -> None:
    """Also an unreachable one, which may return; not one that has left."""
    older = replace(member(3), version=HostVersion("0.1.0", frozenset()))
    policy = Policy(alarms=("errors",))
    with pytest.raises(OlderMemberError, match="h3 runs Stead") as caught:
        refuse_older_members(WEB, policy, [member(1), replace(older, health=MemberHealth.DEAD)])
    assert "stead sup upgrade on h3" in caught.value.next
    refuse_older_members(WEB, Policy(), [older])
    refuse_older_members(WEB, policy, [replace(older, health=MemberHealth.DEPARTED)])
    refuse_older_members(
        WEB, policy, [replace(older, version=HostVersion("0.2.0", frozenset({"alarms"})))]
    )


def test_who_does_not_serve_goes_first_and_zones_stay_together() -> None:
    """Nothing is lost by the first; a zone is done before the next begins; another change has
    another order.
    """
    found = [member(number, zone="ab"[number % 2], serving=number != 5) for number in range(1, 9)]
    names = [seat.name for seat in build_roster("x", found)]
    assert names[0] == "h5"
    zones = ["ab"[int(name[1:]) % 2] for name in names[1:]]
    assert zones in (["a"] * 4 + ["b"] * 3, ["b"] * 3 + ["a"] * 4)
    assert (
        len({tuple(seat.name for seat in build_roster(str(number), found)) for number in range(9)})
        > 3
    )


def test_the_dead_are_on_the_roster_and_the_departed_are_not() -> None:
    """Nothing is guessed from silence."""
    found = [
        member(1, health=MemberHealth.DEAD),
        member(2, health=MemberHealth.DEPARTED),
        member(3),
    ]
    assert {seat.name for seat in build_roster("x", found)} == {"h1", "h3"}


def test_the_base_is_what_all_run_until_a_change_has_ended() -> None:
    """Where they differ it is open, and then each member's own; afterwards it is the last good
    state.
    """
    assert choose_base(None, [member(1), member(2)]) == RolloutTarget(ONE, 0)
    assert choose_base(None, [member(1), member(2, runs=RolloutTarget(TWO, 0))]) == RolloutTarget(
        None, 0
    )
    assert choose_base(None, []) == ANY_STATE
    going = change()
    assert choose_base(going, [member(1, runs=RolloutTarget(TWO, 0))]) == RolloutTarget(ONE, 0)
    assert choose_base(going.with_result(Result.DONE, ()), [member(1)]) == RolloutTarget(TWO, 0)
    assert choose_base(going.with_result(Result.ROLLED_BACK, ()), [member(1)]) == RolloutTarget(
        ONE, 0
    )


def test_what_makes_no_sense_is_refused_with_what_to_type_next() -> None:
    """Nobody there, too many, the same again, a release that failed."""
    with pytest.raises(NotFoundError, match="no members"):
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
    crowd = [
        RolloutCandidate(id=number.to_bytes(16, "big"), name=str(number))
        for number in range(ROLLOUT_MEMBERS_MAX + 1)
    ]
    with pytest.raises(LimitError):
        propose(
            WEB,
            RolloutTarget(TWO),
            before=None,
            candidates=crowd,
            policy=Policy(),
            change_id="x",
            by="",
            why="",
            at=0.0,
        )
    with pytest.raises(ConflictError, match="already in progress"):
        change(change())
    failed = change().with_result(
        Result.ROLLED_BACK, (), bad=QuarantinedRelease(TWO, "it crashed", 1.0)
    )
    with pytest.raises(ConflictError, match="quarantine") as caught:
        change(failed)
    assert "--despite-quarantine" in str(caught.value.next)
    assert change(failed, despite=True).quarantine == ()
    assert change(failed, RolloutTarget(THREE)).quarantine == failed.quarantine


@pytest.mark.parametrize(
    ("head", "condition", "target", "word"),
    [
        (None, Condition.LATEST, None, "is not in channel"),
        (ONE, Condition.LATEST, None, "the group's desired release"),
        (THREE, Condition.LATEST, THREE, "has"),
        (TWO, Condition.LATEST, None, "quarantine"),
    ],
)
def test_a_channel_asks_for_what_is_new_and_not_for_what_failed(
    head: Ident | None, condition: Condition, target: Ident | None, word: str
) -> None:
    failed = change().with_result(
        Result.ROLLED_BACK, (), bad=QuarantinedRelease(TWO, "it crashed", 1.0)
    )
    verdict = evaluate_channel_head(
        failed, ONE, head, dataclasses.replace(SPEC, condition=condition)
    )
    assert verdict.is_held_back is (word in ("quarantine", "is not in channel"))
    assert verdict.target == target
    assert word in verdict.reason


def test_a_quarantine_ends_when_the_channel_has_moved_on() -> None:
    """A release that a person has sent out, and that the channel never had, stays in it."""
    failed = change(head=TWO).with_result(
        Result.ROLLED_BACK, (), bad=QuarantinedRelease(TWO, "it crashed", 1.0)
    )
    assert failed.with_channel_head(TWO) is failed
    for head in (ONE, None):
        left = failed.with_channel_head(head)
        assert (left.quarantine, left.channel_head) == ((), ONE)
        assert evaluate_channel_head(left, ONE, TWO, SPEC).target == TWO
    assert change(failed, RolloutTarget(THREE), head=THREE).quarantine == ()
    by_hand = change(head=ONE).with_result(
        Result.ROLLED_BACK, (), bad=QuarantinedRelease(TWO, "it crashed", 1.0)
    )
    assert by_hand.with_channel_head(THREE) is by_hand
    assert change(by_hand, RolloutTarget(THREE), head=THREE).quarantine == by_hand.quarantine


def test_one_asks_the_depot_for_all_and_the_next_one_when_it_gets_no_answer() -> None:
    """The leader where there is one; who does not follow the channel asks nobody."""
    one, two, three = (
        records.member(key, strategy="rolling") for key in (records.ME, records.PEER, records.THIRD)
    )
    ids = [each.sys.member_id for each in (one, two, three)]
    assert choose_polling_member([one, two, three], "") == ids[0]
    assert choose_polling_member([one, two, three], ids[2]) == ids[2]
    assert (
        choose_polling_member(
            [dataclasses.replace(one, depot_unreachable=True), two, three], ids[0]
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
    assert choose_polling_member([dataclasses.replace(one, strategy="none"), two], "") == ids[1]
    assert choose_polling_member([], "") == ""


def test_a_host_that_may_soon_end_asks_for_all_only_if_no_other_can() -> None:
    one, two = (records.member(key, strategy="rolling") for key in (records.ME, records.PEER))
    ids = [each.sys.member_id for each in (one, two)]
    assert choose_polling_member([one, two], "", {ids[0]}) == ids[1]
    assert choose_polling_member([one, two], "", ids) == ids[0]
    assert (
        choose_polling_member([one, dataclasses.replace(two, depot_unreachable=True)], "", {ids[0]})
        == ids[0]
    )


def test_a_group_whose_members_follow_different_channels_follows_none() -> None:
    """Else it would go to and fro with whoever is there."""
    one, two = (
        records.member(key, hostname=name, followed_channel=name)
        for key, name in ((records.ME, "dev"), (records.PEER, "stable"))
    )
    assert describe_channel_conflict([one, dataclasses.replace(two, followed_channel="dev")]) == ""
    assert "dev dev, stable stable" in describe_channel_conflict([one, two])


def test_a_channel_that_goes_back_is_followed_where_that_is_wanted() -> None:
    """Also in the middle of a change, which it supersedes."""
    going = change(head=TWO)
    stays, goes_back = (
        evaluate_channel_head(going, ONE, ONE, SPEC),
        evaluate_channel_head(going, ONE, ONE, TRACKS),
    )
    assert (stays.target, stays.is_held_back) == (None, True), "and the status says so"
    assert (goes_back.target, goes_back.is_rollback) == (ONE, True), "which waits for no window"
    assert evaluate_channel_head(None, TWO, ONE, TRACKS).target == ONE
    assert going.with_command("x", mode=Mode.PAUSED).open


def test_who_does_not_roll_or_is_pinned_does_not_follow_its_group() -> None:
    """And it can say so."""
    rolling = dataclasses.replace(SPEC, strategy=Strategy.ROLLING)
    assert explain_opt_out(rolling, RolloutTarget(TWO)) == ""
    assert "strategy is none" in explain_opt_out(SPEC, RolloutTarget(TWO))
    assert str(ONE) in explain_opt_out(dataclasses.replace(rolling, ident=ONE), RolloutTarget(TWO))
    assert explain_opt_out(
        dataclasses.replace(rolling, ident=Ident("t", "other")), RolloutTarget(TWO)
    )


def test_what_wants_an_approval_waits_for_a_person_except_on_its_way_back() -> None:
    """And what a person has to type is said; a channel that goes back in the middle of a change is
    followed at once.
    """
    careful = dataclasses.replace(TRACKS, policy=Policy(approve=True))
    verdict = evaluate_channel_head(None, ONE, TWO, careful)
    assert (verdict.target, verdict.is_held_back) == (None, True)
    assert "stead rollout start web.default --release t/web/1.0" in verdict.reason
    assert evaluate_channel_head(change(head=TWO), ONE, ONE, careful).target == ONE


def test_a_release_takes_the_configuration_along_that_is_on_its_way_and_the_other_way_round() -> (
    None
):
    """Both are kept, whichever was asked for last; the release before comes with the configuration
    before.
    """
    going = change(target=RolloutTarget(None, 5))
    assert change(going, RolloutTarget(TWO), going=going.target).target == RolloutTarget(TWO, 5)
    assert change(change(), RolloutTarget(None, 5), going=change().target).target == RolloutTarget(
        TWO, 5
    )
    both = change(target=RolloutTarget(TWO, 5))
    assert change(both, RolloutTarget(ONE), going=both.target).target == RolloutTarget(ONE, 0)


def test_what_a_person_rolled_back_does_not_come_again_from_the_channel() -> None:
    """Neither while the group goes back, nor when it is there: its head is still the bad one."""
    done = change().with_result(Result.DONE, ())
    undone = build_undo_rollout(
        done,
        RolloutTarget(ONE, 0),
        candidates=[member(1), member(2)],
        change_id="y",
        by="ann",
        why="rollback by ann",
        proposed_at=0.0,
    )
    assert (undone.target, undone.base, undone.desired) == (
        RolloutTarget(TWO, 0),
        RolloutTarget(ONE, 0),
        RolloutTarget(ONE, 0),
    )
    assert evaluate_channel_head(undone, ONE, TWO, TRACKS).target is None
    bad = build_quarantine_entry(
        undone,
        RolloutDecision(RolloutAction.CLOSE, "rollback by ann", result=Result.ROLLED_BACK),
        1.0,
    )
    verdict = evaluate_channel_head(
        undone.with_result(Result.ROLLED_BACK, (), bad=bad), ONE, TWO, TRACKS
    )
    assert (verdict.target, verdict.is_held_back, "rollback by ann" in verdict.reason) == (
        None,
        True,
        True,
    )
    aborted = dataclasses.replace(change(), mode=Mode.BACK)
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
            change(),
            RolloutDecision(RolloutAction.CLOSE, "nobody is left", result=Result.ABORTED),
            1.0,
        )
        is None
    )


def test_where_a_person_has_sent_a_group_it_stays_until_the_channel_moves() -> None:
    """While it goes there and afterwards, also two releases back; what the channel brought before
    is no news.
    """
    sent = change(
        target=RolloutTarget(ONE),
        before=change(target=RolloutTarget(TWO), head=TWO).with_result(Result.DONE, ()),
    )
    assert sent.channel_head == TWO
    for now in (sent, sent.with_result(Result.DONE, ())):
        verdict = evaluate_channel_head(now, ONE, TWO, TRACKS)
        assert (
            verdict.target,
            verdict.is_held_back,
            "stead rollout start web.default" in verdict.reason,
        ) == (None, True, True)
        assert evaluate_channel_head(now, ONE, THREE, TRACKS).target == THREE
        assert evaluate_channel_head(now, ONE, TWO, TRACKS, has_moved=True).target == TWO, (
            "it was elsewhere and came back"
        )


def test_configuration_that_joins_a_release_waits_as_that_does() -> None:
    """Somebody has paused it, or it is urgent: that was said of the release, which is not to start
    by the way.
    """
    going = change().with_command("paused by ann", mode=Mode.PAUSED)
    joined = change(going, RolloutTarget(None, 7), going=going.target)
    assert (joined.target, joined.mode, joined.command_reason) == (
        RolloutTarget(TWO, 7),
        Mode.PAUSED,
        "paused by ann",
    )
    assert change(going, RolloutTarget(THREE), going=going.target).mode is Mode.FORWARD, (
        "another release is another wish"
    )
    assert change(
        dataclasses.replace(change(), urgent=True), RolloutTarget(None, 7), going=RolloutTarget(TWO)
    ).urgent


def test_the_last_good_state_is_found_behind_follow_ups() -> None:
    """A change that brought one host along is none that could be undone."""
    first = dataclasses.replace(
        change().with_result(Result.DONE, ()), revision_id=RevisionId(3, b"")
    )
    follow_up = dataclasses.replace(first, revision_id=RevisionId(6, b""), base=first.target)
    assert find_last_good_state([follow_up, first], follow_up.desired) == RolloutTarget(ONE, 0)
    assert find_last_good_state([follow_up], follow_up.desired) is None


def test_what_all_have_come_to_by_other_means_is_taken_note_of() -> None:
    """Only when everybody who had a part is here: one that was alone for a week does not speak for
    the group.
    """
    done = change().with_result(Result.DONE, ())
    newer = [member(number, runs=RolloutTarget(THREE, 0)) for number in (1, 2)]
    assert find_common_state(done, newer, []) == RolloutTarget(THREE, 0)
    assert find_common_state(done, [newer[0], member(2)], []) is None
    assert find_common_state(done, newer[:1], []) is None
    assert find_common_state(done, newer[:1], [newer[1].id]) == RolloutTarget(THREE, 0)
    assert (
        find_common_state(done, [newer[0], replace(newer[1], health=MemberHealth.DEAD)], []) is None
    )
    noted = change(done, RolloutTarget(THREE, 0), settled=True)
    assert noted.base == noted.target


def test_a_service_that_was_never_started_takes_the_last_good_state_also_without_a_strategy() -> (
    None
):
    """There is nothing that it would be taken from."""
    assert explain_opt_out(SPEC, RolloutTarget(TWO), is_first_start=True) == ""
    assert explain_opt_out(
        dataclasses.replace(SPEC, strategy=Strategy.AT_ONCE),
        RolloutTarget(TWO),
        is_first_start=True,
    )
    assert explain_opt_out(
        dataclasses.replace(SPEC, ident=ONE), RolloutTarget(TWO), is_first_start=True
    )


def test_a_host_takes_only_what_its_operator_said() -> None:
    """A document of the ring does not make it run another package, or another version than it was
    pinned to.
    """
    assert explain_spec_mismatch(ServiceSpec(ident=Ident("t", "web")), TWO) == ""
    assert explain_spec_mismatch(ServiceSpec(ident=Ident("t", "web", "1.0")), TWO) == ""
    assert "t/web/2.0" in explain_spec_mismatch(ServiceSpec(ident=Ident("t", "web", "2.0")), TWO)
    assert explain_spec_mismatch(ServiceSpec(ident=Ident("t", "other")), TWO)
    assert explain_spec_mismatch(ServiceSpec(ident=Ident("t", "other")), None) == ""


def test_the_status_of_a_service_names_a_release_that_failed_in_its_group() -> None:
    """Also before the member that follows the channel has said so."""
    failed = change().with_result(
        Result.ROLLED_BACK, (), bad=QuarantinedRelease(TWO, "it crashed", 1.0)
    )
    assert failed.find_quarantine_entry(TWO).reason == "it crashed"
    assert failed.find_quarantine_entry(ONE) is failed.find_quarantine_entry(None) is None
