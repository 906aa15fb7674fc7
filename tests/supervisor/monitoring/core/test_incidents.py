"""Which services, groups and jobs are incidents, and for how long."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import pytest
from msgspec.structs import replace

from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.census import Census, ServiceFailure
from supervisor.model.groups.jobs import JobReport
from supervisor.model.spec.spec import ServiceGroup
from supervisor.monitoring.incidents.core.incidents import (
    Incident,
    detect_symptoms,
    update_incidents,
)
from tests.support.supervisor.incidents import DRAINS, LOST, SICK, STARTS, WELL, census

CRASHES = {
    "state": "backoff",
    "health": "unknown",
    "failure": ServiceFailure(reason="exited with code 3", since=1000),
}
LEFT = {**WELL, "host_health": MemberHealth.DEPARTED}


def seen(*members: Mapping[str, Any], rollout: str = "") -> dict[str, float]:
    """What is found, and for how long it must last until it is told."""
    signs, _ = detect_symptoms(census(*members), [], {"web.default": rollout}, 1000.0)
    return {sign.key: sign.report_after_s for sign in signs}


@pytest.mark.parametrize(
    ("members", "found"),
    [
        ([WELL], {}),
        ([STARTS], {}),
        ([DRAINS, STARTS], {}),
        ([LEFT], {}),
        ([SICK, WELL], {"unhealthy: web.default@h1": 30}),
        ([SICK], {"group down: web.default@": 5, "unhealthy: web.default@h1": 30}),
        ([SICK, SICK], {"group down: web.default@": 5}),
        ([SICK, CRASHES, LOST, LEFT], {"group down: web.default@": 5}),
        ([SICK, STARTS], {"unhealthy: web.default@h1": 30}),
        ([CRASHES, WELL], {"unhealthy: web.default@h1": 30}),
        ([{**CRASHES, "state": "crash-looping"}, WELL], {"crash loop: web.default@h1": 0}),
    ],
)
def test_what_is_being_changed_is_no_incident(
    members: list[Mapping[str, Any]], found: dict[str, float]
) -> None:
    """A group is down when each member fails, is unhealthy or unreachable. Then its members are not
    told one by one.
    """
    assert seen(*members) == found


def test_a_rollout_has_a_minute_to_turn_back() -> None:
    """One that has stopped will not do so by itself."""
    for rollout, waits_s in (("rolling", 60), ("turning back", 60), ("halted", 5), ("done", 5)):
        assert seen(SICK, SICK, rollout=rollout) == {"group down: web.default@": waits_s}


@pytest.mark.parametrize(
    ("rollout", "trouble", "command"),
    [
        ("done", SICK, "stead rollout rollback web.default"),
        ("rolled back", SICK, "stead --on h1 why web"),
        ("", SICK, "stead --on h1 why web"),
        ("done", CRASHES, "stead --on h1 why web"),
        ("halted", SICK, "stead rollout status web.default"),
        ("done", LOST, "stead ring members"),
    ],
)
def test_the_command_helps_in_this_situation(
    rollout: str, trouble: Mapping[str, Any], command: str
) -> None:
    """A rollout is undone only where it was the last change."""
    (sign, *_), _ = detect_symptoms(census(trouble, trouble), [], {"web.default": rollout}, 1000.0)
    assert (str(sign.kind), sign.next_step) == ("group down", command)


def test_members_with_the_same_reason_have_it_once() -> None:
    (sign,), _ = detect_symptoms(census(SICK, LOST, SICK, CRASHES, LOST), [], {}, 1000.0)
    assert sign.failure.reason == "h1, h3: HTTP 500; h4: exited with code 3; h2, h5 are unreachable"


def test_a_failed_job_is_told_at_once_and_until_a_run_succeeds() -> None:
    job = JobReport(
        group=ServiceGroup.parse("backup.default"), release="me/backup/1", schedule="every 1h"
    )
    failed = replace(job, failure=ServiceFailure(reason="failed: exited with code 3", since=1000))
    before: dict[str, Incident] = {}
    for now, report, told in (
        (1000.0, job, False),
        (1002.0, failed, True),
        (1004.0, failed, True),
        (1006.0, job, False),
    ):
        before = update_incidents(
            before, *detect_symptoms(Census(), [("h1", report)], {}, now), now
        )
        assert [incident.is_reported for incident in before.values()] == [True] * told


def story(
    *steps: tuple[float, Mapping[str, Any]],
    others: tuple[Mapping[str, Any], ...] = (WELL,),
    first: bool = False,
) -> list[list[str]]:
    """The incidents that are told after each step."""
    before: dict[str, Incident] | None = None if first else {}
    told = []
    for now, member in steps:
        before = update_incidents(
            before, *detect_symptoms(census(member, *others), [], {}, now), now
        )
        told.append(
            [key.partition(":")[0] for key, incident in before.items() if incident.is_reported]
        )
    return told


def test_an_unhealthy_service_is_told_after_half_a_minute_and_has_recovered_when_it_has_served_for_a_while() -> (  # noqa: E501
    None
):
    """A service that starts again has not recovered, and one that fails for a moment was no
    incident.
    """
    assert story((1000, SICK), (1020, SICK), (1040, WELL), (1050, SICK), (1075, SICK)) == [[]] * 5
    steps = (
        (1000, SICK),
        (1060, SICK),
        (1100, STARTS),
        (1400, STARTS),
        (1402, WELL),
        (1420, WELL),
        (1431, WELL),
    )
    assert story(*steps) == [
        [],
        ["unhealthy"],
        ["unhealthy"],
        ["unhealthy"],
        ["unhealthy"],
        ["unhealthy"],
        [],
    ]


def test_a_group_that_crashes_and_starts_again_at_once_is_no_incident() -> None:
    assert (
        story((1000, CRASHES), (1002, CRASHES), (1004, WELL), (1006, CRASHES), others=())
        == [[]] * 4
    )
    assert story((1000, CRASHES), (1006, CRASHES), others=()) == [[], ["group down"]]


def test_who_begins_to_watch_counts_what_has_lasted_as_told() -> None:
    """Otherwise each new host, and each restart of the only one, would repeat it."""
    assert story((1010, SICK), first=True) == [[]]
    assert story((1070, SICK), first=True) == [["unhealthy"]]
