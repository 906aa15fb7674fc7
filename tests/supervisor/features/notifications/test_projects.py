"""Tests of adding a project's commit, deployer and `--env` option to notifications."""

import pytest

from supervisor.features.notifications.core.events import Event, EventKind
from supervisor.features.notifications.core.projects import add_project_details
from supervisor.features.notifications.message import describe_event
from supervisor.fleet.core.project_record import Deployment, Record

OLD = Deployment(release="shop/shop-staging/1/20260101000000", by="ann", commit="a" * 40)
NEW = Deployment(release="shop/shop-staging/1/20260102000000", by="bob", commit="b" * 40)
RECORDS = {"shop-staging": Record(deployments=(OLD, NEW))}


def annotate(kind, records=RECORDS, **detail):
    """Return an event with its project details added, while the release `OLD` is running."""
    event = Event(kind=kind, subject="subject", at=0, detail=detail)
    return add_project_details(event, records, {OLD.release})


def test_a_rollout_names_its_target_and_an_incident_names_the_running_commit():
    group = "shop-staging.default"
    rollout = annotate(EventKind.ROLLED_BACK, group=group, to=NEW.release, because="it crashed")
    assert (rollout.detail["commit"], rollout.detail["deployer"]) == (NEW.commit, "bob")
    assert all(text in describe_event(rollout) for text in ("shop-staging", "bbbbbbb", "bob"))
    assert annotate(EventKind.CRASH_LOOP, group=group).detail["commit"] == OLD.commit


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("stead rollout rollback shop-staging.default", "stead rollback --env staging"),
        ("stead --on web1 why shop-staging", "stead --on web1 why shop-staging --env staging"),
        ("stead ring members", "stead ring members --env staging"),
        ("stead up --env staging", "stead up --env staging"),
    ],
)
def test_the_command_targets_the_environment(command, expected):
    event = annotate(EventKind.GROUP_DOWN, group="shop-staging.default", next=command)
    assert event.detail["next"] == expected


def test_events_of_other_services_and_fleets_are_unchanged():
    detail = {"group": "other.default", "next": "stead --on web1 why other"}
    assert annotate(EventKind.CRASH_LOOP, records={}, **detail).detail == detail
    assert annotate(EventKind.CRASH_LOOP, **detail).detail == detail


@pytest.mark.parametrize(
    "detail", [{"to": "shop/shop/2/1"}, {"to": NEW.release, "rollback": "yes"}]
)
def test_no_commit_is_named_for_an_unknown_release_or_a_rollback(detail):
    assert "commit" not in annotate(EventKind.DONE, group="shop-staging.default", **detail).detail
