"""Tests for deciding whether a new Auto Scaling instance enters service, waits or is abandoned."""

from datetime import UTC, datetime

import pytest
from msgspec import structs

from steadlib.errors import ServiceError
from supervisor.features.clouds.aws.scaling.core.launch import (
    LaunchAction,
    LaunchingHost,
    decide_launch,
    find_last_failed_launch,
    require_healthy,
)
from supervisor.model.messages.service_status import ServiceRow

DAY_S = 86_400.0


def decide(services, **overrides):
    """Return the launch decision for a host, given the readiness of each service by name."""
    return decide_launch(
        LaunchingHost(
            ready_by_service=services,
            **{"wait_limit_s": DAY_S, "unchanged_s": 60.0, "waited_s": 60.0, **overrides},
        )
    )


def test_launch_continues_when_all_services_are_ready():
    assert decide({"web": True, "db": True}).reason == "ready: db, web"
    assert decide({"web": True, "db": True}).action is LaunchAction.CONTINUE


def test_launch_waits_until_the_set_of_services_is_stable():
    # The services must be unchanged for 10 s, because more may still be loaded.
    assert decide({"web": True}, unchanged_s=5.0).action is LaunchAction.WAIT
    assert decide({}).action is LaunchAction.WAIT


@pytest.mark.parametrize("services", [{"web": False}, {"web": False, "db": True}])
@pytest.mark.parametrize("waits_s", [60.0, 3600.0, DAY_S - 1, DAY_S, 2 * DAY_S])
def test_a_host_with_an_unhealthy_service_never_enters_service(services, waits_s):
    decision = decide(services, waited_s=waits_s)
    assert decision.action is (LaunchAction.WAIT if waits_s < DAY_S else LaunchAction.ABANDON)


def test_isolated_host_is_abandoned_after_15_minutes():
    isolation = {"isolation_reason": "no other ring member is responding"}
    assert decide({"web": False}, isolated_s=899.0, **isolation).action is LaunchAction.WAIT
    decision = decide({"web": False}, isolated_s=900.0, **isolation)
    assert decision.action is LaunchAction.ABANDON
    assert (
        decision.reason
        == "not ready: web, and no other ring member is responding; a replacement host may succeed"
    )


def test_isolated_host_is_not_abandoned_soon_after_another_failed_launch():
    """An outage that affects all hosts must not cause an endless series of replacements."""
    isolation = {"isolation_reason": "the depot does not answer", "isolated_s": 3600.0}
    assert (
        decide({"web": False}, since_failed_launch_s=3600.0, **isolation).action
        is LaunchAction.WAIT
    )
    assert (
        decide({"web": False}, since_failed_launch_s=DAY_S, **isolation).action
        is LaunchAction.ABANDON
    )


def test_ready_host_enters_service_even_if_isolated():
    assert (
        decide(
            {"web": True}, isolation_reason="the depot does not answer", isolated_s=3600.0
        ).action
        is LaunchAction.CONTINUE
    )


@pytest.mark.parametrize(
    "problem", [{"health": "unknown"}, {"ready": False}, {"awaits": "the reason"}]
)
def test_only_services_that_should_be_running_must_be_healthy(problem):
    """Stopped services and jobs are exempt. `awaits` says what a service is still waiting for."""
    row = ServiceRow(
        service="web",
        state="ready",
        desired="up",
        ready=True,
        health="healthy",
        because="the reason",
    )
    require_healthy(
        [
            row,
            structs.replace(row, **problem, desired="down"),
            structs.replace(row, **problem, schedule="once"),
        ]
    )
    with pytest.raises(ServiceError, match="the reason"):
        require_healthy([structs.replace(row, **problem)])


def make_activity(hour, status, description="Launching a new EC2 instance: i-1"):
    return {
        "StartTime": datetime(2026, 1, 1, hour, tzinfo=UTC),
        "StatusCode": status,
        "Description": description,
    }


def test_last_failed_launch_is_found_in_the_scaling_activities():
    failed = [make_activity(3, "Cancelled"), make_activity(2, "Failed")]
    others = [
        make_activity(5, "Successful"),
        make_activity(4, "Failed", "Terminating EC2 instance: i-2"),
    ]
    assert (
        find_last_failed_launch([*others, *failed])
        == datetime(2026, 1, 1, 3, tzinfo=UTC).timestamp()
    )
    assert find_last_failed_launch(others) is None


def test_host_without_services_eventually_enters_service():
    """Services may be loaded later or never, so the group must not wait indefinitely."""
    assert decide({}, waited_s=60.0).action is LaunchAction.WAIT
    assert decide({}, waited_s=900.0).action is LaunchAction.CONTINUE
