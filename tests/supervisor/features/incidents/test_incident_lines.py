"""Tests of the dashboard's incident list, which has one line per service group."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

from supervisor.features.incidents.incident_lines import build_incident_lines
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import ServiceFailure, build_census
from supervisor.model.groups.jobs import JobReport
from supervisor.model.spec.spec import ServiceGroup
from tests.support.ring.records import ME, PEER, THIRD, member


def test_incidents_are_sorted_by_severity_and_link_to_their_pages() -> None:
    crashes = {"serving": False, "state": "crash-looping", "failing": True}
    # Two of the three `web` members are crashing, and the only `db` member is on a dead host.
    census = build_census(
        [
            member(ME, hostname="a", failure=ServiceFailure(reason="later", since=200), **crashes),
            member(
                PEER, hostname="b", failure=ServiceFailure(reason="first", since=100), **crashes
            ),
            member(THIRD, hostname="c", state="ready"),
            replace(member(THIRD, "db"), host_health=MemberHealth.DEAD),
        ]
    )
    host = SimpleNamespace(id=ME.id, announcement=SimpleNamespace(name="a"))
    job = JobReport(
        group=ServiceGroup("save", "default"),
        release=member().pkg,
        schedule="daily",
        failure=ServiceFailure(reason="full", since=50),
    )
    assert [
        (line.label, line.hosts, line.failure.since, line.page_path)
        for line in build_incident_lines(census, jobs=[(host, job)], rollouts={}, now=999.0)
    ] == [
        ("no member is serving", [], 0, "/groups/db.default"),
        ("crash-looping", ["a", "b"], 100, "/groups/web.default"),
        ("job failed", ["a"], 50, f"/hosts/{ME.id.hex()}/services/save"),
    ]
