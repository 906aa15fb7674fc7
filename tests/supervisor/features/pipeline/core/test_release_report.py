"""Tests of the report that tells the depot (package registry) which releases a cluster runs."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import Mock

import pytest

from depot.messages import ReportedHost
from hart.ident import Ident
from steadlib.wire import encode
from supervisor.features.notifications.core.event_sender import SenderReport
from supervisor.features.pipeline.core.release_report import (
    REPORT_MIN_INTERVAL_S,
    REPORT_RESEND_S,
    collect_hosts,
    collect_running_releases,
    hash_releases,
    is_due,
    mark_reported,
)
from supervisor.gossip.messages import MemberHealth
from supervisor.gossip.record_types import fact_prefix
from supervisor.model.groups import jobs
from supervisor.model.groups.census import build_census
from supervisor.model.groups.facts import HOST_FACT_NAME
from supervisor.model.spec.spec import ServiceGroup
from tests.support.ring.records import ME, PEER, member

WEB, DB = "t/web/1.0/20260101000000", "t/db/1.0/20260101000000"


def test_running_releases_are_listed_with_their_hosts() -> None:
    """Unreachable hosts are included, because their services are probably still running."""
    dead = replace(member(PEER, hostname="b"), host_health=MemberHealth.DEAD)
    departed = replace(member(PEER, "db", hostname="b"), host_health=MemberHealth.DEPARTED)
    assert collect_running_releases(
        build_census([replace(member(ME, hostname="a"), state_changed_at=7), dead, departed])
        # Each host maps to the time of its service's last state change.
    ) == {WEB: {"a": 7, "b": 0}}
    with_duplicate_names = collect_running_releases(
        build_census([member(ME, hostname="a"), member(PEER, hostname="a")])
    )
    assert sorted(with_duplicate_names[WEB]) == sorted(
        f"a {key.id.hex()[:8]}" for key in (ME, PEER)
    )


def test_report_is_due_daily_and_after_a_change_with_a_minimum_interval() -> None:
    """The last report of any host counts. A service restart is not a change."""
    before, after = hash_releases({WEB: {"a": 1}}), hash_releases({WEB: {"a": 1}, DB: {"a": 1}})
    assert before == hash_releases({WEB: {"a": 9}})
    assert is_due(
        before, [SenderReport(monitoring_since=0.0)], now=1.0
    )  # Nothing was reported yet.
    reports = [
        SenderReport(monitoring_since=0.0),
        mark_reported(SenderReport(monitoring_since=5.0), before, now=100.0),
    ]
    assert not is_due(before, reports, 99.0 + REPORT_RESEND_S)
    assert is_due(before, reports, 100.0 + REPORT_RESEND_S)
    assert not is_due(after, reports, 99.0 + REPORT_MIN_INTERVAL_S)
    assert is_due(after, reports, 100.0 + REPORT_MIN_INTERVAL_S)


@pytest.mark.parametrize(
    ("health", "fact", "is_complete"),
    [
        (MemberHealth.ALIVE, {"services": 1, "lists_all": True}, True),
        (MemberHealth.ALIVE, {"services": 2, "lists_all": True}, False),
        (MemberHealth.ALIVE, {"services": 1}, False),
        (MemberHealth.DEPARTED, {"services": 1, "lists_all": True}, False),
    ],
)
def test_only_a_live_host_can_confirm_that_it_has_no_other_service(health, fact, is_complete):
    census = build_census([replace(member(PEER, hostname="b"), state="down")])
    records = {fact_prefix(PEER.id) + HOST_FACT_NAME: Mock(key="host", body=encode(fact))}
    hosts = collect_hosts(census, [Mock(id=PEER.id, health=health)], records)
    is_alive = health is MemberHealth.ALIVE
    assert hosts == {PEER.id.hex(): ReportedHost("b", {"web.default": WEB}, is_alive, is_complete)}
    assert hash_releases({}, hosts) != hash_releases({}, {})


def test_jobs_count_once_their_releases_are_known():
    rows = [
        jobs.JobReport(group=ServiceGroup.parse(group), release=Ident.parse(ident), schedule="once")
        for group, ident in (("db.default", DB), ("web.default", "t/web"))
    ]
    records = {fact_prefix(PEER.id) + jobs.JOBS: Mock(body=jobs.write(rows))}
    hosts = collect_hosts(build_census([]), [Mock(id=PEER.id)], Mock(get=records.get))
    assert hosts[PEER.id.hex()].services == {"db.default": DB}
