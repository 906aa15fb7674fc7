"""Progress messages, which consist of text and an optional machine-readable event.

The frame is `{"say": text, "event": {"type": name, …}}`. A message with an event is still a
`str`, so code that only prints or forwards messages needs no special case.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from enum import StrEnum
from typing import Self

from msgspec import Struct, ValidationError, convert, field

from steadlib.errors import SteadError
from steadlib.messages import to_plain


class TrafficSummary(Struct, kw_only=True, frozen=True):
    """The requests that the new and the old instances of a rollout have handled on all hosts."""

    level: str  # A Level.
    requests: int
    errors: int
    old_requests: int
    old_errors: int

    @property
    def is_unverified(self) -> bool:
        return self.level == "unverified"

    def describe_counts(self, update: str = "the update") -> str:
        return (
            f"{self.errors} of {self.requests} requests failed since {update}, compared with "
            f"{self.old_errors} of {self.old_requests} before"
        )

    def describe(self, update: str = "the update") -> str:
        if not self.is_unverified:
            return self.describe_counts(update)
        if self.errors:
            return f"{self.describe_counts(update)}; too few requests to be sure of the cause"
        return (
            f"too few requests to verify {update} ({self.errors} of {self.requests} failed, "
            f"compared with {self.old_errors} of {self.old_requests} before)"
        )


class GroupState(StrEnum):
    """What a group of a changing fleet does while it has no rollout in progress."""

    QUEUED = "queued"  # Other groups change first, or the group has no hosts.
    STARTING = "starting"
    SETTLING = "settling"  # It runs, and waits for something else, such as a removal.
    FAILING = "failing"
    DONE = "done"


class RolloutEvent(Struct, tag="rollout", kw_only=True, omit_defaults=True, frozen=True):
    """The state of a rollout in progress, and of the host that it waits for."""

    state: str  # A RolloutState, or in a FleetEvent also a GroupState.
    host: str = ""
    step: str = ""  # The host's RolloutStep. It is empty if the host is unreachable.
    reason: str = ""  # The host's human-readable description of what it is doing.
    in_health_check: bool = False  # The host only waits for its health-check period to pass.
    can_skip: bool = False  # The host has been unreachable so long that skipping it is advised.
    # The hosts being updated, with their positions from 1.
    updating: dict[str, int] = field(default_factory=dict)
    finished: int = 0  # The number of hosts that have finished updating or rolling back.
    # The number of hosts in the rollout.
    total: int = 0
    traffic: TrafficSummary | None = None
    detail: str = ""  # In a FleetEvent, a sentence that says what the group waits for.
    is_blocked: bool = False  # Whether that wait probably needs the operator, if it lasts.

    @property
    def is_rolling_back(self) -> bool:
        return self.state == "turning back"

    @property
    def needs_operator(self) -> bool:
        return self.state in ("paused", "halted")

    @property
    def is_switching(self) -> bool:
        return self.step == "switching"


class FleetEvent(Struct, tag="fleet", frozen=True):
    """The progress of each group that a change of the fleet has affected so far, by its name."""

    groups: dict[str, RolloutEvent]


class WarningEvent(Struct, tag="warning", frozen=True, omit_defaults=True):
    """A marker for messages that clients should show even if they hide ordinary progress."""

    left_out: tuple[str, ...] = ()  # The hosts that a successful change has not updated.
    is_slow_start: bool = False


ProgressEvent = RolloutEvent | FleetEvent | WarningEvent


class Progress(str):
    """The text of a progress message, with its event."""

    __slots__ = ("event",)
    event: ProgressEvent

    def __new__(cls, text: str, event: ProgressEvent) -> Self:
        message = super().__new__(cls, text)
        message.event = event
        return message


def warning(text: str, *, left_out: tuple[str, ...] = ()) -> Progress:
    return Progress(f"warning: {text}", WarningEvent(left_out))


def get_event(message: str) -> ProgressEvent | None:
    return message.event if isinstance(message, Progress) else None


def encode_progress(message: str) -> dict[str, object]:
    if isinstance(message, Progress):
        return {"say": str(message), "event": to_plain(message.event)}
    return {"say": message}


def decode_progress(frame: Mapping[str, object]) -> str:
    """Return the message in a frame. An event that this version cannot read is dropped."""
    text = str(frame["say"])
    event = _decode_event(frame.get("event"))
    return text if event is None else Progress(text, event)


def _decode_event(value: object) -> ProgressEvent | None:
    event: ProgressEvent | None = None
    with suppress(ValidationError):
        event = convert(value, ProgressEvent)
    return event


@contextmanager
def reporting_published(description: str, say: Callable[[str], None]) -> Iterator[None]:
    """Say what a command has already done if one of its remaining steps fails."""
    try:
        yield
    except SteadError:
        say(warning(f"{description}, but a later step of the command has failed"))
        raise
