"""Detect the events in a ring that operators are notified about.

Every host that can send notifications compares the ring's current state with the previous one, so
all hosts detect the same events. event_sender.py decides which host sends them.

The start and the resolution of an incident are also events. See incidents.py and alerts.py.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from enum import StrEnum
from hashlib import blake2b
from typing import Final
from urllib.parse import quote

from msgspec import Struct, field
from msgspec.structs import replace

DAY_S: Final = 86_400.0
WARN_S: Final = (14 * DAY_S, 2 * DAY_S)


class EventKind(StrEnum):
    STARTED = "rollout started"
    HALTED = "rollout halted"
    # The rollout was not rolled back, because no earlier state was healthy.
    FAILED = "rollout failed"
    ROLLED_BACK = "rollout rolled back"
    ABORTED = "rollout aborted"
    DONE = "rollout done"
    HOST_LOST = "host lost"
    CRASH_LOOP = "crash loop"
    EXPIRES = "expires soon"
    UNHEALTHY = "unhealthy"
    GROUP_DOWN = "group down"
    JOB_FAILED = "job failed"
    TEST = "test"  # A test message for a new webhook.
    RESOLVED = "resolved"  # An incident has ended.
    DISK_FULL = "disk full"
    OUT_OF_MEMORY = "out of memory"
    CLOCK = "clock changed"
    CERTIFICATE = "certificate problem"
    BACKUP = "backup problem"
    DEGRADED = "degraded"
    CONFIG_ROLLED_BACK = "configuration rolled back"  # Used for service groups without rollouts.


# The event kind for each rollout status.
ROLLOUT_EVENT_KINDS: Final = {
    "halted": EventKind.HALTED,
    "failed": EventKind.FAILED,
    "rolled back": EventKind.ROLLED_BACK,
    "aborted": EventKind.ABORTED,
    "done": EventKind.DONE,
}
# These events occur at most once per rollout.
ONCE_PER_ROLLOUT: Final = frozenset(
    {EventKind.STARTED, EventKind.FAILED, EventKind.ROLLED_BACK, EventKind.ABORTED, EventKind.DONE}
)


class RolloutSnapshot(Struct, frozen=True, kw_only=True):
    """A summary of a rollout's current status.

    Attributes:
        rollout_id: The rollout's ID.
        status: Its status, such as "halted" or "done".
        reason: The reason for that status.
        target: The release or configuration that it deploys.
        started_by: The user who started it.
    """

    rollout_id: str
    status: str
    reason: str
    target: str
    started_by: str
    is_rollback: bool = False  # Whether this rollout reverts a completed one.


class RingState(Struct, frozen=True, kw_only=True):
    """A snapshot of the ring state from which events are derived.

    `rollouts` and `config_rollbacks` are keyed by service group. `config_rollbacks` contains the
    version that rolled back the group's configuration, and the reason. `expiry_times` contains the
    expiry times of certificates and tokens. Times are Unix timestamps.
    """

    rollouts: Mapping[str, RolloutSnapshot] = field(default_factory=dict)
    config_rollbacks: Mapping[str, tuple[int, str]] = field(default_factory=dict)
    expiry_times: Mapping[str, float] = field(default_factory=dict)
    # Display names for the keys of `expiry_times`.
    titles: Mapping[str, str] = field(default_factory=dict)
    at: float = 0.0


class Event(Struct, frozen=True, kw_only=True):
    """An event to notify operators about.

    `subject` identifies what the event concerns and is the same on all hosts. `at` is a Unix
    timestamp.
    """

    kind: EventKind
    subject: str
    at: float
    detail: Mapping[str, str]

    @property
    def key(self) -> bytes:
        """An identifier that is the same on all hosts and short enough to publish in bulk."""
        return _hash_key(f"{self.kind}: {self.subject}")

    @property
    def opposite_key(self) -> bytes:
        """The key of the event that resolves this one, or that this one resolves.

        An event can occur again after its opposite.
        """
        if self.kind is EventKind.RESOLVED:
            return _hash_key(self.subject)
        return _hash_key(f"{EventKind.RESOLVED}: {self.kind}: {self.subject}")

    def __str__(self) -> str:
        location = ", ".join(self.detail[key] for key in ("group", "host") if key in self.detail)
        return f"{self.kind} ({location})"


def _hash_key(text: str) -> bytes:
    return blake2b(text.encode(), digest_size=8).digest()


def detect_events(before: RingState, after: RingState, at: float) -> list[Event]:
    """Return the events that occurred between two snapshots."""
    return [
        *_detect_rollout_events(before, after, at),
        *_detect_config_rollbacks(before, after, at),
        *_detect_expiring_credentials(before, after, at),
    ]


def _detect_rollout_events(before: RingState, after: RingState, at: float) -> Iterator[Event]:
    for group, rollout in after.rollouts.items():
        previous = before.rollouts.get(group)
        detail = {
            "group": group,
            "to": rollout.target,
            "by": rollout.started_by,
            "rollout": rollout.rollout_id,
        }
        if rollout.is_rollback:
            detail["rollback"] = "yes"
        if previous is None or previous.rollout_id != rollout.rollout_id:
            yield Event(kind=EventKind.STARTED, subject=rollout.rollout_id, at=at, detail=detail)
            previous = None  # The status of an earlier rollout is irrelevant.
        kind = ROLLOUT_EVENT_KINDS.get(rollout.status)
        has_new_status = previous is None or previous.status != rollout.status
        if kind is not None and has_new_status:
            detail = {**detail, "because": rollout.reason}
            yield Event(kind=kind, subject=rollout.rollout_id, at=at, detail=detail)


def _detect_config_rollbacks(before: RingState, after: RingState, at: float) -> Iterator[Event]:
    for group, (version, reason) in after.config_rollbacks.items():
        if before.config_rollbacks.get(group) != (version, reason):
            yield Event(
                kind=EventKind.CONFIG_ROLLED_BACK,
                subject=f"{group} {version}",
                at=at,
                detail={"group": group, "because": reason, "next": f"stead config history {group}"},
            )


def _detect_expiring_credentials(before: RingState, after: RingState, at: float) -> Iterator[Event]:
    for subject, expires_at in iter_expiring(before.expiry_times, before.at, at):
        if after.expiry_times.get(subject) == expires_at:  # The credential has not been renewed.
            detail = {
                "what": after.titles.get(subject, subject),
                "until": datetime.fromtimestamp(expires_at, UTC).strftime("%Y-%m-%d"),
            }
            yield Event(
                kind=EventKind.EXPIRES, subject=f"{subject} {expires_at:.0f}", at=at, detail=detail
            )


def add_page_link(event: Event, base_url: str) -> Event:
    """Return a copy of the event with the URL of its web page.

    `base_url` is the base URL of an HTTP gateway. If it is empty, no link is added.
    """
    detail = dict(event.detail)
    default_path = f"/groups/{quote(detail['group'])}" if "group" in detail else ""
    path = detail.pop("page", default_path)
    if base_url and path:
        detail["page"] = f"{base_url}{path}"
    return replace(event, detail=detail)


def adapt_advice(event: Event, adapt: Callable[[str], str]) -> Event:
    """Return the event with advice for its owner, unless that names its project already."""
    if "next" not in event.detail or not event.detail.keys().isdisjoint(("project", "command")):
        return event
    advice = adapt(event.detail["next"])
    return replace(event, detail={**event.detail, "next": advice})


def format_utc_timestamp(at: float) -> str:
    """Format a Unix timestamp as ISO 8601 in UTC."""
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


# --- Detect gateway certificates and operator tokens that are about to expire
#
# An event is raised each time the remaining lifetime crosses one of the WARN_S thresholds. A
# credential that was issued with a shorter lifetime does not trigger that threshold.


def iter_expiring(
    expiry_times: Mapping[str, float], before_s: float, now_s: float
) -> Iterator[tuple[str, float]]:
    """Yield (name, expiry time) for each credential that crossed a threshold since `before_s`.

    `expiry_times` maps names to expiry times as they were known at `before_s`. Times are Unix
    timestamps.
    """
    for name, expires_at in expiry_times.items():
        if any(before_s < expires_at - threshold_s <= now_s for threshold_s in WARN_S):
            yield name, expires_at
