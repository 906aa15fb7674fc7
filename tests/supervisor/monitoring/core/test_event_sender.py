"""Tests of choosing the one host that sends a cluster's notifications, and of failover.

Each host publishes a `SenderReport` with its status and the events that it has sent. `A`, `B` and
`C` are host IDs.

`assign_events(events, own_id, reports, now, lost_reports)` decides what the host `own_id` does with
each event. The sample events occur at time 1000. After 300 s, the sender is assumed to have missed
an event, and after 3600 s the event expires. Equal incidents within 120 s are duplicates.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping
from random import Random

import pytest
from msgspec.structs import replace

from supervisor.gossip.messages import MemberId
from supervisor.monitoring.notifications.core.event_sender import (
    EventAssignment,
    SenderReport,
    SenderStatus,
    assign_events,
    choose_sender,
)
from supervisor.monitoring.notifications.core.events import Event, EventKind

A, B, C = (bytes([number]) * 16 for number in (1, 2, 3))
OLD_HOST, NEW_HOST = SenderReport(monitoring_since=10.0), SenderReport(monitoring_since=900.0)
ROLLOUT_DONE = Event(kind=EventKind.DONE, subject="x", at=1000.0, detail={"group": "web.default"})
CRASH_LOOP = Event(kind=EventKind.CRASH_LOOP, subject="web.default@h1", at=1000.0, detail={})


def with_status(status: SenderStatus, report: SenderReport = OLD_HOST) -> SenderReport:
    return replace(report, status=status)


@pytest.mark.parametrize(
    ("reports", "expected"),
    [
        (
            {A: NEW_HOST, B: OLD_HOST},
            B,
        ),  # A has just started, and may have missed what happened before
        ({A: OLD_HOST, B: OLD_HOST}, A),
        ({A: with_status(SenderStatus.UNABLE), B: NEW_HOST}, B),
        # AWS would refuse B's events too.
        ({A: with_status(SenderStatus.DELAYED), B: NEW_HOST}, A),
        ({A: with_status(SenderStatus.UNABLE), B: with_status(SenderStatus.UNABLE, NEW_HOST)}, A),
        ({}, None),
    ],
)
def test_longest_monitoring_host_is_the_sender(
    reports: Mapping[MemberId, SenderReport], expected: MemberId | None
) -> None:
    """All hosts see the same reports, so they choose the same sender."""
    assert choose_sender(reports) == expected


def test_exactly_one_host_sends_an_event() -> None:
    """The other hosts keep the event until the sender reports it as sent."""
    reports = {A: NEW_HOST, B: OLD_HOST, C: NEW_HOST}
    assert [assign_events([ROLLOUT_DONE], host_id, reports, 1001.0) for host_id in (A, B, C)] == [
        EventAssignment(keep=(ROLLOUT_DONE,)),
        EventAssignment(send=(ROLLOUT_DONE,)),
        EventAssignment(keep=(ROLLOUT_DONE,)),
    ]
    reports[B] = OLD_HOST.with_sent([ROLLOUT_DONE])
    assert [assign_events([ROLLOUT_DONE], host_id, reports, 1003.0) for host_id in (A, B, C)] == [
        EventAssignment()
    ] * 3


def test_next_sender_delivers_the_unsent_events_of_a_lost_host() -> None:
    """The lost host's last report still lists the events that it sent."""
    assert assign_events(
        [ROLLOUT_DONE, CRASH_LOOP], B, {A: OLD_HOST, B: NEW_HOST}, 1001.0
    ) == EventAssignment(keep=(ROLLOUT_DONE, CRASH_LOOP))
    assert assign_events(
        [ROLLOUT_DONE, CRASH_LOOP], B, {B: NEW_HOST, C: NEW_HOST}, 1010.0, [OLD_HOST]
    ) == EventAssignment(send=(ROLLOUT_DONE, CRASH_LOOP))
    assert assign_events(
        [ROLLOUT_DONE, CRASH_LOOP],
        B,
        {B: NEW_HOST, C: NEW_HOST},
        1010.0,
        [OLD_HOST.with_sent([ROLLOUT_DONE])],
    ) == EventAssignment(send=(CRASH_LOOP,))


def test_event_seen_only_by_a_newer_host_expires() -> None:
    """The newer host keeps the event only while the sender may still be delivering it."""
    reports = {A: OLD_HOST, B: NEW_HOST}
    assert assign_events([CRASH_LOOP], B, reports, 1301.0) == EventAssignment()
    assert assign_events(
        [CRASH_LOOP], B, reports | {A: with_status(SenderStatus.DELAYED)}, 1301.0
    ) == EventAssignment(keep=(CRASH_LOOP,))


def test_host_that_failed_to_send_retries_an_event_that_only_it_saw() -> None:
    """The host that is able to send started too late to see the event."""
    reports = {A: with_status(SenderStatus.UNABLE), B: NEW_HOST}
    assert assign_events([ROLLOUT_DONE], A, reports, 1001.0) == EventAssignment(
        keep=(ROLLOUT_DONE,)
    )
    assert assign_events([ROLLOUT_DONE], A, reports, 1301.0) == EventAssignment(
        send=(ROLLOUT_DONE,)
    )


def test_only_the_sender_drops_an_event_after_an_hour() -> None:
    reports = {A: with_status(SenderStatus.UNABLE), B: with_status(SenderStatus.UNABLE, NEW_HOST)}
    assert assign_events([ROLLOUT_DONE], A, reports, 4601.0) == EventAssignment(
        drop=(ROLLOUT_DONE,)
    )
    assert assign_events([ROLLOUT_DONE], B, reports, 4601.0) == EventAssignment()


def test_incidents_can_recur_but_rollout_events_are_always_deduplicated() -> None:
    """Hosts detect the same event at different times, especially after a partition."""
    reports = {A: OLD_HOST.with_sent([ROLLOUT_DONE, CRASH_LOOP])}
    again = [
        replace(ROLLOUT_DONE, at=5000.0),
        replace(CRASH_LOOP, at=1100.0),
        replace(CRASH_LOOP, at=5000.0),
    ]
    assert assign_events(again, A, reports, 5001.0) == EventAssignment(send=(again[2],))


def test_report_round_trips_and_invalid_data_parses_as_none() -> None:
    report = with_status(SenderStatus.DELAYED, OLD_HOST.with_sent([ROLLOUT_DONE, CRASH_LOOP]))
    assert SenderReport.parse(report.encode_fact()) == report
    assert SenderReport.parse(b"\x01") is None
    assert SenderReport.parse(report.encode_fact().replace(b"delayed", b"another")) is None


class Host:
    """A simulated host. `reports` holds (publication time, report) pairs."""

    def __init__(self, number: int, started_at: float, rng: Random) -> None:
        self.id, self.started_at, self.rng, self.lost_at = (
            bytes([99 - number]) * 16,
            started_at,
            rng,
            math.inf,
        )
        self.reports = [(started_at, SenderReport(monitoring_since=started_at))]
        self.events: tuple[Event, ...] = ()
        self.noticed = set[str]()
        self.unable_until = self.retry_at = 0.0

    def get_visible_report(self, now: float) -> SenderReport | None:
        """Return the report that peers see: 0.5 s late, and for 8 s after the host is lost."""
        before = min(now, self.lost_at) - 0.5
        return (
            next((report for at, report in reversed(self.reports) if at <= before), None)
            if now < self.lost_at + 8.0
            else None
        )

    def poll(
        self, hosts: list[Host], event_times: Mapping[str, float], now: float
    ) -> tuple[Event, ...]:
        """Detect new events and return those that this host sends."""
        new = [
            name
            for name, at in event_times.items()
            if self.started_at <= at <= now - self.rng.uniform(0, 4) and name not in self.noticed
        ]
        self.noticed.update(new)
        self.events += tuple(
            Event(kind=EventKind.CRASH_LOOP, subject=name, at=now, detail={}) for name in new
        )
        own_report = self.reports[-1][1]
        assignment = assign_events(
            self.events,
            self.id,
            {
                host.id: report
                for host in hosts
                if (report := host.get_visible_report(now)) is not None
            }
            | {self.id: own_report},
            now,
        )
        self.events = (*assignment.keep, *assignment.send)
        if not assignment.send or now < self.retry_at:
            return ()
        if now < self.unable_until:
            self.retry_at = now + 30.0
            self.reports.append((now, replace(own_report, status=SenderStatus.UNABLE)))
            return ()
        self.events = assignment.keep
        self.reports.append(
            (now, replace(own_report, status=SenderStatus.READY).with_sent(assignment.send))
        )
        return assignment.send


@pytest.mark.parametrize("seed", range(5))
def test_each_event_is_sent_once_despite_host_churn(seed: int) -> None:
    """A duplicate is only allowed if the sender is lost before its report reaches the others."""
    rng = Random(seed)
    hosts = [Host(number, 0.0, rng) for number in range(5)]
    event_times = {f"event {number}": rng.uniform(10, 900) for number in range(30)}
    sent: list[tuple[Host, float, str]] = []
    for step in range(1, 2500):
        now = step * 0.5
        # Occasionally, one host joins, one becomes unable to send for a while, and one is lost.
        if rng.random() < 0.01 and now < 900:
            hosts.append(Host(len(hosts), now, rng))
            rng.choice(hosts).unable_until = now + rng.uniform(10, 100)
            lost = rng.choice(hosts[1:])
            lost.lost_at = min(lost.lost_at, now)
        for number, host in enumerate(hosts):
            # Each live host polls on every fourth step (every 2 s).
            if now >= host.lost_at or (step + number) % 4:
                continue
            sent += [(host, now, event.subject) for event in host.poll(hosts, event_times, now)]
    unpublished = {name for host, at, name in sent if at > host.lost_at - 0.5}
    send_counts = Counter(name for _, _, name in sent)
    assert {name: send_counts[name] for name in event_times if name not in unpublished} == {
        name: 1 for name in event_times if name not in unpublished
    }


def test_recurring_incident_is_sent_again_after_its_resolution() -> None:
    """A late detection of the first occurrence is still treated as a duplicate."""
    ended = Event(
        kind=EventKind.RESOLVED, subject="crash loop: web.default@h1", at=1020.0, detail={}
    )
    again, late = replace(CRASH_LOOP, at=1040.0), replace(CRASH_LOOP, at=1003.0)
    reports = {A: OLD_HOST.with_sent([CRASH_LOOP, ended])}
    assert assign_events(
        [again, late, replace(ended, at=1022.0)], A, reports, 1041.0
    ) == EventAssignment(send=(again,))
