"""Tests of the dashboard's overview of hosts and services.

The overview is built from the census, which lists the members of every service group.
"""

from __future__ import annotations

from dataclasses import replace
from itertools import product

from supervisor.features.incidents.incident_lines import build_incident_lines
from supervisor.gossip.keys.identity import MemberKey, announce
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth
from supervisor.health.summaries.hosts_overview import (
    HostFilter,
    collapse_healthy_members,
    compute_totals,
    count_services,
    get_status_level,
    summarize_hosts,
)
from supervisor.model.groups.census import ServiceFailure, Sys, build_census
from supervisor.model.groups.jobs import JobReport
from supervisor.model.service_level import LEVELS, StatusLevel
from supervisor.model.verdict import ServiceVerdict
from tests.support.ring.records import ME, PEER, THIRD, member

NAMES = {ME.id.hex(): "web-1", PEER.id.hex(): "web-2", THIRD.id.hex(): "db-1"}


def make_host(key: MemberKey, health: MemberHealth = MemberHealth.ALIVE) -> RingMember:
    announcement = announce(
        key,
        ring=bytes(8),
        generation=1,
        incarnation=0,
        session=bytes(8),
        host="192.0.2.1",
        port=9638,
        name=NAMES[key.id.hex()],
    )
    return RingMember(key.id, announcement, health, 0)


def get_system_info(member_id: str) -> Sys | None:
    return Sys(
        version="1",
        member_id=member_id,
        ip="",
        hostname="",
        zone="a" if NAMES[member_id].startswith("web") else "b",
    )


def test_failing_hosts_are_listed_first_and_counted() -> None:
    census = build_census(
        [member(ME, state="ready", health="healthy"), member(PEER, state="backoff", serving=False)]
    )
    summaries = summarize_hosts(
        [make_host(ME), make_host(PEER), make_host(THIRD, MemberHealth.DEAD)],
        census,
        get_system_info,
    )
    assert [(summary.name, summary.level, len(summary.services)) for summary in summaries] == [
        ("db-1", StatusLevel.FAILED, 0),
        ("web-2", StatusLevel.FAILED, 1),
        ("web-1", StatusLevel.WELL, 1),
    ]
    totals = compute_totals(summaries, census)
    assert (totals.hosts, totals.unreachable) == (3, 1)
    assert (totals.services, totals.failing) == (2, 1)
    assert totals.groups == 1
    assert count_services(census) == (1, 1)  # One is serving, and one is failing.
    assert summarize_hosts([make_host(ME, MemberHealth.DEPARTED)], census, get_system_info) == []


def test_failed_job_replaces_its_process_and_marks_the_host_as_failed() -> None:
    process = member(ME, state="ready")
    job = JobReport(
        group=process.group,
        release=process.pkg,
        schedule="daily",
        failure=ServiceFailure(reason="exit code 1", since=1),
    )
    (summary,) = summarize_hosts(
        [make_host(ME)], build_census([process]), get_system_info, lambda _: [job]
    )
    assert (summary.level, [service.state for service in summary.services]) == (
        StatusLevel.FAILED,
        ["failed"],
    )


def test_collapsing_healthy_members_does_not_change_incidents() -> None:
    healthy = [member(key, state="ready", health="healthy") for key in (ME, PEER, THIRD)]
    assert len(collapse_healthy_members(build_census(healthy)).members(healthy[0].group)) == 1
    states = [
        [
            instance,
            replace(instance, failure=ServiceFailure(reason="500", since=1)),
            replace(instance, state="crash-looping", serving=False),
            replace(instance, host_health=MemberHealth.DEAD),
        ]
        for instance in healthy
    ]
    for members in product(*states):
        census = build_census(members)
        assert build_incident_lines(
            collapse_healthy_members(census), jobs=[], rollouts={}, now=9
        ) == build_incident_lines(census, jobs=[], rollouts={}, now=9)


def test_hosts_are_filtered_by_text_zone_and_attention_flag() -> None:
    census = build_census([member(ME, state="ready"), member(PEER, "cache", state="ready")])
    summaries = summarize_hosts(map(make_host, (ME, PEER, THIRD)), census, get_system_info)
    for host_filter, names in {
        HostFilter(): ["db-1", "web-1", "web-2"],
        HostFilter(text="WEB"): ["web-1", "web-2"],
        HostFilter(text="cache 1.0"): ["web-2"],
        HostFilter(zone="b"): ["db-1"],
        HostFilter(needs_attention=True): [],
    }.items():
        assert (
            sorted(summary.name for summary in summaries if host_filter.matches(summary)) == names
        )


def test_service_level_follows_its_published_state() -> None:
    base = member(state="ready", health="healthy")
    for change, level in {
        (): StatusLevel.WELL,
        (("health", "unhealthy"),): StatusLevel.FAILED,
        (("health", "unknown"),): StatusLevel.PENDING,
        (("state", "starting"),): StatusLevel.PENDING,
        (("state", "down"),): StatusLevel.STOPPED,
        (("state", "crash-looping"),): StatusLevel.FAILED,
        (("host_health", MemberHealth.DEAD),): StatusLevel.FAILED,
    }.items():
        assert get_status_level(replace(base, **dict(change))) is level


def test_every_verdict_has_a_level() -> None:
    assert set(LEVELS) == set(ServiceVerdict)
