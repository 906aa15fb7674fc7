"""Which member reads the alarms of a rollout, how often, and what it publishes."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from steadlib.errors import UnavailableError
from supervisor.cluster.rollout.core.alarms import AlarmState
from supervisor.cluster.rollout.core.document import Result
from supervisor.model.groups.facts import HostVersion
from tests.support.rollouts.alarms import WITH_ALARMS, Place
from tests.support.rollouts.situations import IDS


def test_one_member_reads_them_now_and_then_until_the_rollout_ends() -> None:
    place = Place()
    reading = place.look()
    assert reading is not None
    assert [(each.name, each.state, each.since) for each in reading.alarms] == [
        ("errors", AlarmState.ALARM, 50.0),
        ("gone", AlarmState.MISSING, 0.0),
    ]
    assert place.look() == reading
    assert place.calls == 1
    place.change = replace(WITH_ALARMS, result=Result.DONE)
    assert place.look() is None
    other = Place(reader=IDS[2])
    assert (other.look(), other.calls) == (None, 0)


def test_a_member_that_does_not_know_alarms_reads_none() -> None:
    """The next one reads them."""
    second = Place(me=IDS[1])
    assert second.look() is None
    second.versions[IDS[0]] = HostVersion("0.1.0", frozenset())
    assert second.look() is not None


def test_they_are_read_on_after_one_that_the_budget_bears() -> None:
    """Otherwise no further turn would begin."""
    place = Place()
    place.change = replace(WITH_ALARMS, alarm_reason="alarm errors is in ALARM")
    assert place.look() is not None


def test_what_cannot_be_read_is_published() -> None:
    def refuse() -> dict[str, Any]:
        raise UnavailableError("AWS cloudwatch:DescribeAlarms", "no answer")

    place = Place()
    place.answer = refuse
    reading = place.look()
    assert reading is not None
    assert "no answer" in reading.read_error
