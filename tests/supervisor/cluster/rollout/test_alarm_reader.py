"""Tests for `AlarmReader`: which member polls a rollout's cloud alarms, and what it publishes."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from steadlib.errors import UnavailableError
from supervisor.cluster.rollout.core.alarms import AlarmState
from supervisor.cluster.rollout.core.document import Result
from tests.support.rollouts.alarms import WITH_ALARMS, FakeAlarmHost
from tests.support.rollouts.decision_inputs import IDS


def test_one_member_polls_alarms_periodically_until_the_rollout_ends() -> None:
    host = FakeAlarmHost()
    reading = host.poll()
    assert reading is not None
    # The rollout watches two alarms. In the fake cloud, one fires and the other does not exist.
    assert [(alarm.name, alarm.state, alarm.since) for alarm in reading.alarms] == [
        ("errors", AlarmState.ALARM, 50.0),
        ("gone", AlarmState.MISSING, 0.0),
    ]
    # An immediate second poll does not call the cloud again.
    assert host.poll() == reading
    assert host.calls == 1
    host.rollout = replace(WITH_ALARMS, result=Result.DONE)
    assert host.poll() is None
    # A host does not poll if another member is the designated reader.
    other_host = FakeAlarmHost(reader=IDS[2])
    assert (other_host.poll(), other_host.calls) == (None, 0)


def test_polling_continues_after_an_alarm_has_fired() -> None:
    """Otherwise no further member could update when the failure budget covers the alarm."""
    host = FakeAlarmHost()
    host.rollout = replace(WITH_ALARMS, alarm_reason="alarm errors is in ALARM")
    assert host.poll() is not None


def test_read_error_is_published() -> None:
    def raise_unavailable() -> dict[str, Any]:
        raise UnavailableError("AWS cloudwatch:DescribeAlarms", "no answer")

    host = FakeAlarmHost()
    host.get_response = raise_unavailable
    reading = host.poll()
    assert reading is not None
    assert "no answer" in reading.read_error
