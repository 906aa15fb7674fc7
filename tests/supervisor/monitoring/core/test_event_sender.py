"""Who sends which events: one host for the whole ring, and the next one when it is lost or
cannot.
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
OLD, NEW = SenderReport(monitoring_since=10.0), SenderReport(monitoring_since=900.0)
DONE = Event(kind=EventKind.DONE, subject="x", at=1000.0, detail={"group": "web.default"})
LOOP = Event(kind=EventKind.CRASH_LOOP, subject="web.default@h1", at=1000.0, detail={})


def able(ability: SenderStatus, report: SenderReport = OLD) -> SenderReport:
    return replace(report, status=ability)


@pytest.mark.parametrize(
    ("reports", "first"),
    [
        ({A: NEW, B: OLD}, B),  # A has just started, and may have missed what happened before
        ({A: OLD, B: OLD}, A),
        ({A: able(SenderStatus.UNABLE), B: NEW}, B),
        ({A: able(SenderStatus.DELAYED), B: NEW}, A),  # AWS would accept none from B either
        ({A: able(SenderStatus.UNABLE), B: able(SenderStatus.UNABLE, NEW)}, A),
        ({}, None),
    ],
)
def test_the_host_that_has_watched_for_the_longest_sends(
    reports: Mapping[MemberId, SenderReport], first: MemberId | None
) -> None:
    """All hosts see the same reports, and so name the same one."""
    assert choose_sender(reports) == first


def test_one_of_all_hosts_sends_an_event() -> None:
    """The others keep it until they see it sent."""
    reports = {A: NEW, B: OLD, C: NEW}
    assert [assign_events([DONE], each, reports, 1001.0) for each in (A, B, C)] == [
        EventAssignment(keep=(DONE,)),
        EventAssignment(send=(DONE,)),
        EventAssignment(keep=(DONE,)),
    ]
    reports[B] = OLD.with_sent([DONE])
    assert [assign_events([DONE], each, reports, 1003.0) for each in (A, B, C)] == [
        EventAssignment()
    ] * 3


def test_the_next_host_sends_what_a_lost_one_has_not_sent() -> None:
    """Its last report still says what it has sent."""
    assert assign_events([DONE, LOOP], B, {A: OLD, B: NEW}, 1001.0) == EventAssignment(
        keep=(DONE, LOOP)
    )
    assert assign_events([DONE, LOOP], B, {B: NEW, C: NEW}, 1010.0, [OLD]) == EventAssignment(
        send=(DONE, LOOP)
    )
    assert assign_events(
        [DONE, LOOP], B, {B: NEW, C: NEW}, 1010.0, [OLD.with_sent([DONE])]
    ) == EventAssignment(send=(LOOP,))


def test_what_only_a_late_host_noticed_is_no_event() -> None:
    """It keeps the event only while the sender may still be sending it."""
    reports = {A: OLD, B: NEW}
    assert assign_events([LOOP], B, reports, 1301.0) == EventAssignment()
    assert assign_events(
        [LOOP], B, reports | {A: able(SenderStatus.DELAYED)}, 1301.0
    ) == EventAssignment(keep=(LOOP,))


def test_an_event_that_only_an_unable_host_noticed_is_tried_again() -> None:
    """The host that could send has started later."""
    reports = {A: able(SenderStatus.UNABLE), B: NEW}
    assert assign_events([DONE], A, reports, 1001.0) == EventAssignment(keep=(DONE,))
    assert assign_events([DONE], A, reports, 1301.0) == EventAssignment(send=(DONE,))


def test_an_event_is_given_up_by_one_host() -> None:
    """After an hour, by the host that would send it."""
    reports = {A: able(SenderStatus.UNABLE), B: able(SenderStatus.UNABLE, NEW)}
    assert assign_events([DONE], A, reports, 4601.0) == EventAssignment(drop=(DONE,))
    assert assign_events([DONE], B, reports, 4601.0) == EventAssignment()


def test_the_same_may_happen_again_except_the_steps_of_a_rollout() -> None:
    """Hosts notice an event at different times: those that were cut off, much later."""
    reports = {A: OLD.with_sent([DONE, LOOP])}
    again = [replace(DONE, at=5000.0), replace(LOOP, at=1100.0), replace(LOOP, at=5000.0)]
    assert assign_events(again, A, reports, 5001.0) == EventAssignment(send=(again[2],))


def test_a_report_is_read_as_it_was_written() -> None:
    """Anything else counts as none."""
    made = able(SenderStatus.DELAYED, OLD.with_sent([DONE, LOOP]))
    assert SenderReport.parse(made.encode_fact()) == made
    assert SenderReport.parse(b"\x01") is None
    assert SenderReport.parse(made.encode_fact().replace(b"delayed", b"another")) is None


class Host:
    """A host in a ring of the simulation. `reports`: when each of its reports was published."""

    def __init__(self, number: int, began: float, chance: Random) -> None:
        self.id, self.began, self.chance, self.lost_at = (
            bytes([99 - number]) * 16,
            began,
            chance,
            math.inf,
        )
        self.reports = [(began, SenderReport(monitoring_since=began))]
        self.events: tuple[Event, ...] = ()
        self.noticed = set[str]()
        self.unable_until = self.retry_at = 0.0

    def seen(self, now: float) -> SenderReport | None:
        """As the others see it: half a second later, and for eight seconds after its loss."""
        before = min(now, self.lost_at) - 0.5
        return (
            next((report for at, report in reversed(self.reports) if at <= before), None)
            if now < self.lost_at + 8.0
            else None
        )

    def look(
        self, hosts: list[Host], happened: Mapping[str, float], now: float
    ) -> tuple[Event, ...]:
        """What it sends."""
        new = [
            name
            for name, at in happened.items()
            if self.began <= at <= now - self.chance.uniform(0, 4) and name not in self.noticed
        ]
        self.noticed.update(new)
        self.events += tuple(
            Event(kind=EventKind.CRASH_LOOP, subject=name, at=now, detail={}) for name in new
        )
        own = self.reports[-1][1]
        part = assign_events(
            self.events,
            self.id,
            {host.id: seen for host in hosts if (seen := host.seen(now)) is not None}
            | {self.id: own},
            now,
        )
        self.events = (*part.keep, *part.send)
        if not part.send or now < self.retry_at:
            return ()
        if now < self.unable_until:
            self.retry_at = now + 30.0
            self.reports.append((now, replace(own, status=SenderStatus.UNABLE)))
            return ()
        self.events = part.keep
        self.reports.append((now, replace(own, status=SenderStatus.READY).with_sent(part.send)))
        return part.send


@pytest.mark.parametrize("seed", range(5))
def test_hosts_that_come_and_go_send_each_event_once(seed: int) -> None:
    """Some are lost, some start, some may not send for a while. Twice only where the sender is lost
    before the others know.
    """
    chance = Random(seed)
    hosts = [Host(number, 0.0, chance) for number in range(5)]
    happened = {f"event {number}": chance.uniform(10, 900) for number in range(30)}
    sent: list[tuple[Host, float, str]] = []
    for step in range(1, 2500):
        now = step * 0.5
        if chance.random() < 0.01 and now < 900:
            hosts.append(Host(len(hosts), now, chance))
            chance.choice(hosts).unable_until = now + chance.uniform(10, 100)
            lost = chance.choice(hosts[1:])
            lost.lost_at = min(lost.lost_at, now)
        for number, host in enumerate(hosts):
            if now >= host.lost_at or (step + number) % 4:
                continue
            sent += [(host, now, event.subject) for event in host.look(hosts, happened, now)]
    unpublished = {name for host, at, name in sent if at > host.lost_at - 0.5}
    times = Counter(name for _, _, name in sent)
    assert {name: times[name] for name in happened if name not in unpublished} == {
        name: 1 for name in happened if name not in unpublished
    }


def test_an_incident_that_comes_back_is_told_again() -> None:
    """Its end was told in between. A host that noticed the first one late does not repeat it."""
    ended = Event(
        kind=EventKind.RESOLVED, subject="crash loop: web.default@h1", at=1020.0, detail={}
    )
    again, late = replace(LOOP, at=1040.0), replace(LOOP, at=1003.0)
    reports = {A: OLD.with_sent([LOOP, ended])}
    assert assign_events(
        [again, late, replace(ended, at=1022.0)], A, reports, 1041.0
    ) == EventAssignment(send=(again,))
