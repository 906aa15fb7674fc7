"""Hosts and services at a glance, from what one member knows."""

from __future__ import annotations

from dataclasses import replace
from itertools import product

from supervisor.api.gateway.pages.incidents import build_incident_lines
from supervisor.gossip.keys.identity import MemberKey, announce
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import ServiceFailure, Sys, build_census
from supervisor.model.groups.jobs import JobReport
from supervisor.model.verdict import Verdict
from supervisor.monitoring.fleet.overview import (
    HostFilter,
    collapse_healthy_members,
    compute_totals,
    count_services,
    get_status_level,
    summarize_hosts,
)
from supervisor.monitoring.fleet.service_level import LEVELS, StatusLevel
from tests.support.ring.records import ME, PEER, THIRD, member

NAMES = {ME.id.hex(): "web-1", PEER.id.hex(): "web-2", THIRD.id.hex(): "db-1"}


def host(key: MemberKey, health: MemberHealth = MemberHealth.ALIVE) -> RingMember:
    said = announce(
        key,
        ring=bytes(8),
        generation=1,
        incarnation=0,
        session=bytes(8),
        host="192.0.2.1",
        port=9638,
        name=NAMES[key.id.hex()],
    )
    return RingMember(key.id, said, health, 0)


def zone(identity: str) -> Sys | None:
    return Sys(
        version="1",
        member_id=identity,
        ip="",
        hostname="",
        zone="a" if NAMES[identity].startswith("web") else "b",
    )


def test_hosts_with_problems_come_first_and_none_is_forgotten() -> None:
    census = build_census(
        [member(ME, state="ready", health="healthy"), member(PEER, state="backoff", serving=False)]
    )
    found = summarize_hosts([host(ME), host(PEER), host(THIRD, MemberHealth.DEAD)], census, zone)
    assert [(each.name, each.level, len(each.services)) for each in found] == [
        ("db-1", StatusLevel.FAILED, 0),
        ("web-2", StatusLevel.FAILED, 1),
        ("web-1", StatusLevel.WELL, 1),
    ]
    counted = compute_totals(found, census)
    assert (
        counted.hosts,
        counted.unreachable,
        counted.services,
        counted.failing,
        counted.groups,
    ) == (3, 1, 2, 1, 1)
    assert count_services(census) == (1, 1)
    assert summarize_hosts([host(ME, MemberHealth.DEPARTED)], census, zone) == []


def test_a_job_stands_for_its_process_and_fails_its_host() -> None:
    runs = member(ME, state="ready")
    job = JobReport(
        group=runs.group,
        release=runs.pkg,
        schedule="daily",
        failure=ServiceFailure(reason="exit code 1", since=1),
    )
    (found,) = summarize_hosts([host(ME)], build_census([runs]), zone, lambda _: [job])
    assert (found.level, [each.state for each in found.services]) == (
        StatusLevel.FAILED,
        ["failed"],
    )


def test_leaving_out_members_that_are_well_changes_no_incident() -> None:
    well = [member(key, state="ready", health="healthy") for key in (ME, PEER, THIRD)]
    assert len(collapse_healthy_members(build_census(well)).members(well[0].group)) == 1
    states = [
        [
            each,
            replace(each, failure=ServiceFailure(reason="500", since=1)),
            replace(each, state="crash-looping", serving=False),
            replace(each, host_health=MemberHealth.DEAD),
        ]
        for each in well
    ]
    for members in product(*states):
        census = build_census(members)
        assert build_incident_lines(
            collapse_healthy_members(census), [], {}, 9
        ) == build_incident_lines(census, [], {}, 9)


def test_a_filter_finds_by_words_zone_and_need() -> None:
    census = build_census([member(ME, state="ready"), member(PEER, "cache", state="ready")])
    found = summarize_hosts(map(host, (ME, PEER, THIRD)), census, zone)
    for chosen, names in {
        HostFilter(): ["db-1", "web-1", "web-2"],
        HostFilter(text="WEB"): ["web-1", "web-2"],
        HostFilter(text="cache 1.0"): ["web-2"],
        HostFilter(zone="b"): ["db-1"],
        HostFilter(needs_attention=True): [],
    }.items():
        assert sorted(each.name for each in found if chosen.matches(each)) == names


def test_a_service_is_judged_by_what_its_host_says() -> None:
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
    assert set(LEVELS) == set(Verdict)
