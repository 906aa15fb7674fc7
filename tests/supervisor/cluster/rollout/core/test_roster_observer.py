"""Tests for how a supervisor tracks a rollout incrementally from gossip updates.

Only one supervisor runs. The other hosts exist only as entries in its member and record tables.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace

from hart.root import Root
from steadlib.errors import ConflictError
from steadlib.messages import to_plain
from steadlib.wire import decode, encode
from supervisor.base import clock
from supervisor.cluster.rollout.core.alarms import RolloutAlarmReading
from supervisor.cluster.rollout.core.document import RosterEntry
from supervisor.cluster.rollout.core.progress import View
from supervisor.cluster.rollout.core.roster_observer import RosterObserver
from supervisor.cluster.rollout.core.steps import MemberReport, RolloutStep, RunningState
from supervisor.cluster.rollout.observed import REPORT_FACT_PREFIX
from supervisor.features.doctor import doctor_probes
from supervisor.features.doctor.rules import Facts
from supervisor.gossip.engine.core.record_exchange import Departure
from supervisor.gossip.messages import MemberHealth
from supervisor.gossip.record_types import departed_key, fact_prefix
from supervisor.gossip.records.fact_authors import FactAuthors
from supervisor.model.groups import at_risk
from supervisor.model.spec.spec import ServiceGroup
from tests.support.ring.large_ring import add_fake_members
from tests.support.ring.records import make_record_store, put
from tests.support.rollouts.decision_inputs import IDS, ROLLOUT
from tests.support.rollouts.large_group import key_of, publish_peer_facts, without_gossip
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor

GROUP, NEXT = ServiceGroup("app-0", "default"), "t/app-0/2.0/20260101000000"


@pytest.fixture
def host(tmp_path: Path) -> Iterator[SimulatedSupervisor]:
    with without_gossip(Root(tmp_path)) as supervisor:
        install_package(supervisor.root, "t/app-0/1.0/20260101000000")
        yield supervisor


def start_rollout(host: SimulatedSupervisor) -> None:
    install_package(host.root, NEXT)
    host.send_command("deploy start", group=str(GROUP), release=NEXT, by="ann", wait_s=0)


def set_first_host_version(host: SimulatedSupervisor, version: str) -> None:
    """Set the version of Stead that the peer web-0 reports."""
    record = host.internals.records.get(f"{fact_prefix(key_of(0).id)}host")
    assert record is not None
    publish_peer_facts(
        host, "host", [encode({**decode(record.body or b"", thing="host"), "version": version})]
    )


def test_incremental_view_matches_a_fresh_observer_after_every_change(
    host: SimulatedSupervisor,
) -> None:
    add_fake_members(host.internals, count=4, services=1)
    host.load("t/app-0", strategy="rolling")
    start_rollout(host)
    rollouts, records, members = (
        host.internals.rollouts,
        host.internals.records,
        host.internals.ring.members,
    )
    rollout, first, second = (
        rollouts.get_rollout(GROUP),
        *(members.by_id[key_of(number).id] for number in (0, 1)),
    )
    assert rollout is not None
    report = MemberReport(
        revision_id=rollout.revision_id,
        rollout_id=rollout.id,
        attempt=1,
        step=RolloutStep.PREPARED,
        running_state=RunningState.BASE,
    )
    at_risk_hosts = FactAuthors(at_risk.FACT_NAME)
    # Peers publish and withdraw (None) reports and termination warnings. Then one peer dies, and
    # another departs and rejoins.
    for apply_change in (
        lambda: publish_peer_facts(host, f"{REPORT_FACT_PREFIX}{GROUP}", [report.body()] * 3),
        lambda: publish_peer_facts(
            host, f"{REPORT_FACT_PREFIX}{GROUP}", [None, replace(report, serving=True).body()]
        ),
        lambda: publish_peer_facts(
            host, at_risk.FACT_NAME, [at_risk.encode_risk_fact("it is reclaimed")] * 2
        ),
        lambda: publish_peer_facts(host, at_risk.FACT_NAME, [None]),
        lambda: members.set_health(first, MemberHealth.DEAD, 0, clock.now()),
        lambda: host.wait(3),
        lambda: members.set_health(second, MemberHealth.DEPARTED, 0, clock.now()),
        lambda: members.replace_announcement(
            second, second.announcement._replace(generation=2), MemberHealth.DEPARTED, clock.now()
        ),
        lambda: members.replace_announcement(
            second, second.announcement._replace(generation=3), MemberHealth.ALIVE, clock.now()
        ),
    ):
        before = rollouts.view(GROUP)
        apply_change()
        fresh_observer = RosterObserver(
            rollout,
            rollouts.own_member_id,
            0.0,
            lambda member_id: rollouts.report(member_id, GROUP),
        )
        assert (
            rollouts.view(GROUP)
            == fresh_observer.view(records, members, None, clock.now())
            != before
        )
        assert at_risk_hosts.find_in(records) == rollouts.view(GROUP).at_risk


def test_a_member_that_is_too_old_is_named_and_prevents_a_rollout(
    host: SimulatedSupervisor, monkeypatch: pytest.MonkeyPatch
) -> None:
    add_fake_members(host.internals, count=2, services=1)
    set_first_host_version(host, "0.4.0")
    host.load("t/app-0", strategy="rolling")
    assert "Stead 0.4.0" in host.stead("ring", "status").stdout
    monkeypatch.setattr(
        doctor_probes.client,
        "send_raw",
        lambda _, request, __: host.send_command(request["command"]),
    )
    ((summary, _, _),) = doctor_probes.add_supervisor(Facts(now=0), host.settings).ring_limits
    assert "web-0" in summary
    with pytest.raises(ConflictError, match="web-0"):
        start_rollout(host)

    set_first_host_version(host, "0.5.0")
    start_rollout(host)
    assert len(host.send_command("deploy status", group=str(GROUP))["rows"]) == 3


def test_the_view_includes_the_latest_alarm_reading(host: SimulatedSupervisor) -> None:
    observer = RosterObserver(ROLLOUT, IDS[0], 0.0, lambda _: None)
    reading = RolloutAlarmReading(rollout_id=ROLLOUT.id, read_at=1.0, alarms=())
    view = observer.view(host.internals.records, host.internals.ring.members, reading, 1.0)
    assert view.alarm_reading == reading


def test_a_host_that_was_only_shut_down_or_is_unknown_counts_as_unreachable(host) -> None:
    add_fake_members(host.internals, count=3, services=1)
    records, members = make_record_store(), host.internals.ring.members
    suspect, stopped, removed, unknown, me = ids = [key_of(number).id for number in range(5)]
    health = {
        suspect: MemberHealth.SUSPECT,
        stopped: MemberHealth.DEPARTED,
        removed: MemberHealth.DEPARTED,
    }
    for member, state in health.items():
        members.set_health(members.by_id[member], state, 0, 7.0)
    put(records, departed_key(removed), encode(to_plain(Departure(1, me, ""))))
    rollout = dataclasses.replace(ROLLOUT, roster=tuple(RosterEntry(member, "h") for member in ids))
    reports = {suspect: MemberReport()}
    observer = RosterObserver(rollout, me, 2.0, reports.get)
    assert observer.view(records, members, None, 10.0) == View(
        reports=reports,
        health=health
        | {stopped: MemberHealth.DEAD, unknown: MemberHealth.DEAD, me: MemberHealth.ALIVE},
        unreachable_s={stopped: 3, removed: 3, unknown: 8},
        generation=dict.fromkeys(health, 1),
        stopped_supervisors=frozenset({stopped}),
    )
