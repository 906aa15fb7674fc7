"""Decide which host sends each notification, so that the ring sends it only once.

All hosts with the same destination detect the same events and publish which ones they have sent.
The sender is the host that has been monitoring the longest, because it has missed nothing, whereas
a newly started host cannot tell what is new.

- The other hosts keep an event until they see that it was sent. If the sender is lost or unable to
  send, the next host takes over.
- An event that the sender did not detect is discarded, such as a halted rollout that only a lagging
  host saw.
- The host that announced an incident also sends its resolution, because after a network partition
  the other hosts may never have seen the incident.
- A host that was cut off from both the ring and the receiver does not report incidents that were
  resolved by its reconnection.

An event is sent twice only if its sender is lost before publishing that it sent it, or during a
network partition.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from enum import StrEnum
from hashlib import blake2b
from typing import Any, Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.errors import InputError
from steadlib.limits import NOTIFY_DEDUP_WINDOW_S, NOTIFY_KEPT_S, RING_FACT_MAX
from steadlib.wire import decode_map, encode
from supervisor.base.text import coerce_timestamp
from supervisor.features.notifications.core.events import ONCE_PER_ROLLOUT, Event, EventKind
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth, MemberId
from supervisor.gossip.records.records import Records
from supervisor.model.groups.fact_view import read_host_fact

# The number of sent events that a host publishes, at 20 bytes each. This is enough for the loss of
# a whole zone.
SENT_EVENTS_MAX: Final = 128
# After this time, the sender has either sent an event or not detected it. One delivery attempt
# takes at most two minutes.
NOTIFY_MISSED_S: Final = 300.0


def fact_name(destination: str) -> str:
    """Return the name under which hosts publish their reports for a destination."""
    return f"notifications/{blake2b(destination.encode(), digest_size=8).hexdigest()}"


class SenderStatus(StrEnum):
    """A host's ability to send notifications, based on its last attempt."""

    READY = "ready"
    DELAYED = "delayed"  # The receiver is currently rejecting all hosts, so this host will retry.
    UNABLE = "unable"  # This host cannot send, but another host may succeed.


class SenderReport(Struct, frozen=True, kw_only=True):
    """The state of a potential sender, published as `member/<id>/notifications/<destination>`.

    `monitoring_since` is a Unix time. `status` is the outcome of the host's last attempt to send.
    `sent` contains the key and time of the events that it sent most recently.
    """

    monitoring_since: float
    status: SenderStatus = SenderStatus.READY
    sent: tuple[tuple[bytes, float], ...] = ()

    def with_sent(self, events: Iterable[Event]) -> SenderReport:
        sent = (*self.sent, *((event.key, event.at) for event in events))
        return replace(self, sent=sent[-SENT_EVENTS_MAX:])

    def encode_fact(self) -> bytes:
        return encode(
            {
                "since": self.monitoring_since,
                "ability": str(self.status),
                "sent": [list(entry) for entry in self.sent],
            }
        )

    @classmethod
    def parse(cls, body: bytes) -> SenderReport | None:
        """Parse a published report, or return None if it is invalid."""
        try:
            value = decode_map(body, subject="notifications", limit=RING_FACT_MAX)
            ability = SenderStatus(str(value.get("ability")))
            sent = tuple(
                (_require_bytes(key), coerce_timestamp(at))
                for key, at in _require_list(value.get("sent"))
            )
        except InputError, ValueError, TypeError:
            return None
        return cls(monitoring_since=coerce_timestamp(value.get("since")), status=ability, sent=sent)


def _require_list(value: Any) -> list[Any]:
    if not isinstance(value, list):
        raise TypeError("expected a list")
    return value


def _require_bytes(value: Any) -> bytes:
    if not isinstance(value, bytes):
        raise TypeError("expected bytes")
    return value


def collect_sender_reports(
    records: Records, members: Iterable[RingMember], name: str, *, reachable: bool
) -> dict[MemberId, SenderReport]:
    """Return the reports published under `name` by the reachable or the unreachable hosts."""
    reports = {}
    for member in members:
        is_reachable = member.health <= MemberHealth.SUSPECT
        if is_reachable is not reachable:
            continue
        record = read_host_fact(records, member.id, name)
        if record is None or record.body is None:
            continue
        report = SenderReport.parse(record.body)
        if report is not None:
            reports[member.id] = report
    return reports


class EventAssignment(Struct, frozen=True, kw_only=True):
    """A host's pending events, split by the action to take.

    The host sends those in `send` now, retains those in `keep` until another host has sent them,
    and drops those in `drop`.
    """

    send: tuple[Event, ...] = ()
    keep: tuple[Event, ...] = ()
    drop: tuple[Event, ...] = ()


def choose_sender(reports: Mapping[MemberId, SenderReport]) -> MemberId | None:
    """Choose the sending host, given the reports of all reachable hosts."""
    candidates = [
        member for member, report in reports.items() if report.status is not SenderStatus.UNABLE
    ]
    return min(
        candidates or reports,
        key=lambda member: (reports[member].monitoring_since, member),
        default=None,
    )


def assign_events(
    events: Iterable[Event],
    own_id: MemberId,
    reports: Mapping[MemberId, SenderReport],
    now: float,
    lost_reports: Iterable[SenderReport] = (),
) -> EventAssignment:
    """Decide which events the host `own_id` sends, keeps or drops.

    `reports` covers the reachable hosts and must include `own_id`. `lost_reports` contains the last
    known reports of unreachable hosts.
    """
    sender_id = choose_sender(reports)
    assert sender_id is not None, "this host's own report is missing"
    sent_times = _collect_sent_times([*reports.values(), *lost_reports])
    send: list[Event] = []
    keep: list[Event] = []
    drop: list[Event] = []
    own_sent_times = _collect_sent_times([reports[own_id]])
    is_other_sender_ready = sender_id != own_id and reports[sender_id].status is SenderStatus.READY
    is_unable_here = reports[own_id].status is SenderStatus.UNABLE
    was_isolated = is_other_sender_ready and is_unable_here
    for event in drop_isolation_events(list(events), was_isolated=was_isolated):
        is_expired = event.at <= now - NOTIFY_KEPT_S
        if event.kind is EventKind.RESOLVED:
            # The host that announced an incident also sends its resolution. For a resolution,
            # `opposite_key` is the key of the announcement.
            was_announced_here = own_sent_times.get(event.opposite_key, 0.0) > own_sent_times.get(
                event.key, 0.0
            )
            if was_announced_here and not is_expired and not is_unable_here:
                send.append(event)
                continue
        if is_sent(event, sent_times):
            continue
        # A working sender that has not sent an event by now never detected it. abs() handles a
        # clock that was set back.
        was_missed = is_other_sender_ready and abs(now - event.at) >= NOTIFY_MISSED_S
        # This host also remains responsible for an event that only it detected and failed to send.
        is_responsible = sender_id == own_id or (was_missed and is_unable_here)
        if is_expired:
            if is_responsible:
                drop.append(event)
        elif is_responsible:
            send.append(event)
        elif not was_missed:
            keep.append(event)
    return EventAssignment(send=tuple(send), keep=tuple(keep), drop=tuple(drop))


def drop_isolation_events(unsent: Sequence[Event], *, was_isolated: bool) -> list[Event]:
    """Remove the events that only reflect this host's own temporary isolation.

    If the loss of most hosts was resolved before it could be sent, both the loss and its resolution
    are removed. A later loss is kept.

    `was_isolated` means that this host was unable to send while another host was able to. In that
    case, the rule applies to every incident.
    """
    # The indexes of unresolved events, by the key of their resolution.
    unresolved: dict[bytes, list[int]] = {}
    obsolete: set[int] = set()
    for index, event in enumerate(unsent):
        # The detail `split` marks the loss of most hosts, which may be a network partition.
        if "split" in event.detail or (was_isolated and event.kind is not EventKind.RESOLVED):
            unresolved.setdefault(event.opposite_key, []).append(index)
        elif event.key in unresolved:
            obsolete.update([index, *unresolved.pop(event.key)])
    return [event for position, event in enumerate(unsent) if position not in obsolete]


def is_sent(event: Event, sent_times: Mapping[bytes, float]) -> bool:
    """Return whether any host has already sent the event.

    Hosts detect the same event at slightly different times, so the times need not match exactly.
    If an incident was announced, was resolved and then occurs again, it counts as a new event (see
    `Event.opposite_key`).
    """
    last, opposite = sent_times.get(event.key), sent_times.get(event.opposite_key)
    if last is None or (opposite is not None and last < opposite < event.at):
        return False
    return event.kind in ONCE_PER_ROLLOUT or last >= event.at - NOTIFY_DEDUP_WINDOW_S


def _collect_sent_times(reports: Iterable[SenderReport]) -> dict[bytes, float]:
    sent_times: dict[bytes, float] = {}
    for report in reports:
        for key, at in report.sent:
            sent_times[key] = max(at, sent_times.get(key, 0.0))
    return sent_times
