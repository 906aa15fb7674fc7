"""Tests of choosing the one host that sends a cluster's notifications, and of failover.

Each host publishes a `SenderReport` with its status and the events that it has sent. `A`, `B` and
`C` are host IDs.

`assign_events(events, own_id, reports, now, lost_reports)` decides what the host `own_id` does with
each event. The sample events occur at time 1000. If a working sender has not sent an event after
300 s, it has missed the event, and the other working hosts discard it. After 3600 s, an unsent
event expires even on the sender. Equal incidents within 120 s are duplicates.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping
from random import Random

import pytest
from msgspec.structs import replace

from supervisor.features.notifications.core.event_sender import (
    EventAssignment,
    SenderReport,
    SenderStatus,
    assign_events,
    choose_sender,
)
from supervisor.features.notifications.core.events import Event, EventKind
from supervisor.gossip.messages import MemberId

A, B, C = (bytes([number]) * 16 for number in (1, 2, 3))
OLD_HOST_REPORT = SenderReport(monitoring_since=10.0)
NEW_HOST_REPORT = SenderReport(monitoring_since=900.0)
ROLLOUT_DONE = Event(kind=EventKind.DONE, subject="x", at=1000.0, detail={"group": "web.default"})
CRASH_LOOP = Event(kind=EventKind.CRASH_LOOP, subject="web.default@h1", at=1000.0, detail={})
AFTER_FIVE_MINUTES = ROLLOUT_DONE.at + 301
AFTER_AN_HOUR = ROLLOUT_DONE.at + 3601


def with_status(status: SenderStatus, report: SenderReport = OLD_HOST_REPORT) -> SenderReport:
    return replace(report, status=status)


@pytest.mark.parametrize(
    ("reports", "expected"),
    [
        # A has just started, and may have missed earlier events.
        ({A: NEW_HOST_REPORT, B: OLD_HOST_REPORT}, B),
        ({A: OLD_HOST_REPORT, B: OLD_HOST_REPORT}, A),
        ({A: with_status(SenderStatus.UNABLE), B: NEW_HOST_REPORT}, B),
        # AWS would refuse B's events too.
        ({A: with_status(SenderStatus.DELAYED), B: NEW_HOST_REPORT}, A),
        (
            {
                A: with_status(SenderStatus.UNABLE),
                B: with_status(SenderStatus.UNABLE, NEW_HOST_REPORT),
            },
            A,
        ),
        ({}, None),
    ],
    ids=[
        "oldest host",
        "lowest ID breaks a tie",
        "unable host is skipped",
        "delayed host remains the sender",
        "all hosts are unable",
        "no hosts",
    ],
)
def test_longest_monitoring_host_is_the_sender(
    reports: Mapping[MemberId, SenderReport], expected: MemberId | None
) -> None:
    """All hosts see the same reports, so they choose the same sender."""
    assert choose_sender(reports) == expected


def test_exactly_one_host_sends_an_event() -> None:
    """The other hosts keep the event until the sender reports it as sent."""
    reports = {A: NEW_HOST_REPORT, B: OLD_HOST_REPORT, C: NEW_HOST_REPORT}
    assignments = [
        assign_events([ROLLOUT_DONE], own_id=host_id, reports=reports, now=1001.0)
        for host_id in (A, B, C)
    ]
    assert assignments == [
        EventAssignment(keep=(ROLLOUT_DONE,)),
        EventAssignment(send=(ROLLOUT_DONE,)),
        EventAssignment(keep=(ROLLOUT_DONE,)),
    ]
    reports[B] = OLD_HOST_REPORT.with_sent([ROLLOUT_DONE])
    assignments = [
        assign_events([ROLLOUT_DONE], own_id=host_id, reports=reports, now=1003.0)
        for host_id in (A, B, C)
    ]
    assert assignments == [EventAssignment()] * 3


def test_next_sender_delivers_the_unsent_events_of_a_lost_host() -> None:
    """The lost host's last report still lists the events that it sent."""
    assignment = assign_events(
        [ROLLOUT_DONE, CRASH_LOOP],
        own_id=B,
        reports={A: OLD_HOST_REPORT, B: NEW_HOST_REPORT},
        now=1001.0,
    )
    assert assignment == EventAssignment(keep=(ROLLOUT_DONE, CRASH_LOOP))
    assignment = assign_events(
        [ROLLOUT_DONE, CRASH_LOOP],
        own_id=B,
        reports={B: NEW_HOST_REPORT, C: NEW_HOST_REPORT},
        now=1010.0,
        lost_reports=[OLD_HOST_REPORT],
    )
    assert assignment == EventAssignment(send=(ROLLOUT_DONE, CRASH_LOOP))
    assignment = assign_events(
        [ROLLOUT_DONE, CRASH_LOOP],
        own_id=B,
        reports={B: NEW_HOST_REPORT, C: NEW_HOST_REPORT},
        now=1010.0,
        lost_reports=[OLD_HOST_REPORT.with_sent([ROLLOUT_DONE])],
    )
    assert assignment == EventAssignment(send=(CRASH_LOOP,))


def test_newer_host_discards_an_event_that_the_sender_has_missed() -> None:
    """The newer host keeps the event only while the sender may still be delivering it."""
    reports = {A: OLD_HOST_REPORT, B: NEW_HOST_REPORT}
    assignment = assign_events([CRASH_LOOP], own_id=B, reports=reports, now=AFTER_FIVE_MINUTES)
    assert assignment == EventAssignment()
    assignment = assign_events(
        [CRASH_LOOP],
        own_id=B,
        reports=reports | {A: with_status(SenderStatus.DELAYED)},
        now=AFTER_FIVE_MINUTES,
    )
    assert assignment == EventAssignment(keep=(CRASH_LOOP,))


def test_host_that_failed_to_send_retries_an_event_that_only_it_saw() -> None:
    """The host that is able to send started too late to see the event."""
    reports = {A: with_status(SenderStatus.UNABLE), B: NEW_HOST_REPORT}
    assignment = assign_events([ROLLOUT_DONE], own_id=A, reports=reports, now=1001.0)
    assert assignment == EventAssignment(keep=(ROLLOUT_DONE,))
    assignment = assign_events([ROLLOUT_DONE], own_id=A, reports=reports, now=AFTER_FIVE_MINUTES)
    assert assignment == EventAssignment(send=(ROLLOUT_DONE,))


def test_only_the_sender_drops_an_event_after_an_hour() -> None:
    reports = {
        A: with_status(SenderStatus.UNABLE),
        B: with_status(SenderStatus.UNABLE, NEW_HOST_REPORT),
    }
    assignment = assign_events([ROLLOUT_DONE], own_id=A, reports=reports, now=AFTER_AN_HOUR)
    assert assignment == EventAssignment(drop=(ROLLOUT_DONE,))
    assignment = assign_events([ROLLOUT_DONE], own_id=B, reports=reports, now=AFTER_AN_HOUR)
    assert assignment == EventAssignment()


def test_incidents_can_recur_but_rollout_events_are_always_deduplicated() -> None:
    """Hosts detect the same event at different times, especially after a partition."""
    reports = {A: OLD_HOST_REPORT.with_sent([ROLLOUT_DONE, CRASH_LOOP])}
    again = [
        replace(ROLLOUT_DONE, at=5000.0),
        replace(CRASH_LOOP, at=1100.0),
        replace(CRASH_LOOP, at=5000.0),
    ]
    assignment = assign_events(again, own_id=A, reports=reports, now=5001.0)
    assert assignment == EventAssignment(send=(again[2],))


def test_report_round_trips_and_invalid_data_parses_as_none() -> None:
    report = with_status(
        SenderStatus.DELAYED, OLD_HOST_REPORT.with_sent([ROLLOUT_DONE, CRASH_LOOP])
    )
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
    hosts = [Host(number, started_at=0.0, rng=rng) for number in range(5)]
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
    reports = {A: OLD_HOST_REPORT.with_sent([CRASH_LOOP, ended])}
    assignment = assign_events(
        [again, late, replace(ended, at=1022.0)], own_id=A, reports=reports, now=1041.0
    )
    assert assignment == EventAssignment(send=(again,))
