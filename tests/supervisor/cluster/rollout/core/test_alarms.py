"""Tests for cloud alarms as a rollout's health gate.

An alarm can delay a member's turn (its slot to update) or count as a failure of the rollout. `view`
takes the reports of three members in update order. `number` is the index of the member that
decides, and defaults to 0.
"""

from __future__ import annotations

import dataclasses

import pytest
from msgspec.structs import replace

from steadlib.limits import ROLLOUT_ALARMS_MAX
from supervisor.cluster.rollout.core.alarms import (
    Alarm,
    AlarmState,
    RolloutAlarmReading,
    find_alarm_blocker,
    find_alarm_failure,
)
from supervisor.cluster.rollout.core.closing import build_revision
from supervisor.cluster.rollout.core.decision import RolloutAction, RolloutDecision
from supervisor.cluster.rollout.core.document import Result
from supervisor.cluster.rollout.core.progress import View
from supervisor.cluster.rollout.core.status import assess_rollout
from supervisor.cluster.rollout.core.steps import MemberReport, RolloutStep
from tests.support.rollouts.decision_inputs import (
    DONE,
    IDS,
    PREPARED,
    ROLLOUT,
    decide_for,
    local_member,
    report,
    view,
)

ALARM_NAMES = ("errors",)


def make_reading(
    state: AlarmState, since: float = 50.0, read_error: str = ""
) -> RolloutAlarmReading:
    """Return a reading in which the alarm entered `state` at time `since`."""
    return RolloutAlarmReading(
        rollout_id="x",
        read_at=60.0,
        alarms=(Alarm("errors", state, since, "12 > 5"),),
        read_error=read_error,
    )


@pytest.mark.parametrize(
    ("alarm_reading", "expected_reason"),
    [
        (None, "alarm errors has not been read yet"),
        (make_reading(AlarmState.OK), ""),
        (make_reading(AlarmState.INSUFFICIENT_DATA), ""),
        (make_reading(AlarmState.ALARM), "alarm errors is in ALARM since 00:00:50 UTC: 12 > 5"),
        (make_reading(AlarmState.MISSING), "alarm errors does not exist in this region"),
        (
            make_reading(AlarmState.OK, read_error="no answer"),
            "the alarms cannot be read: no answer",
        ),
    ],
)
def test_turn_is_blocked_by_firing_missing_or_unreadable_alarm(
    alarm_reading: RolloutAlarmReading | None, expected_reason: str
) -> None:
    """A rollout without alarms is never blocked."""
    assert find_alarm_blocker(ALARM_NAMES, alarm_reading) == expected_reason
    assert find_alarm_blocker((), alarm_reading) == ""


def test_only_an_alarm_after_the_first_turn_is_a_failure() -> None:
    """An alarm that was already firing, or that cannot be read, is not caused by the rollout."""
    # The alarm fires at time 50. A `first_turn_at` of 0 means that no turn has begun.
    assert find_alarm_failure(make_reading(AlarmState.ALARM), first_turn_at=40.0)
    assert not find_alarm_failure(make_reading(AlarmState.ALARM), first_turn_at=55.0)
    assert not find_alarm_failure(make_reading(AlarmState.ALARM), first_turn_at=0.0)
    assert not find_alarm_failure(make_reading(AlarmState.MISSING), first_turn_at=40.0)
    assert not find_alarm_failure(None, first_turn_at=40.0)


def test_alarm_reading_round_trips_and_invalid_data_parses_as_none() -> None:
    original = make_reading(AlarmState.ALARM)
    assert RolloutAlarmReading.parse(original.body()) == original
    assert RolloutAlarmReading.parse(b"\x01") is None
    assert RolloutAlarmReading.parse(original.body().replace(b"ALARM", b"OTHER")) is None


def view_with_alarm(*reports: MemberReport, state: AlarmState = AlarmState.ALARM) -> View:
    return dataclasses.replace(view(*reports), alarm_reading=make_reading(state))


def test_first_member_records_the_alarm_and_the_group_rolls_back() -> None:
    """An alarm acts like a member failure. Members that have not started stay unchanged."""
    # The alarm fires at time 50, after the first member has begun its turn.
    done = replace(DONE, turn_began_at=40.0)
    first = local_member(RolloutStep.DONE)
    first = replace(
        first,
        local_state=replace(
            first.local_state, report=replace(first.local_state.report, turn_began_at=40.0)
        ),
    )
    decision = decide_for(first, view_with_alarm(done, PREPARED, PREPARED))
    assert decision.action is RolloutAction.ALARM
    assert (
        decide_for(
            local_member(RolloutStep.PREPARED, number=1, turn_blocked_reason="alarm"),
            view_with_alarm(done, PREPARED, PREPARED),
        ).action
        is RolloutAction.WAIT
    )
    # Before the first turn, an alarm only blocks turns, through `turn_blocked_reason`.
    assert (
        decide_for(
            local_member(RolloutStep.PREPARED), view_with_alarm(PREPARED, PREPARED, PREPARED)
        ).action
        is RolloutAction.BEGIN
    )

    # Once the alarm is recorded in the rollout, the waiting members stop.
    alarmed = build_revision(
        ROLLOUT, decision, IDS[0], first.local_state, view(done, PREPARED, PREPARED), wall_s=60.0
    )
    assert "errors is in ALARM" in alarmed.alarm_reason
    assert (
        decide_for(
            local_member(RolloutStep.PREPARED, number=1),
            view_with_alarm(done, PREPARED, PREPARED),
            alarmed,
        ).action
        is RolloutAction.STOP
    )
    # The updated member then reverts and closes the rollout.
    stopped = report(RolloutStep.NOT_STARTED)
    revert_decision = decide_for(first, view_with_alarm(done, stopped, stopped), alarmed)
    assert (revert_decision.action, revert_decision.reason) == (
        RolloutAction.REVERT,
        alarmed.alarm_reason,
    )
    close_decision = decide_for(
        local_member(RolloutStep.REVERTED),
        view_with_alarm(report(RolloutStep.REVERTED), stopped, stopped),
        alarmed,
    )
    assert (close_decision.action, close_decision.result) == (
        RolloutAction.CLOSE,
        Result.ROLLED_BACK,
    )


def test_alarm_reverts_an_updating_member_unless_the_failure_budget_covers_it() -> None:
    """A member that serves errors could still pass its health-check period."""
    switching = local_member(RolloutStep.SWITCHING, number=1)
    alarmed = dataclasses.replace(ROLLOUT, alarm_reason="alarm errors is in ALARM")
    with_budget = dataclasses.replace(
        alarmed, policy=dataclasses.replace(ROLLOUT.policy, failure_budget=1)
    )
    reports = view(DONE, report(RolloutStep.SWITCHING), PREPARED)
    assert decide_for(switching, reports, alarmed).action is RolloutAction.REVERT
    assert decide_for(switching, reports, with_budget).action is RolloutAction.WAIT


def test_budget_and_auto_rollback_apply_to_alarms_too() -> None:
    """All alarms of a rollout together count as one failure."""
    alarmed = dataclasses.replace(ROLLOUT, alarm_reason="alarm errors is in ALARM")
    reports = view(DONE, PREPARED, PREPARED)
    with_budget = dataclasses.replace(
        alarmed, policy=dataclasses.replace(ROLLOUT.policy, failure_budget=1)
    )
    assert (
        decide_for(local_member(RolloutStep.PREPARED, number=1), reports, with_budget).action
        is RolloutAction.BEGIN
    )
    without_auto_rollback = dataclasses.replace(
        alarmed, policy=dataclasses.replace(ROLLOUT.policy, auto_rollback=False)
    )
    halted: RolloutDecision = decide_for(
        local_member(RolloutStep.PREPARED, number=1), reports, without_auto_rollback
    )
    assert halted.action is RolloutAction.WAIT
    assert (
        halted.reason
        == assess_rollout(without_auto_rollback, reports, stalled_s=0.0).reason
        == "alarm errors is in ALARM; auto-rollback is off"
    )


def test_a_reading_with_the_most_alarms_round_trips() -> None:
    reading = make_reading(AlarmState.ALARM, read_error="throttled")
    full = replace(reading, alarms=reading.alarms * ROLLOUT_ALARMS_MAX)
    assert RolloutAlarmReading.parse(full.body()) == full
