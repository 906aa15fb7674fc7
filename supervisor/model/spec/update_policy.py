"""Parse a group's rollout settings from a spec, the command line or the ring.

A rollout updates the members of a service group in health-checked batches. The settings can also
arrive from other hosts in the ring.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from typing import Final

from msgspec import Struct

from steadlib.cli.duration import format_duration
from steadlib.errors import FormatError, InputError
from steadlib.fields import Fields
from steadlib.limits import ROLLOUT_ALARM_TEXT_MAX, ROLLOUT_ALARMS_MAX, ROLLOUT_UNPACKED_MEMBERS_MAX
from steadlib.schedules.schedule import read_duration
from steadlib.schedules.time_zone import find_time_zone
from supervisor.model.spec.error_counter import ErrorCounter
from supervisor.model.spec.setting import (
    FLAG,
    LIVE,
    Section,
    Setting,
    ValueType,
    collect_settings,
    one_of,
    read_settings,
    repeated,
)
from supervisor.model.spec.windows import Window

ROLLOUT_CANARY_MAX: Final = 64  # The maximum for both `canary` and `failure_budget`.
# The longest time for which a member can be observed before the next is updated. It covers a full
# daily load cycle.
ROLLOUT_MIN_HEALTHY_MAX_S: Final = 86_400.0
# The allowed range for a member's deadline and for the rollout's progress deadline.
ROLLOUT_DEADLINE_RANGE_S: Final = (1.0, 7 * 86_400.0)
# The minimum time for which a member must be unreachable before it is skipped. A host that is
# merely busy responds sooner.
ROLLOUT_ABSENT_MIN_S: Final = 60.0
ROLLOUT_WINDOWS_MAX: Final = 16  # The maximum number of update windows in a policy.
# Matches "skip-after 10m" or "skip-after 10m up to 10%".
ABSENT_PATTERN: Final = re.compile(r"skip-after (?P<delay>\S+)(?: up to (?P<share>\S+))?")


class Amount(Struct, frozen=True):
    """A number of members, or a percentage."""

    number: int
    percent: bool = False

    @classmethod
    def parse(cls, value: object, thing: str) -> Amount:
        """Parse a value such as `2`, `"2"` or `"25%"`."""
        text = str(value) if type(value) in (int, str) else ""
        number = text.removesuffix("%")
        percent = text.endswith("%")
        maximum = 100 if percent else ROLLOUT_UNPACKED_MEMBERS_MAX
        is_short_number = number.isascii() and number.isdecimal() and len(number) <= 3
        if not is_short_number or not 1 <= int(number) <= maximum:
            suggestion = (
                f"use a value such as 2 or 25%; for more than {ROLLOUT_UNPACKED_MEMBERS_MAX} "
                "members, use a percentage"
            )
            raise FormatError(
                f"{thing} {value!r}", "is not a valid member count or percentage", next=suggestion
            )
        return cls(int(number), percent)

    def count_for_group(self, total: int) -> int:
        """Return the count for a group of `total` members, at least 1 so rollouts can progress."""
        return max(1, total * self.number // 100 if self.percent else self.number)

    def __str__(self) -> str:
        return f"{self.number}%" if self.percent else str(self.number)


ONE_MEMBER: Final = Amount(1)


class AbsentPolicy(Struct, frozen=True):
    """The policy for unreachable members.

    A rollout skips a member that has been unreachable for `after_s`, or never if that is None.
    `share` limits how many members may be skipped.
    """

    after_s: float | None = None
    share: Amount = Amount(10, percent=True)

    @classmethod
    def parse(cls, text: object, thing: str) -> AbsentPolicy:
        """Parse a value such as `wait` or `skip-after 10m up to 10%`."""
        if text == "wait":
            return cls()
        match = ABSENT_PATTERN.fullmatch(text) if isinstance(text, str) else None
        if match is None:
            raise FormatError(
                f"{thing} {text!r}",
                "is not a valid value",
                next='use "wait" or a value such as "skip-after 10m up to 10%"',
            )
        after_s = read_duration(match["delay"], f"{thing}: skip-after")
        if after_s < ROLLOUT_ABSENT_MIN_S:
            raise FormatError(
                f"{thing} {text!r}",
                f"must be at least {format_duration(ROLLOUT_ABSENT_MIN_S)}, because a rollout "
                "step can take that long to finish",
            )
        share = Amount.parse(match["share"], thing) if match["share"] else Amount(10, percent=True)
        return cls(after_s, share)

    def __str__(self) -> str:
        if self.after_s is None:
            return "wait"
        return f"skip-after {format_duration(self.after_s)} up to {self.share}"


WAIT_FOR_ABSENT: Final = AbsentPolicy()


class TrafficCheck(StrEnum):
    """The responses for which a rollout fails. LATENCY includes ERRORS."""

    OFF = "off"
    ERRORS = "errors"
    LATENCY = "latency"


def _parse_count(value: object, label: str) -> int:
    number = value
    if isinstance(value, str) and value.isascii() and value.isdecimal() and len(value) < 9:
        number = int(value)
    if type(number) is not int or not 0 <= number <= ROLLOUT_CANARY_MAX:
        raise FormatError(
            f"{label} {value!r}", f"must be an integer from 0 to {ROLLOUT_CANARY_MAX}"
        )
    return number


def _parse_seconds(minimum: float, maximum: float, value: object, label: str) -> float:
    seconds = read_duration(value, label)
    if not minimum <= seconds <= maximum:
        minimum_text = format_duration(minimum) if minimum else "0s"
        raise FormatError(
            f"{label} {value!r}", f"is not between {minimum_text} and {format_duration(maximum)}"
        )
    return seconds


def _parse_alarms(value: object, label: str) -> tuple[str, ...]:
    if not isinstance(value, (list, tuple)) or len(value) > ROLLOUT_ALARMS_MAX:
        raise FormatError(label, f"is not a list of at most {ROLLOUT_ALARMS_MAX} names")
    for name in value:
        if (
            not isinstance(name, str)
            or len(name) > ROLLOUT_ALARM_TEXT_MAX
            or not (name.isascii() and name.isprintable())
        ):
            raise FormatError(
                f"{label} {name!r}",
                f"is not a valid alarm name (at most {ROLLOUT_ALARM_TEXT_MAX} ASCII characters)",
            )
    return tuple(dict.fromkeys(name for name in value if name))


def _parse_windows(value: object, label: str) -> tuple[Window, ...]:
    if not isinstance(value, (list, tuple)) or len(value) > ROLLOUT_WINDOWS_MAX:
        raise FormatError(label, f"is not a list of at most {ROLLOUT_WINDOWS_MAX} windows")
    try:
        return tuple(Window.parse(str(text)) for text in value if text)
    except InputError as error:
        raise FormatError(label, f"{error.thing} {error.cause}", next=error.next) from None


def _parse_error_counter(value: object, label: str) -> str:
    if value != "":
        ErrorCounter.parse(value, label)
    return str(value)


def _read_with[T](parse: Callable[[object, str], T]) -> Callable[[Fields, str], T]:
    return lambda table, key: parse(table.table[key], f"{table.subject}: {key}")


def _duration_between(minimum: float, maximum: float) -> ValueType[float]:
    parse = partial(_parse_seconds, minimum, maximum)
    return ValueType("duration", _read_with(parse), format_duration, "DURATION")


COUNT: Final = ValueType(
    f"integer from 0 to {ROLLOUT_CANARY_MAX}", _read_with(_parse_count), metavar="N"
)
AMOUNT: Final = ValueType(
    f"integer from 1 to {ROLLOUT_UNPACKED_MEMBERS_MAX}, or a percentage",
    _read_with(Amount.parse),
    str,
    "N|N%",
)
PERIOD: Final = _duration_between(0.0, ROLLOUT_MIN_HEALTHY_MAX_S)
DEADLINE: Final = _duration_between(*ROLLOUT_DEADLINE_RANGE_S)
WINDOWS: Final = repeated("TEXT", _read_with(_parse_windows))
ALARMS: Final = repeated("NAME", _read_with(_parse_alarms))
ABSENT: Final = ValueType("string", _read_with(AbsentPolicy.parse), str, "TEXT")
COUNTER: Final = ValueType("string", _read_with(_parse_error_counter), str, "NAME@PORT[/PATH]")
ROLLING: Final = Section.ROLLING


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """The settings for a group's rollouts. Durations are in seconds."""

    canary: int = Setting("canary", COUNT, 0, LIVE, ROLLING).with_help(
        "Number of canary members to update before the rest"
    )
    max_unavailable: Amount = Setting(
        "max_unavailable", AMOUNT, ONE_MEMBER, LIVE, ROLLING
    ).with_help("Maximum number of members that may be unavailable at once")
    min_healthy_s: float = Setting("min_healthy_time", PERIOD, 10.0, LIVE, ROLLING).with_help(
        "How long a member must stay healthy before the next one is updated"
    )
    deadline_s: float = Setting("deadline", DEADLINE, 300.0, LIVE, ROLLING).with_help(
        "Time limit for updating one member; must be longer than --min-healthy-time"
    )
    progress_s: float = Setting("progress_deadline", DEADLINE, 600.0, LIVE, ROLLING).with_help(
        "Halt a rollout that makes no progress for DURATION"
    )
    failure_budget: int = Setting("failure_budget", COUNT, 0, LIVE, ROLLING).with_help(
        "Number of members that may fail before the rollout is rolled back"
    )
    auto_rollback: bool = Setting("auto_rollback", FLAG, True, LIVE, ROLLING).with_help(
        "On failure, roll back automatically instead of halting until an operator intervenes"
    )
    windows: tuple[Window, ...] = Setting(
        "windows", WINDOWS, (), LIVE, ROLLING, "--window"
    ).with_help(
        'Time window in which updates may start, such as "mon-fri 09:00-17:00 UTC"',
        default="any time",
    )
    absent: AbsentPolicy = Setting("absent", ABSENT, WAIT_FOR_ABSENT, LIVE, ROLLING).with_help(
        'How to handle unreachable hosts: "wait", or a rule such as "skip-after 10m up to 10%", '
        "whose time must be at least 1m and at least twice --deadline"
    )
    approve: bool = Setting("approve", FLAG, False, LIVE, ROLLING).with_help(
        "Require `stead rollout start` before a new release in the channel is rolled out"
    )
    alarms: tuple[str, ...] = Setting("alarms", ALARMS, (), LIVE, ROLLING, "--alarm").with_help(
        "CloudWatch alarm to watch. While it is in ALARM, updates are delayed; if it fires during "
        "a rollout, the rollout is rolled back"
    )
    count_warm_up: bool = Setting("count_warm_up", FLAG, False, LIVE, ROLLING).with_help(
        "Count the warm-up toward --min-healthy-time"
    )
    traffic_check: TrafficCheck = Setting(
        "traffic_check", one_of(TrafficCheck), TrafficCheck.OFF, LIVE, ROLLING
    ).with_help(
        "Shift the reverse proxy's requests to each new instance in steps, and roll back if it "
        "fails clearly more often. latency also rolls back a clearly slower instance"
    )
    error_counter: str = Setting("error_counter", COUNTER, "", LIVE, ROLLING).with_help(
        "Prometheus counter of the service. Roll back if it grows clearly faster after the "
        "update; '' to clear"
    )

    def subtract_warm_up(self, warmed_s: float) -> float:
        """Return how long an instance must serve after a warm-up of `warmed_s`."""
        return max(0.0, self.min_healthy_s - warmed_s) if self.count_warm_up else self.min_healthy_s

    def as_single_batch(self) -> Policy:
        """Return the policy with which all members are updated together."""
        return replace(self, max_unavailable=Amount(100, percent=True))

    def to_table(self) -> dict[str, object]:
        """Return the non-default settings in the format that `read` accepts."""
        return {
            setting.key: setting.type.write(value)
            for name, setting in POLICY_SETTINGS.items()
            if (value := getattr(self, name)) != setting.default
        }

    to_wire = to_table

    @classmethod
    def from_wire(cls, value: object, subject: str) -> Policy:
        """Parse a policy from another host. Raise FormatError if it is invalid.

        Settings from newer versions are ignored, and unknown time zones are accepted.
        """
        if not isinstance(value, Mapping):
            raise FormatError(subject, "the update policy is not a table")
        return read({key: item for key, item in value.items() if key in POLICY_KEYS}, subject)

    def describe(self) -> str:
        """Return a one-line, human-readable summary."""
        period = format_duration(self.min_healthy_s)
        if self.count_warm_up:
            period += " including the warm-up"
        parts = [
            f"{self.max_unavailable} at a time",
            f"healthy for {period}, deadline {format_duration(self.deadline_s)}",
        ]
        if self.canary:
            parts.append(f"canary {self.canary}")
        if self.failure_budget:
            parts.append(f"failure budget {self.failure_budget}")
        if not self.auto_rollback:
            parts.append("no auto-rollback")
        if self.windows:
            parts.append(f"windows {'; '.join(map(str, self.windows))}")
        if self.alarms:
            parts.append(f"alarms {', '.join(self.alarms)}")
        if self.traffic_check is not TrafficCheck.OFF:
            parts.append(f"traffic check for {self.traffic_check}")
        if self.error_counter:
            parts.append(f"error counter {self.error_counter}")
        if self.absent != WAIT_FOR_ABSENT:
            parts.append(str(self.absent))
        if self.approve:
            parts.append("channel updates require approval")
        return ", ".join(parts)


DEFAULT_POLICY: Final = Policy()
POLICY_SETTINGS: Final = collect_settings(Policy)
POLICY_BY_KEY: Final = {setting.key: setting for setting in POLICY_SETTINGS.values()}
POLICY_KEYS: Final = frozenset(POLICY_BY_KEY)


def read(table: Mapping[str, object], thing: str, before: Policy | None = None) -> Policy:
    """Parse a policy table. Raise a FormatError that names any invalid key.

    Missing settings are taken from `before` or from the defaults.
    """
    if unknown := sorted(set(table) - POLICY_KEYS):
        raise FormatError(
            thing, f"unknown key {unknown[0]}", next=f"use one of {', '.join(sorted(POLICY_KEYS))}"
        )
    values = read_settings(POLICY_SETTINGS, Fields(table, thing))
    policy = replace(before, **values) if before else Policy(**values)
    if policy.deadline_s <= policy.min_healthy_s:
        raise FormatError(
            f"{thing}: deadline {format_duration(policy.deadline_s)}",
            f"must be longer than min_healthy_time ({format_duration(policy.min_healthy_s)}), or "
            "no update could succeed",
            next="set a longer --deadline",
        )
    return policy


def validate_policy(policy: Policy, subject: str) -> Policy:
    """Return a user's policy if this host can apply it, or raise FormatError."""
    for window in policy.windows:
        find_time_zone(window.zone)
    if policy.absent.after_s is not None and policy.absent.after_s < 2 * policy.deadline_s:
        raise FormatError(
            f"{subject}: absent {policy.absent}",
            f"must be at least twice the deadline of {format_duration(policy.deadline_s)}, "
            "because an unreachable host may need that long to update and roll back",
            next=(
                f'set absent = "skip-after {format_duration(2 * policy.deadline_s)} up to '
                f'{policy.absent.share}", or shorten the deadline'
            ),
        )
    return policy
