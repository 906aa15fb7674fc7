"""Tests of detecting incidents from the states of a service group's members.

A symptom is reported as an incident once it has persisted for its delay: 30 s for an unhealthy
member and 5 s for a group that is down. Symptom keys have the form `kind: group@host`. `census`
builds the group's member list on hosts h1, h2 and so on.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pytest
from msgspec.structs import replace

from supervisor.gossip.messages import MemberHealth
from supervisor.health.symptoms.core.incidents import Incident, detect_symptoms, update_incidents
from supervisor.model.groups.census import Census, ServiceFailure
from supervisor.model.groups.jobs import JobReport
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.symptom import IncidentKind
from tests.support.supervisor.incidents import (
    DRAINING,
    HEALTHY,
    STARTING,
    UNHEALTHY,
    UNREACHABLE,
    census,
)

CRASHED = {
    "state": "backoff",
    "health": "unknown",
    "failure": ServiceFailure(reason="exited with code 3", since=1000),
}
DEPARTED = {**HEALTHY, "host_health": MemberHealth.DEPARTED}


def detect_delays(*members: Mapping[str, Any], rollout: str = "") -> dict[str, float]:
    """Return the reporting delay in seconds of each detected symptom."""
    symptoms, _ = detect_symptoms(
        census(*members), jobs=[], rollout_statuses={"web.default": rollout}, now=1000.0
    )
    return {symptom.key: symptom.report_after_s for symptom in symptoms}


@pytest.mark.parametrize(
    ("members", "expected"),
    [
        ([HEALTHY], {}),
        ([STARTING], {}),
        ([DRAINING, STARTING], {}),
        ([DEPARTED], {}),
        ([UNHEALTHY, HEALTHY], {"unhealthy: web.default@h1": 30}),
        ([UNHEALTHY], {"group down: web.default@": 5, "unhealthy: web.default@h1": 30}),
        ([UNHEALTHY, UNHEALTHY], {"group down: web.default@": 5}),
        ([UNHEALTHY, CRASHED, UNREACHABLE, DEPARTED], {"group down: web.default@": 5}),
        ([UNHEALTHY, STARTING], {"unhealthy: web.default@h1": 30}),
        ([CRASHED, HEALTHY], {"unhealthy: web.default@h1": 30}),
        ([{**CRASHED, "state": "crash-looping"}, HEALTHY], {"crash loop: web.default@h1": 0}),
    ],
)
def test_failures_are_symptoms_but_starting_and_draining_are_not(
    members: list[Mapping[str, Any]], expected: dict[str, float]
) -> None:
    """A group is down when every member is failing, unhealthy or unreachable.

    Its members are then not reported individually.
    """
    assert detect_delays(*members) == expected


def test_active_rollout_delays_the_report_by_a_minute() -> None:
    """The delay allows for an automatic rollback, which a halted rollout will not perform."""
    for rollout, delay_s in (("rolling", 60), ("turning back", 60), ("halted", 5), ("done", 5)):
        assert detect_delays(UNHEALTHY, UNHEALTHY, rollout=rollout) == {
            "group down: web.default@": delay_s
        }


@pytest.mark.parametrize(
    ("rollout", "member", "command"),
    [
        ("done", UNHEALTHY, "stead rollout rollback web.default"),
        ("rolled back", UNHEALTHY, "stead --on h1 why web"),
        ("", UNHEALTHY, "stead --on h1 why web"),
        ("done", CRASHED, "stead --on h1 why web"),
        ("halted", UNHEALTHY, "stead rollout status web.default"),
        ("done", UNREACHABLE, "stead ring members"),
    ],
)
def test_suggested_command_depends_on_the_cause(
    rollout: str, member: Mapping[str, Any], command: str
) -> None:
    """A rollback is only suggested if the rollout was the last change before the failure."""
    (symptom, *_), _ = detect_symptoms(
        census(member, member), jobs=[], rollout_statuses={"web.default": rollout}, now=1000.0
    )
    assert (str(symptom.kind), symptom.next_step) == ("group down", command)
    assert symptom.blames_update == (command == "stead rollout rollback web.default")


def test_members_with_the_same_failure_reason_are_grouped() -> None:
    (symptom,), _ = detect_symptoms(
        census(UNHEALTHY, UNREACHABLE, UNHEALTHY, CRASHED, UNREACHABLE),
        jobs=[],
        rollout_statuses={},
        now=1000.0,
    )
    assert (
        symptom.failure.reason == "h1, h3: HTTP 500; h4: exited with code 3; h2, h5 are unreachable"
    )


def test_failed_job_is_reported_immediately_until_a_run_succeeds() -> None:
    job = JobReport(
        group=ServiceGroup.parse("backup.default"), release="me/backup/1", schedule="every 1h"
    )
    failed = replace(job, failure=ServiceFailure(reason="failed: exited with code 3", since=1000))
    incidents: dict[str, Incident] = {}
    for now, report, is_reported in (
        (1000.0, job, False),
        (1002.0, failed, True),
        (1004.0, failed, True),
        (1006.0, job, False),
    ):
        incidents = update_incidents(
            incidents, *detect_symptoms(Census(), [("h1", report)], {}, now), now
        )
        assert [incident.is_reported for incident in incidents.values()] == (
            [True] if is_reported else []
        )


def replay(
    *steps: tuple[float, Mapping[str, Any]],
    others: tuple[Mapping[str, Any], ...] = (HEALTHY,),
    is_new_monitor: bool = False,
) -> list[list[str]]:
    """Apply (time, member state) steps and return the reported incident kinds after each."""
    incidents: dict[str, Incident] | None = None if is_new_monitor else {}
    reported = []
    for now, member in steps:
        incidents = update_incidents(
            incidents, *detect_symptoms(census(member, *others), [], {}, now), now
        )
        reported.append(
            [key.partition(":")[0] for key, incident in incidents.items() if incident.is_reported]
        )
    return reported


def test_unhealthy_service_is_reported_and_resolved_after_a_delay() -> None:
    """A brief failure is not an incident, and a service that is only starting has not recovered."""
    assert (
        replay(
            (1000, UNHEALTHY),
            (1020, UNHEALTHY),
            (1040, HEALTHY),
            (1050, UNHEALTHY),
            (1075, UNHEALTHY),
        )
        == [[]] * 5
    )
    steps = (
        (1000, UNHEALTHY),
        (1060, UNHEALTHY),
        (1100, STARTING),
        (1400, STARTING),
        (1402, HEALTHY),
        (1420, HEALTHY),
        (1431, HEALTHY),
    )
    assert replay(*steps) == [
        [],
        ["unhealthy"],
        ["unhealthy"],
        ["unhealthy"],
        ["unhealthy"],
        ["unhealthy"],
        [],
    ]


def test_group_that_recovers_quickly_from_a_crash_is_not_reported() -> None:
    assert (
        replay((1000, CRASHED), (1002, CRASHED), (1004, HEALTHY), (1006, CRASHED), others=())
        == [[]] * 4
    )
    assert replay((1000, CRASHED), (1006, CRASHED), others=()) == [[], ["group down"]]


def test_new_monitor_treats_old_incidents_as_already_reported() -> None:
    """Otherwise, every new or restarted host would repeat the alert."""
    assert replay((1010, UNHEALTHY), is_new_monitor=True) == [[]]
    assert replay((1070, UNHEALTHY), is_new_monitor=True) == [["unhealthy"]]


def test_crash_loop_is_a_symptom_while_the_service_is_retried():
    members = census({"state": "ready", "serving": True}, {"state": "starting", "failing": True})
    symptoms, _ = detect_symptoms(members, (), {}, now=0)
    assert [(item.kind, item.host) for item in symptoms] == [(IncidentKind.CRASH_LOOP, "h2")]


def test_group_stays_down_while_one_of_its_broken_members_starts():
    members = census({"state": "starting"}, *[{"state": "crash-looping"}] * 2)
    symptoms, _ = detect_symptoms(members, (), {}, now=0)
    assert IncidentKind.GROUP_DOWN in [item.kind for item in symptoms]
