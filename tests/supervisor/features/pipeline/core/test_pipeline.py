"""Tests of the release pipeline view, which joins published releases with the hosts that run
them.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from msgspec import structs

from depot.messages import PipelineChannel, PipelineRelease
from hart.ident import Ident
from supervisor.base.clock import format_timestamp
from supervisor.features.pipeline.core.pipeline import (
    format_release_row,
    list_running_releases,
    merge_releases,
)
from supervisor.features.pipeline.messages import RunningRelease
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import build_census
from tests.support.ring.records import ME, PEER, member

OLD, NEW = "t/web/1.9/20260101000000", "t/web/1.10/20260201123000"
STABLE = PipelineChannel(
    channel="stable",
    promoted=True,
    at="2026-02-01T13:00:00Z",
    account="bob",
    approved_by=["ann", "bob"],
)


def test_running_releases_are_listed_with_their_state_and_its_timestamp() -> None:
    local = replace(
        member(ME, hostname="a"), state="ready", health="unhealthy", state_changed_at=60
    )
    remote = replace(member(PEER, hostname="b"), state="ready", host_health=MemberHealth.DEAD)
    rows = list_running_releases(
        build_census([remote, local, member(PEER, "db")]), Ident("t", "web"), format_timestamp
    )
    assert [(row.host, row.state, row.since, row.reachable) for row in rows] == [
        ("a", "unhealthy", "1970-01-01T00:01:00Z", True),
        ("b", "ready", None, False),
    ]


def make_running(release: str, host: str, **overrides: Any) -> RunningRelease:
    defaults = {
        "group": "web.default",
        "state": "ready",
        "since": "2026-02-02T00:00:00Z",
        "reachable": True,
    }
    return RunningRelease(release, host=host, member=host, **(defaults | overrides))


def test_merged_releases_list_their_hosts_and_include_unpublished_running_ones() -> None:
    rows = merge_releases(
        [PipelineRelease(package=NEW, tests="passed", channels=[STABLE])],
        [make_running(OLD, "a"), make_running(NEW, "b")],
    )
    assert [
        (row.package, row.tests, [instance.host for instance in row.hosts]) for row in rows
    ] == [
        (NEW, "passed", ["b"]),
        (OLD, None, ["a"]),
    ]
    assert [
        row.package
        for row in merge_releases([PipelineRelease(package=OLD), PipelineRelease(package=NEW)], [])
    ] == [NEW, OLD]


def test_release_row_is_formatted_for_display() -> None:
    hosts = [make_running(NEW, name) for name in "abcd"]
    hosts += [
        make_running(NEW, "e", state="crash-looping", since="2026-02-03T01:02:03Z"),
        make_running(NEW, "f", reachable=False),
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


def test_multiple_instances_on_one_host_are_labeled() -> None:
    (row,) = merge_releases(
        [], [make_running(NEW, "a"), make_running(NEW, "a", group="second.default")]
    )
    assert format_release_row(row)["runs on"] == "a, a (second): ready since 2026-02-02 00:00"
