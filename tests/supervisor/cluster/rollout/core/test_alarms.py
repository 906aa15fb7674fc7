"""Alarms as a health gate: what delays a turn, what counts as a failure, and what does neither."""

from __future__ import annotations

import dataclasses

import pytest
from msgspec.structs import replace

from supervisor.cluster.rollout.core.alarms import (
    Alarm,
    AlarmState,
    RolloutAlarmReading,
    find_alarm_blocker,
    find_alarm_failure,
)
from supervisor.cluster.rollout.core.closing import build_revision
from supervisor.cluster.rollout.core.decision import RolloutAction, RolloutDecision
from supervisor.cluster.rollout.core.document import Mode, Result
from supervisor.cluster.rollout.core.progress import View
from supervisor.cluster.rollout.core.status import assess_rollout
from supervisor.cluster.rollout.core.steps import MemberReport, RolloutStep
from tests.support.rollouts.situations import (
    CHANGE,
    DONE,
    IDS,
    PREPARED,
    decided,
    me,
    report,
    view,
)

NAMES = ("errors",)


def reading(state: AlarmState, since: float = 50.0, trouble: str = "") -> RolloutAlarmReading:
    return RolloutAlarmReading(
        rollout_id="x",
        read_at=60.0,
        alarms=(Alarm("errors", state, since, "12 > 5"),),
        read_error=trouble,
    )


@pytest.mark.parametrize(
    ("found", "because"),
    [
        (None, "alarm errors has not been read yet"),
        (reading(AlarmState.OK), ""),
        (reading(AlarmState.INSUFFICIENT_DATA), ""),
        (reading(AlarmState.ALARM), "alarm errors is in ALARM since 00:00:50 UTC: 12 > 5"),
        (reading(AlarmState.MISSING), "alarm errors does not exist in this region"),
        (reading(AlarmState.OK, trouble="no answer"), "the alarms cannot be read: no answer"),
    ],
)
def test_what_delays_a_turn(found: RolloutAlarmReading | None, because: str) -> None:
    """Only without alarms nothing needs to be read."""
    assert find_alarm_blocker(NAMES, found) == because
    assert find_alarm_blocker((), found) == ""


def test_only_an_alarm_after_the_first_turn_is_a_failure() -> None:
    """Not one from before, and none that cannot be read."""
    assert find_alarm_failure(reading(AlarmState.ALARM), 40.0)
    assert not find_alarm_failure(reading(AlarmState.ALARM), 55.0)
    assert not find_alarm_failure(reading(AlarmState.ALARM), 0.0)
    assert not find_alarm_failure(reading(AlarmState.MISSING), 40.0)
    assert not find_alarm_failure(None, 40.0)


def test_a_reading_is_read_as_it_was_written() -> None:
    """Anything else counts as none."""
    made = reading(AlarmState.ALARM)
    assert RolloutAlarmReading.parse(made.body()) == made
    assert RolloutAlarmReading.parse(b"\x01") is None
    assert RolloutAlarmReading.parse(made.body().replace(b"ALARM", b"OTHER")) is None


def seen(*reports: MemberReport, state: AlarmState = AlarmState.ALARM) -> View:
    return dataclasses.replace(view(*reports), alarm_reading=reading(state))


def test_the_first_member_writes_the_alarm_and_then_all_go_back() -> None:
    """As after a failure of one member; a member that has not begun stays as it is."""
    done = replace(DONE, turn_began_at=40.0)
    first = me(RolloutStep.DONE)
    first = replace(
        first,
        local_state=replace(
            first.local_state, report=replace(first.local_state.report, turn_began_at=40.0)
        ),
    )
    decision = decided(first, seen(done, PREPARED, PREPARED))
    assert decision.action is RolloutAction.ALARM
    assert (
        decided(
            me(RolloutStep.PREPARED, number=1, turn_blocked_reason="alarm"),
            seen(done, PREPARED, PREPARED),
        ).action
        is RolloutAction.WAIT
    )
    # `closed` says otherwise
    assert (
        decided(me(RolloutStep.PREPARED), seen(PREPARED, PREPARED, PREPARED)).action
        is RolloutAction.BEGIN
    )

    alarmed = build_revision(
        CHANGE, decision, IDS[0], first.local_state, view(done, PREPARED, PREPARED), wall_s=60.0
    )
    assert "errors is in ALARM" in alarmed.alarm_reason
    assert (
        decided(me(RolloutStep.PREPARED, number=1), seen(done, PREPARED, PREPARED), alarmed).action
        is RolloutAction.STOP
    )
    stopped = report(RolloutStep.NOT_STARTED)
    back = decided(first, seen(done, stopped, stopped), alarmed)
    assert (back.action, back.reason) == (RolloutAction.REVERT, alarmed.alarm_reason)
    over = decided(
        me(RolloutStep.REVERTED), seen(report(RolloutStep.REVERTED), stopped, stopped), alarmed
    )
    assert (over.action, over.result) == (RolloutAction.CLOSE, Result.ROLLED_BACK)


def test_an_alarm_ends_a_turn_at_once() -> None:
    """The member serves errors, and may pass its health-check period all the same. A budget lets it
    finish.
    """
    switching = me(RolloutStep.SWITCHING, number=1)
    alarmed = dataclasses.replace(CHANGE, alarm_reason="alarm errors is in ALARM")
    budget = dataclasses.replace(
        alarmed, policy=dataclasses.replace(CHANGE.policy, failure_budget=1)
    )
    reports = view(DONE, report(RolloutStep.SWITCHING), PREPARED)
    assert decided(switching, reports, alarmed).action is RolloutAction.REVERT
    assert decided(switching, reports, budget).action is RolloutAction.WAIT


def test_a_member_that_ignores_alarms_pauses_the_rollout() -> None:
    """All versions know a pause. Whoever notices it writes it: the first member may be that one. An
    urgent rollout waits for no alarm.
    """
    seen = dataclasses.replace(
        view(PREPARED, PREPARED, PREPARED),
        version_conflict_reason="h3 runs Stead 0.1.0, which ignores --alarm",
    )
    decision = decided(me(RolloutStep.PREPARED), seen)
    assert decision.action is RolloutAction.PAUSE
    assert decided(me(RolloutStep.PREPARED, number=1), seen).action is RolloutAction.PAUSE
    assert decided(me(RolloutStep.PREPARED), seen, urgent=True).action is RolloutAction.BEGIN
    paused = build_revision(
        CHANGE, decision, IDS[0], me(RolloutStep.PREPARED).local_state, seen, wall_s=60.0
    )
    assert (paused.mode, paused.command_reason) == (Mode.PAUSED, decision.reason)
    assert (
        "stead sup upgrade on that host, then stead rollout resume web.default"
        in paused.command_reason
    )


def test_budget_and_auto_rollback_apply_to_alarms_too() -> None:
    """All alarms of a rollout are one failure."""
    alarmed = dataclasses.replace(CHANGE, alarm_reason="alarm errors is in ALARM")
    reports = view(DONE, PREPARED, PREPARED)
    budget = dataclasses.replace(
        alarmed, policy=dataclasses.replace(CHANGE.policy, failure_budget=1)
    )
    assert (
        decided(me(RolloutStep.PREPARED, number=1), reports, budget).action is RolloutAction.BEGIN
    )
    never = dataclasses.replace(
        alarmed, policy=dataclasses.replace(CHANGE.policy, auto_rollback=False)
    )
    halted: RolloutDecision = decided(me(RolloutStep.PREPARED, number=1), reports, never)
    assert halted.action is RolloutAction.WAIT
    assert (
        halted.reason
        == assess_rollout(never, reports, 0.0).reason
        == "alarm errors is in ALARM; auto-rollback is off"
    )
