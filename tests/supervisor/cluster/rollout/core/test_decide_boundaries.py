"""The boundaries of the rules in decide.py, and the facts that each decision's reason gives.

tests/support/rollouts/decision_inputs.py explains the sample rollout.
"""

from dataclasses import replace

import pytest
from msgspec import structs

from supervisor.cluster.rollout.core.decision import RolloutAction as Action
from supervisor.cluster.rollout.core.document import Mode, Result, RolloutOutcome, RosterEntry
from supervisor.cluster.rollout.core.group_actions import REBOOT_WAIT_S
from supervisor.cluster.rollout.core.progress import View
from supervisor.cluster.rollout.core.steps import RevisionId, RunningState
from supervisor.cluster.rollout.core.steps import RolloutStep as Step
from supervisor.gossip.messages import MemberHealth
from supervisor.model.spec.update_policy import AbsentPolicy, Amount
from tests.support.explanations import assert_mentions
from tests.support.rollouts.decision_inputs import (
    DONE,
    H1,
    H2,
    H3,
    IDS,
    NEW,
    OLD,
    PREPARED,
    ROLLOUT,
    decide_for,
    local_member,
    report,
    view,
    with_policy,
    with_report,
)

BASE, TARGET = RunningState.BASE, RunningState.TARGET
EARLIER = RevisionId(4, b"")
DOWN, STOPPED = report(Step.PREPARED, serving=False), report(Step.NOT_STARTED)
FAILED, WITHDRAWN = report(Step.FAILED, failed=True, reason="crash"), report(Step.WITHDRAWN)
CANCELLED = replace(ROLLOUT, mode=Mode.BACK, command_reason="ann")
FINISHED = replace(ROLLOUT, result=Result.DONE)


def assert_decision(decision, action, *facts):
    assert decision.action is action
    assert_mentions(decision.reason, *facts)


@pytest.mark.parametrize(
    ("inputs", "action", "facts"),
    [
        (
            {"at": BASE, "lacks_baseline": True, "traffic_wait": "measuring"},
            Action.WAIT,
            ["measuring"],
        ),
        ({"at": BASE, "lacks_baseline": True, "active_s": 20}, Action.FAIL, [20]),
        ({"at": BASE, "is_restarting_base": True}, Action.WAIT, [OLD, NEW]),
        ({"is_restarting_base": True}, Action.SWITCH_BACK, [OLD, NEW]),
        ({"should_run": False}, Action.WITHDRAW, []),
        ({"served_s": 1, "held_s": 2}, Action.DONE, [3]),
        ({"served_s": 0, "held_s": 3}, Action.WAIT, [0, 3]),
        ({"served_s": 9, "passed_checks": 2}, Action.WAIT, [9, 2]),
        ({"served_s": 9, "passed_checks": 3}, Action.DONE, []),
        ({"served_s": 9, "traffic_wait": "counting"}, Action.WAIT, [9, "counting"]),
        ({"served_s": 9, "serving": False}, Action.WAIT, []),
        ({"served_s": 2, "active_s": 20}, Action.FAIL, [2, 20]),
        ({"wait_reason": "port", "active_s": 20}, Action.FAIL, ["port"]),
    ],
)
def test_a_switching_member(inputs, action, facts):
    assert_decision(decide_for(local_member(Step.SWITCHING, **inputs)), action, *facts)


@pytest.mark.parametrize(
    ("served_s", "action", "facts"), [(1, Action.WAIT, [1.8]), (2, Action.DONE, [1.8, 1.2])]
)
def test_a_warm_up_can_shorten_the_health_check_period(served_s, action, facts):
    member = local_member(Step.SWITCHING, served_s=served_s, warmed_s=1.23)
    state = structs.replace(member.local_state, policy=with_policy(count_warm_up=True).policy)
    assert_decision(decide_for(structs.replace(member, local_state=state)), action, *facts)
    assert "1.2" not in decide_for(structs.replace(member, served_s=3)).reason


@pytest.mark.parametrize(
    ("inputs", "history", "action", "facts"),
    [
        ({"served_s": 0.1}, {"reason": "crash"}, Action.REVERTED, ["crash"]),
        ({}, {}, Action.WAIT, [OLD]),
        ({"active_s": 20}, {}, Action.REVERTED, [OLD]),
        ({}, {"never_served": True}, Action.WAIT, []),
        ({"failure_reason": "crash"}, {"never_served": True}, Action.REVERTED, ["crash"]),
        ({"failure_reason": "crash"}, {"fails_with_base": True}, Action.REVERTED, ["crash"]),
    ],
)
def test_a_reverting_member(inputs, history, action, facts):
    member = with_report(local_member(Step.REVERTING, **{"served_s": 0} | inputs), **history)
    assert_decision(decide_for(member), action, *facts)


@pytest.mark.parametrize(
    ("inputs", "action", "facts"),
    [
        ({"at": TARGET, "served_s": 0}, Action.BEGIN, [1, 3]),
        ({"at": TARGET, "serving": False}, Action.BEGIN, []),
        ({"at": TARGET, "served_s": 1}, Action.WAIT, [1, 3]),
        ({"at": TARGET, "served_s": 3}, Action.DONE, []),
        ({"spec_mismatch_reason": "pinned"}, Action.WITHDRAW, ["pinned"]),
        ({"should_run": False}, Action.WITHDRAW, []),
        ({"revision_id": EARLIER}, Action.ACKNOWLEDGE, [5, NEW, "a fix"]),
        ({"is_leader": True}, Action.REORDER, ["h1"]),
        ({"is_leader": True, "serving": False}, Action.BEGIN, []),
    ],
)
def test_the_first_prepared_member(inputs, action, facts):
    decision = decide_for(local_member(Step.PREPARED, **inputs), proposal_reason="a fix")
    assert_decision(decision, action, *facts)


@pytest.mark.parametrize(
    ("inputs", "fact"),
    [
        ({"requested_preparation": None}, NEW),
        ({"is_preparation_done": False}, NEW),
        ({"is_preparation_done": False, "wait_reason": "depot"}, "depot"),
    ],
)
def test_a_member_prepares_the_target(inputs, fact):
    decision = decide_for(local_member(Step.PREPARING, **inputs))
    assert_decision(decision, Action.PREPARE, fact)
    assert decision.state == NEW


@pytest.mark.parametrize(
    ("first", "health", "facts"),
    [
        (report(Step.PREPARING, reason="depot"), {}, ["depot"]),
        (report(Step.SWITCHING, revision_id=EARLIER), {}, [Step.SWITCHING, 4]),
        (report(Step.SWITCHING), {}, [Step.SWITCHING]),
        (DONE, {H1: MemberHealth.DEAD}, [1]),
    ],
)
def test_a_waiting_member_names_its_blocker(first, health, facts):
    decision = decide_for(local_member(Step.PREPARED, number=H3), view(first, DONE, health=health))
    assert_decision(decision, Action.WAIT, "h1", *facts)


@pytest.mark.parametrize(
    ("canary", "number", "first", "action"),
    [
        (1, H1, PREPARED, Action.BEGIN),
        (1, H3, DONE, Action.BEGIN),
        (2, H2, PREPARED, Action.BEGIN),
        (2, H3, DONE, Action.WAIT),
        (3, H3, PREPARED, Action.BEGIN),
    ],
)
def test_only_other_members_wait_for_the_canaries(canary, number, first, action):
    rollout = with_policy(canary=canary, max_unavailable=Amount(100, percent=True))
    member = local_member(Step.PREPARED, number=number)
    assert_decision(decide_for(member, view(first, PREPARED, PREPARED), rollout), action)


@pytest.mark.parametrize(
    ("number", "group", "action", "position"),
    [
        (H2, view(DONE, None, PREPARED), Action.REORDER, H3),
        (H3, view(DONE, report(Step.SWITCHING)), Action.WAIT, None),
        (H2, view(DONE, None, PREPARED, health={H3: MemberHealth.DEAD}), Action.BEGIN, None),
        (H2, view(DONE, None, PREPARED, health={H1: MemberHealth.DEAD}), Action.BEGIN, None),
        (H2, view(DONE, None, PREPARED, health={H1: MemberHealth.DEPARTED}), Action.REORDER, H3),
    ],
)
def test_the_leader_yields_unless_that_would_stall_the_rollout(number, group, action, position):
    leader = local_member(Step.PREPARED, number=number, is_leader=True)
    decision = decide_for(leader, group, with_policy(max_unavailable=Amount(2)))
    assert (decision.action, decision.position) == (action, position)


@pytest.mark.parametrize(
    ("member", "group", "action", "facts"),
    [
        (local_member(Step.SWITCHING), view(), Action.REVERT, ["ann"]),
        (local_member(Step.DONE, at=BASE), view(), Action.STOP, ["ann"]),
        (local_member(Step.DONE), view(DONE, DONE, DONE), Action.WAIT, ["h2", "h3", "ann"]),
        (local_member(Step.DONE), view(DONE, DONE, STOPPED), Action.WAIT, ["h2"]),
        (local_member(Step.DONE, serving=False), view(DONE, DONE, DONE), Action.REVERT, ["ann"]),
        (local_member(Step.DONE), view(DONE, PREPARED, STOPPED), Action.WAIT, ["h2"]),
        (
            local_member(Step.DONE),
            view(DONE, STOPPED, report(Step.PREPARED, at=TARGET)),
            Action.WAIT,
            ["h3"],
        ),
        (
            local_member(Step.DONE),
            view(DONE, report(Step.REVERTED, serving=False), STOPPED),
            Action.WAIT,
            ["h2"],
        ),
        (local_member(Step.DONE, is_leader=True), view(DONE, STOPPED, PREPARED), Action.REVERT, []),
        (local_member(Step.FAILED, at=TARGET), view(None, STOPPED, STOPPED), Action.REVERT, []),
    ],
)
def test_a_member_of_a_cancelled_rollout(member, group, action, facts):
    assert_decision(decide_for(member, group, CANCELLED), action, *facts)


def test_a_member_that_fails_to_catch_up_has_nothing_to_roll_back_to():
    member = local_member(Step.FAILED, at=RunningState.OTHER, failed=True)
    assert decide_for(member, view(None, STOPPED, STOPPED), base=NEW).result is Result.ROLLED_BACK


def test_a_group_that_has_never_served_keeps_its_failed_target():
    waiting, stopped = (structs.replace(item, never_served=True) for item in (DOWN, STOPPED))
    member = with_report(local_member(Step.SWITCHING, failure_reason="crash"), never_served=True)
    group = view(None, waiting, waiting)
    assert_decision(decide_for(member, group), Action.FAIL_AND_STAY, "crash")
    for rollout in (None, FINISHED, replace(ROLLOUT, base_proven=True)):
        assert_decision(decide_for(member, group, rollout), Action.FAIL, "crash")
    member = with_report(member, step=Step.FAILED, failed=True, reason="crash")
    assert_decision(decide_for(member, group), Action.WAIT, NEW)
    decision = decide_for(member, view(None, stopped, stopped))
    assert_decision(decision, Action.CLOSE, "h1", "crash")
    assert decision.result is Result.FAILED


@pytest.mark.parametrize("rollout", [None, FINISHED, replace(ROLLOUT, attempt=2)])
def test_a_traffic_check_ignores_failures_outside_its_attempt(rollout):
    member = local_member(Step.SWITCHING, number=H2, is_checking_traffic=True)
    assert_decision(decide_for(member, view(FAILED), rollout), Action.WAIT)


@pytest.mark.parametrize(
    ("inputs", "failed_host", "action", "fact"),
    [
        ({}, H1, Action.WAIT, OLD),
        ({}, H2, Action.FOLLOW_UP, OLD),
        ({"at": TARGET}, H2, Action.WAIT, NEW),
        ({"serving": False}, H2, Action.CATCH_UP, NEW),
        ({"out_of_rotation": True}, H2, Action.CATCH_UP, NEW),
        ({"opt_out_reason": "pinned"}, H2, Action.WAIT, "pinned"),
        ({"preparation_error": "no space"}, H2, Action.WAIT, "no space"),
        ({"preparation_error": "no space"}, H2, Action.WAIT, OLD),
    ],
)
def test_a_member_after_a_successful_rollout(inputs, failed_host, action, fact):
    outcomes = (RolloutOutcome(IDS[failed_host], "host", Step.FAILED, ""),)
    decision = decide_for(local_member(Step.FAILED, **inputs), view(), FINISHED, outcomes=outcomes)
    assert_decision(decision, action, fact)
    assert decision.out_of_rotation is ("out_of_rotation" in inputs)


def test_a_member_rests_without_a_rollout_or_a_running_service():
    member = local_member(Step.PREPARED, should_run=False)
    for rollout in (None, FINISHED):
        assert_decision(decide_for(member, view(), rollout), Action.WAIT)


@pytest.mark.parametrize(
    ("member", "action"),
    [
        (local_member(Step.WITHDRAWN), Action.FOLLOW_UP),
        (local_member(Step.WITHDRAWN, at=RunningState.OTHER), Action.CATCH_UP),
        (with_report(local_member(Step.WITHDRAWN), rollout_id="earlier"), Action.CATCH_UP),
        (local_member(Step.PREPARED), Action.CATCH_UP),
    ],
)
def test_a_skipped_host_needs_a_turn_only_if_it_has_returned_to_service(member, action):
    rollout = FINISHED.with_member_skipped(IDS[H1], "lost", absent=True)
    assert_decision(decide_for(member, view(), rollout), action, NEW)


@pytest.mark.parametrize(
    ("rollout", "result"),
    [(ROLLOUT, Result.ABORTED), (replace(ROLLOUT, revision_id=EARLIER), Result.ROLLED_BACK)],
)
def test_the_last_member_to_withdraw_remembers_the_failures_of_lost_hosts(rollout, result):
    lost = PREPARED if result is Result.ABORTED else FAILED
    group = view(None, WITHDRAWN, lost, health={H3: MemberHealth.DEPARTED})
    assert decide_for(local_member(Step.WITHDRAWN), group, rollout).result is result


@pytest.mark.parametrize(
    ("absent", "lost_s", "stopped", "skipped"),
    [
        (AbsentPolicy(60, Amount(2)), [60, 60], [], [1, 2]),
        (AbsentPolicy(60, Amount(2)), [59, 60], [], [2]),
        (AbsentPolicy(60, Amount(2)), [60] * 3, [], []),
        (AbsentPolicy(60, Amount(2)), [60] * 3, [3], [1, 2, 3]),
        (AbsentPolicy(60, Amount(20, percent=True)), [60] * 2, [], [1, 2]),
        (AbsentPolicy(60, Amount(29, percent=True)), [60] * 3, [], []),
        (AbsentPolicy(60, Amount(9)), [60] * 4, [], [1, 2, 3, 4]),
        (AbsentPolicy(60, Amount(9)), [60] * 5, [], []),
        (AbsentPolicy(9999, Amount(2)), [REBOOT_WAIT_S] * 2, [2], [2]),
        (AbsentPolicy(), [REBOOT_WAIT_S] * 2, [2], [2]),
        (AbsentPolicy(), [REBOOT_WAIT_S - 1], [1], []),
    ],
)
def test_which_of_ten_members_are_skipped(absent, lost_s, stopped, skipped):
    """`lost_s` says for how long the members from position 1 onward have been unreachable."""
    ids = [bytes([number]) * 16 for number in range(1, 11)]
    lost = dict(zip(ids[1:], lost_s, strict=False))
    group = View(
        health=dict.fromkeys(ids, MemberHealth.ALIVE) | dict.fromkeys(lost, MemberHealth.DEAD),
        unreachable_s=lost,
        stopped_supervisors=frozenset(ids[position] for position in stopped),
    )
    rollout = replace(
        with_policy(absent=absent), roster=tuple(RosterEntry(key, "h") for key in ids)
    )
    decision = decide_for(local_member(Step.PREPARED), group, rollout)
    members = filter(None, [decision.member, *dict(decision.also_skipped)])
    assert [ids.index(member) for member in members] == skipped
    assert (
        decide_for(local_member(Step.PREPARED, has_just_resumed=True), group, rollout).member
        is None
    )


@pytest.mark.parametrize(("lost_s", "action"), [(39, Action.WAIT), (40, Action.SKIP)])
def test_a_rollback_waits_for_a_turn_and_its_reversal(lost_s, action):
    group = replace(
        view(DONE, STOPPED, DONE, health={H3: MemberHealth.DEAD}), unreachable_s={IDS[H3]: lost_s}
    )
    assert_decision(decide_for(local_member(Step.DONE), group, CANCELLED), action)
