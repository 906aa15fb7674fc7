"""Decide how CloudWatch alarms affect a rollout. alarm_reader.py fetches them.

- No member begins its update while an alarm is in the ALARM state. INSUFFICIENT_DATA does not
  block, because an alarm on errors has no data while there are no errors.
- No member begins while the alarms are unread or unreadable, or while one of them does not exist.
  These conditions never count as failures.
- An alarm that fires after the first member has begun counts as a failure, but one that was already
  firing does not. All alarms together count as at most one failure.
- An urgent rollout does not wait for alarms, because it may be the fix. `stead rollout start --now`
  makes a waiting rollout urgent.
"""

from __future__ import annotations

from datetime import UTC, datetime
from enum import StrEnum
from typing import Final

from msgspec import Struct

from steadlib.errors import InputError
from steadlib.limits import (
    RING_FACT_MAX,
    ROLLOUT_ALARM_TEXT_MAX,
    ROLLOUT_ALARMS_MAX,
    ROLLOUT_ID_MAX,
    ROLLOUT_REASON_MAX,
)
from steadlib.wire import decode_map, encode
from supervisor.base.text import coerce_timestamp, one_line

FACT: Final = "alarms/"  # The key prefix under which a member publishes its reading in the ring.


class AlarmState(StrEnum):
    """A CloudWatch alarm state, or MISSING if no alarm has that name."""

    OK = "OK"
    ALARM = "ALARM"
    INSUFFICIENT_DATA = "INSUFFICIENT_DATA"
    MISSING = "missing"


class Alarm(Struct, frozen=True):
    """The state of one alarm.

    `since` is the Unix time of the last state change by CloudWatch's clock, or 0 if unknown.
    `reason` is the reason that CloudWatch reports.
    """

    name: str
    state: AlarmState
    since: float = 0.0
    reason: str = ""

    def __str__(self) -> str:
        if self.state is AlarmState.MISSING:
            return f"alarm {self.name} does not exist in this region"
        text = f"alarm {self.name} is in {self.state}"
        if self.since:
            text += f" since {datetime.fromtimestamp(self.since, UTC):%H:%M:%S} UTC"
        if self.reason:
            text += f": {self.reason}"
        return text


class RolloutAlarmReading(Struct, frozen=True, kw_only=True):
    """A rollout's alarms as one member read them at the time `read_at`.

    The reading is published under `member/<id>/alarms/<service.group>`. `read_error` is the error
    message if the alarms could not be read. It is stored under the key "trouble", and `rollout_id`
    under "change".
    """

    rollout_id: str
    read_at: float
    alarms: tuple[Alarm, ...] = ()
    read_error: str = ""

    def has_same_content(self, other: RolloutAlarmReading | None) -> bool:
        """Return whether two readings are equal apart from their timestamps."""
        return (
            other is not None
            and self.rollout_id == other.rollout_id
            and self.alarms == other.alarms
            and self.read_error == other.read_error
        )

    def body(self) -> bytes:
        alarms = [
            [
                alarm.name,
                str(alarm.state),
                alarm.since,
                one_line(alarm.reason, ROLLOUT_ALARM_TEXT_MAX),
            ]
            for alarm in self.alarms
        ]
        return encode(
            {
                "change": self.rollout_id,
                "at": self.read_at,
                "alarms": alarms,
                "trouble": one_line(self.read_error, ROLLOUT_REASON_MAX),
            }
        )

    @classmethod
    def parse(cls, body: bytes) -> RolloutAlarmReading | None:
        """Decode a reading, or return None if it is invalid or from a newer version."""
        try:
            value = decode_map(body, subject="alarms", limit=RING_FACT_MAX)
            rows = value.get("alarms")
            if not isinstance(rows, list) or len(rows) > ROLLOUT_ALARMS_MAX:
                return None
            alarms = [
                Alarm(
                    one_line(str(name), ROLLOUT_ALARM_TEXT_MAX),
                    AlarmState(state),
                    coerce_timestamp(since),
                    one_line(str(reason), ROLLOUT_ALARM_TEXT_MAX),
                )
                for name, state, since, reason in rows
            ]
        except InputError, ValueError, TypeError:
            return None
        return cls(
            rollout_id=str(value.get("change"))[:ROLLOUT_ID_MAX],
            read_at=coerce_timestamp(value.get("at")),
            alarms=tuple(alarms),
            read_error=one_line(str(value.get("trouble") or ""), ROLLOUT_REASON_MAX),
        )


def find_alarm_blocker(names: tuple[str, ...], reading: RolloutAlarmReading | None) -> str:
    """Return why the alarms block further updates, or an empty string if they do not."""
    if not names:
        return ""
    if reading is None:
        if len(names) > 1:
            return "the alarms have not been read yet"
        return f"alarm {names[0]} has not been read yet"
    if reading.read_error:
        return f"the alarms cannot be read: {reading.read_error}"
    for alarm in reading.alarms:
        if alarm.state in (AlarmState.ALARM, AlarmState.MISSING):
            return str(alarm)
    return ""


def find_alarm_failure(reading: RolloutAlarmReading | None, first_turn_at: float) -> str:
    """Describe the alarm that counts as a rollout failure, or return an empty string.

    `first_turn_at` is the time at which the first member began its update, or 0 if none has.
    """
    if reading is None or not first_turn_at:
        return ""
    for alarm in reading.alarms:
        if alarm.state is AlarmState.ALARM and alarm.since > first_turn_at:
            return str(alarm)
    return ""


def format_alarms(reading: RolloutAlarmReading | None) -> str:
    """Format all alarms and their states on one line."""
    if reading is None:
        return ""
    return ", ".join(f"{alarm.name} {alarm.state}" for alarm in reading.alarms)
