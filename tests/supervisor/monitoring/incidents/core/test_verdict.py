"""A project's problems are selected from the ring's symptoms, with the cause first."""

from supervisor.model.groups.census import ServiceFailure
from supervisor.monitoring.incidents.core.incidents import IncidentKind, Symptom
from supervisor.monitoring.incidents.core.verdict import list_problems, merge_problems


def build(kind, group="", host="web1", **fields):
    failure = ServiceFailure(reason="why", since=0)
    return Symptom(kind=kind, group=group, host=host, failure=failure, next_step="", **fields)


def test_a_cause_precedes_its_effects():
    ordered = [
        build(IncidentKind.HOST_LOST, host="web2", down_groups=("shop-postgresql.default",)),
        build(IncidentKind.DISK_FULL),
        build(IncidentKind.GROUP_DOWN, "shop-postgresql.default", host=""),
        build(IncidentKind.DEGRADED, "shop.default", topic="crashes"),
        build(IncidentKind.DEGRADED, "shop.default", topic="responses"),
        build(IncidentKind.JOB_FAILED, "shop.default", process="digest"),
    ]
    problems = list_problems(reversed(ordered), "shop", {"web1", "web2"})
    assert [problem.key for problem in problems] == [f"{s.key}/{s.process}" for s in ordered]
    assert "shop-postgresql" in problems[0].text
    assert merge_problems([*problems, *problems]) == problems


def test_the_problems_of_other_projects_and_hosts_are_left_out():
    symptoms = [
        build(IncidentKind.DISK_FULL, host="other"),
        build(IncidentKind.GROUP_DOWN, "shop-staging.default", host=""),
        build(IncidentKind.CRASH_LOOP, "web-server.default", host="other"),
    ]
    assert list_problems(symptoms, "shop", {"web1"}) == []
