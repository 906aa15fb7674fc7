"""The way of a package's releases: what the depot knows, joined with what the ring runs."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from msgspec import structs

from depot.messages import PipelineChannel, PipelineRelease
from hart.ident import Ident
from supervisor.base.clock import format_timestamp
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import build_census
from supervisor.model.messages.monitoring import RunningRelease
from supervisor.monitoring.fleet.pipeline import (
    format_release_row,
    list_running_releases,
    merge_releases,
)
from tests.support.ring.records import ME, PEER, member

OLD, NEW = "t/web/1.9/20260101000000", "t/web/1.10/20260201123000"
STABLE = PipelineChannel(
    channel="stable",
    promoted=True,
    at="2026-02-01T13:00:00Z",
    account="bob",
    approved_by=["ann", "bob"],
)


def test_services_of_all_groups_are_found_with_the_time_of_their_state() -> None:
    here = replace(member(ME, hostname="a"), state="ready", health="unhealthy", state_changed_at=60)
    there = replace(member(PEER, hostname="b"), state="ready", host_health=MemberHealth.DEAD)
    found = list_running_releases(
        build_census([there, here, member(PEER, "db")]), Ident("t", "web"), format_timestamp
    )
    assert [(row.host, row.state, row.since, row.reachable) for row in found] == [
        ("a", "unhealthy", "1970-01-01T00:01:00Z", True),
        ("b", "ready", None, False),
    ]


def service(release: str, host: str, **more: Any) -> RunningRelease:
    said = {
        "group": "web.default",
        "state": "ready",
        "since": "2026-02-02T00:00:00Z",
        "reachable": True,
    }
    return RunningRelease(release, host=host, member=host, **(said | more))


def test_each_release_has_its_hosts_and_one_that_runs_is_never_left_out() -> None:
    rows = merge_releases(
        [PipelineRelease(package=NEW, tests="passed", channels=[STABLE])],
        [service(OLD, "a"), service(NEW, "b")],
    )
    assert [(row.package, row.tests, [each.host for each in row.hosts]) for row in rows] == [
        (NEW, "passed", ["b"]),
        (OLD, None, ["a"]),
    ]
    assert [
        row.package
        for row in merge_releases([PipelineRelease(package=OLD), PipelineRelease(package=NEW)], [])
    ] == [NEW, OLD]


def test_a_row_for_people() -> None:
    hosts = [service(NEW, name) for name in "abcd"]
    hosts += [
        service(NEW, "e", state="crash-looping", since="2026-02-03T01:02:03Z"),
        service(NEW, "f", reachable=False),
    ]
    (row,) = merge_releases(
        [
            PipelineRelease(
                package=NEW,
                account="ann",
                channels=[STABLE, structs.replace(STABLE, channel="prod", promoted=False)],
            )
        ],
        hosts,
    )
    assert format_release_row(row) == {
        "release": "1.10/20260201123000",
        "built": "2026-02-01 12:30",
        "by": "ann",
        "tests": None,
        "channels": (
            "stable since 2026-02-01 13:00 by bob, approved by ann; not yet in prod: "
            "approved by ann, bob"
        ),
        "runs on": (
            "a, b, c and 1 more: ready since 2026-02-02 00:00; e: "
            "crash-looping since 2026-02-03 01:02; f: unreachable"
        ),
    }


def test_several_instances_of_a_host_have_their_names() -> None:
    (row,) = merge_releases([], [service(NEW, "a"), service(NEW, "a", group="second.default")])
    assert format_release_row(row)["runs on"] == "a, a (second): ready since 2026-02-02 00:00"
