"""Tests for how a service recovers from failed health checks and crashes.

The lifecycle state machine does no I/O: it receives events and returns effects, such as starting a
process or running a hook (a script of the package). A `ServicePlan` describes the service's hooks,
probes and timeouts.

The event ATTACHED means that a restarted supervisor has adopted a running process. The second
argument of `StateMachine.handle()` is the current time.
"""

from __future__ import annotations

from typing import Any

import pytest

from supervisor.model.lifecycle.events import (
    Check,
    Event,
    Failed,
    Prepare,
    RequestRestart,
    ServiceEvent,
    ServiceHealth,
    ServicePlan,
    ServiceState,
    SignalProcess,
    StopWatching,
    TrialPassed,
)
from supervisor.model.lifecycle.state import STABLE_UPTIME_S
from tests.support.supervisor.service_driver import PROBED_PLAN, ServiceDriver, make_machine

# --- Health checks


def test_consecutive_failures_mark_unhealthy_without_a_restart() -> None:
    """The service stops receiving traffic, but a faulty check must not kill a working process."""
    service = ServiceDriver(
        ServicePlan(ready_probe=True, health_check=True, health_failures=3)
    ).make_ready()
    service.handle(Event.HEALTH, Check.OK)
    assert service.handle(Event.HEALTH, Check.CRITICAL) == []
    assert service.handle(Event.HEALTH, Check.UNKNOWN) == []
    assert service.machine.health is ServiceHealth.HEALTHY
    assert service.handle(Event.HEALTH, Check.CRITICAL, reason="HTTP 500") == [
        Failed("unhealthy: HTTP 500")
    ]
    assert (service.machine.state, service.machine.health, service.machine.serving) == (
        ServiceState.READY,
        ServiceHealth.UNHEALTHY,
        False,
    )
    service.handle(Event.HEALTH, Check.OK)
    assert service.machine.serving


def test_trial_passes_after_an_uninterrupted_healthy_period() -> None:
    """The trial is a new release's health-check period.

    It restarts when the service becomes unhealthy.
    """
    service = ServiceDriver(
        ServicePlan(ready_probe=True, health_check=True, health_failures=1, trial_s=10)
    ).make_ready()
    service.handle(Event.HEALTH, Check.OK)
    assert service.wait(9.9) == []
    assert service.handle(Event.HEALTH, Check.CRITICAL, reason="HTTP 500") == [
        Failed("unhealthy: HTTP 500")
    ]
    assert service.wait(20) == []
    service.handle(Event.HEALTH, Check.OK)
    assert service.wait(9.9) == []
    assert service.wait(0.2) == [TrialPassed()]
    assert service.wait(400) == []
    assert not service.machine.consecutive_failures
    # An exit just before the end of the trial is a failure.
    flapping = ServiceDriver(ServicePlan(ready_probe=True, trial_s=10)).make_ready()
    flapping.wait(9.9)
    assert Failed("exited with code 1") in flapping.handle(
        Event.EXITED, reason="exited with code 1"
    )


def test_recovery_requires_consecutive_passing_checks() -> None:
    """This shields dependents from a flapping service.

    During startup, one passing check is enough.
    """
    flapping = ServicePlan(health_check=True, health_failures=2, health_successes=3)
    service = ServiceDriver(flapping)
    for event in (Event.WANTED_UP, Event.PREPARED, Event.STARTED):
        service.handle(event)
    for _ in range(5):
        service.handle(Event.HEALTH, Check.UNKNOWN)
    service.wait(flapping.settle_s)
    service.handle(Event.HEALTH, Check.OK)
    assert service.machine.serving, "one passing check is enough during startup"
    service.handle(Event.HEALTH, Check.CRITICAL)
    assert service.machine.serving
    assert service.handle(Event.HEALTH, Check.UNKNOWN, reason="no answer") == [
        Failed("unhealthy: no answer")
    ]
    service.handle(Event.HEALTH, Check.OK)
    service.handle(Event.HEALTH, Check.OK)
    assert not service.machine.serving
    service.handle(Event.HEALTH, Check.OK)
    assert service.machine.serving


# --- Restarts after failed health checks


def start_with_restart_policy(restart_after: int = 2, **overrides: Any) -> ServiceDriver:
    """Return a ready service that restarts after `restart_after` failed health checks."""
    return ServiceDriver(
        ServicePlan(
            ready_probe=True,
            health_check=True,
            health_failures=3,
            restart_after=restart_after,
            **overrides,
        )
    ).make_ready()


def test_consecutive_failed_checks_request_a_restart() -> None:
    """`restart_after` is independent of the unhealthy threshold, and the restart counts as a
    failure.
    """
    service = start_with_restart_policy()
    service.handle(Event.HEALTH, Check.OK)
    service.handle(Event.HEALTH, Check.UNKNOWN)
    service.handle(Event.HEALTH, Check.WARNING)
    assert service.handle(Event.HEALTH, Check.UNKNOWN) == []
    due = RequestRestart("2 failed health checks in a row: no answer")
    assert service.handle(Event.HEALTH, Check.UNKNOWN, reason="no answer") == [due]
    assert RequestRestart("3 failed health checks in a row: no answer") in service.handle(
        Event.HEALTH, Check.CRITICAL, reason="no answer"
    )
    # The supervisor grants the request by sending UNRESPONSIVE.
    assert service.handle(Event.UNRESPONSIVE, reason="restart after 3 failed health checks") == [
        Failed("restart after 3 failed health checks"),
        StopWatching(),
        SignalProcess(),
    ]
    service.handle(Event.EXITED, reason="ended by SIGKILL")
    assert (
        service.machine.state,
        service.machine.consecutive_failures,
        service.machine.restarts_after_failures,
    ) == (
        ServiceState.BACKOFF,
        1,
        1,
    )


def test_repeated_hangs_count_toward_backoff() -> None:
    service = start_with_restart_policy()
    for failures in (1, 2, 3):
        service.handle(Event.HEALTH, Check.OK)
        service.handle(Event.UNRESPONSIVE)
        service.handle(Event.EXITED)
        assert service.machine.consecutive_failures == failures
        service.wait(60)
        for event in (Event.PREPARED, Event.STARTED, Event.READY_OK):
            service.handle(event)
    assert service.machine.state is ServiceState.READY


@pytest.mark.parametrize(
    ("restart_after", "before"),
    [(0, [Check.OK]), (2, [])],
    ids=["disabled", "never healthy"],
)
def test_no_restart_if_disabled_or_never_healthy(restart_after: int, before: list[Check]) -> None:
    service = start_with_restart_policy(restart_after)
    for check in [*before, *[Check.CRITICAL] * 9]:
        assert not [
            effect
            for effect in service.handle(Event.HEALTH, check)
            if isinstance(effect, RequestRestart)
        ]
    assert (service.machine.state, service.machine.health) == (
        ServiceState.READY,
        ServiceHealth.UNHEALTHY,
    )


def test_adopted_process_restarts_only_if_it_was_healthy_before() -> None:
    for was_healthy in (True, False):
        adopted = make_machine()
        plan = ServicePlan(health_check=True, restart_after=1)
        adopted.handle(
            ServiceEvent(event=Event.ATTACHED, plan=plan, was_ready=True, was_healthy=was_healthy),
            0.0,
        )
        effects = adopted.handle(ServiceEvent(event=Event.HEALTH, check=Check.UNKNOWN), 1.0)
        assert any(isinstance(effect, RequestRestart) for effect in effects) is was_healthy


# --- Crashes and backoff


def test_crashes_back_off_and_long_uptime_resets_the_count() -> None:
    """The delay doubles with each failure until the service stays up for the cooldown period."""
    service = ServiceDriver(PROBED_PLAN).make_ready()
    waits = []
    for state in (ServiceState.BACKOFF, ServiceState.BACKOFF, ServiceState.CRASH_LOOPING):
        service.handle(Event.EXITED, reason="exited with code 1")
        assert service.machine.state is state
        assert service.machine.deadline is not None
        waits.append(service.machine.deadline - service.now)
        assert service.wait(waits[-1]) == [Prepare()]
        for event in (Event.PREPARED, Event.STARTED, Event.READY_OK):
            service.handle(event)
    # Jitter shortens the delays of 1, 2 and 4 s by up to half.
    assert 0.5 <= waits[0] <= 1 < waits[1] <= 2 < waits[2] <= 4
    assert service.machine.consecutive_failures == 3
    assert f"exited with code 1, 3 times in {sum(waits[:2]):.0f} s" in [
        entry.reason.split(";")[0] for entry in service.machine.decisions
    ]
    service.wait(300)  # The cooldown period.
    assert service.machine.consecutive_failures == 0
    assert "exited with code 1" in [
        decision.reason.split(";")[0] for decision in service.machine.decisions
    ]


def test_requested_restart_resets_the_crash_loop() -> None:
    """The operator has probably changed something, so the failure count starts again."""
    service = ServiceDriver(PROBED_PLAN).make_ready()
    for _ in range(3):
        service.handle(Event.EXITED, reason="exited with code 1")
        before = service.machine.state
        service.handle(
            # The first two backoffs expire. After the third crash, the operator restarts.
            Event.RESTART if service.machine.consecutive_failures == 3 else Event.DEADLINE,
            reason="asked for",
        )
        for event in (Event.PREPARED, Event.STARTED, Event.READY_OK):
            service.handle(event)
    assert before is ServiceState.CRASH_LOOPING
    service.handle(Event.EXITED, reason="exited with code 2")
    assert (service.machine.state, service.machine.consecutive_failures) == (
        ServiceState.BACKOFF,
        1,
    )


def test_crash_looping_service_can_be_stopped_and_started() -> None:
    service = ServiceDriver(PROBED_PLAN).make_ready()
    for _ in range(3):
        service.handle(Event.EXITED, reason="exited with code 1")
        service.handle(Event.DEADLINE)
        for event in (Event.PREPARED, Event.STARTED):
            service.handle(event)
    service.handle(Event.EXITED, reason="exited with code 1")
    assert service.machine.state is ServiceState.CRASH_LOOPING
    service.handle(Event.WANTED_DOWN, reason="stop was asked for")
    assert service.machine.state is ServiceState.DOWN
    service.handle(Event.WANTED_UP, reason="start was asked for")
    assert (service.machine.state, service.machine.consecutive_failures) == (
        ServiceState.WAITING,
        0,
    ), "a manual start must reset the failure count"


def test_first_crash_after_stable_uptime_restarts_immediately() -> None:
    """A delay would only prolong the outage. A second consecutive crash backs off."""
    service = ServiceDriver(PROBED_PLAN).make_ready()
    service.wait(STABLE_UPTIME_S)
    assert Prepare() in service.handle(Event.EXITED, reason="exited with code 1")
    assert (service.machine.state, service.machine.consecutive_failures) == (
        ServiceState.WAITING,
        1,
    )
    for event in (Event.PREPARED, Event.STARTED, Event.READY_OK):
        service.handle(event)
    service.wait(STABLE_UPTIME_S)
    service.handle(Event.EXITED)
    assert (service.machine.state, service.machine.consecutive_failures) == (
        ServiceState.BACKOFF,
        2,
    )


def test_requested_restart_has_no_backoff_and_is_not_a_failure() -> None:
    service = ServiceDriver(PROBED_PLAN).make_ready()
    assert service.handle(Event.RESTART) == [StopWatching(), SignalProcess()]
    assert Prepare() in service.handle(Event.EXITED)
    assert (service.machine.state, service.machine.consecutive_failures) == (
        ServiceState.WAITING,
        0,
    )
    assert (service.machine.restarts, service.machine.restarts_after_failures) == (1, 0)


def test_a_restart_during_a_failing_stop_needs_no_backoff() -> None:
    """A failed update must roll back immediately."""
    service = ServiceDriver(PROBED_PLAN)
    for event in (Event.WANTED_UP, Event.PREPARED, Event.STARTED):
        service.handle(event)
    service.wait(60)  # The service misses its ready deadline and is being stopped.
    service.handle(Event.RESTART, reason="back to the release before")
    service.handle(Event.EXITED)
    assert service.machine.state is ServiceState.WAITING
