"""Tests for the service lifecycle state machine.

The machine does no I/O: it receives events and returns effects, such as starting a process or
running a hook. A ServicePlan describes the service's hooks, probes and timeouts. The event
ATTACHED means that a restarted supervisor has adopted a running process. The second argument of
`StateMachine.handle()` is the current time.
"""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from supervisor.model.lifecycle.events import (
    BecameReady,
    Cancel,
    Check,
    Deregister,
    Effect,
    Event,
    Failed,
    KillProcess,
    Prepare,
    Register,
    RequestRestart,
    RunHook,
    ServiceEvent,
    ServiceHealth,
    ServicePlan,
    ServiceReport,
    ServiceState,
    SignalProcess,
    StartProcess,
    StopInit,
    StopWatching,
    TrialPassed,
    WatchHealth,
    WatchReady,
)
from supervisor.model.lifecycle.state import STABLE_UPTIME_S, TRANSITIONS, StateMachine
from supervisor.model.spec.restart_backoff import RestartBackoff

FULL_PLAN = ServicePlan(
    init=True,
    post_run=True,
    pre_stop=True,
    post_stop=True,
    ready_probe=True,
    health_check=True,
    stop_timeout_s=8,
)
PROBED_PLAN = ServicePlan(ready_probe=True)
DRAIN_PLAN = ServicePlan(
    ready_probe=True, balancer=True, pre_stop=True, drained=True, drain_s=3, drain_timeout_s=30
)  # Enables every drain step.
HAS_PROCESS = {
    ServiceState.SPAWNING,
    ServiceState.STARTING,
    ServiceState.READY,
    ServiceState.DRAINING,
    ServiceState.STOPPING,
}  # States in which a process exists or has been requested.


def make_machine() -> StateMachine:
    return StateMachine(backoff=RestartBackoff(), random_source=Random(1), now=0.0)


class ServiceDriver:
    """A state machine with a manual clock. Its methods return all effects except status reports."""

    def __init__(self, plan: ServicePlan) -> None:
        self.machine, self.plan, self.now = make_machine(), plan, 0.0

    def handle(
        self,
        event: Event,
        check: Check | None = None,
        reason: str = "requested",
        propagation_s: float = 0.0,
    ) -> list[Effect]:
        effects = self.machine.handle(
            ServiceEvent(
                event=event, reason=reason, plan=self.plan, check=check, propagation_s=propagation_s
            ),
            self.now,
        )
        return [effect for effect in effects if not isinstance(effect, ServiceReport)]

    def wait(self, seconds: float) -> list[Effect]:
        self.now += seconds
        return [
            effect
            for effect in self.machine.tick(self.now)
            if not isinstance(effect, ServiceReport)
        ]

    def make_ready(self) -> ServiceDriver:
        """Drive the service to the ready state."""
        self.handle(Event.WANTED_UP)
        self.handle(Event.PREPARED)
        if self.plan.init:
            self.handle(Event.INIT_OK)
        self.handle(Event.STARTED)
        if self.plan.ready_probe:
            self.handle(Event.READY_OK)
        elif self.plan.health_check:
            self.wait(self.plan.settle_s)
            self.handle(Event.HEALTH, Check.OK)
        else:
            self.wait(self.plan.settle_s)
        assert self.machine.state is ServiceState.READY
        return self


def test_transition_table_covers_every_state_and_event() -> None:
    assert set(TRANSITIONS) == set(ServiceState)
    for state in ServiceState:
        assert set(TRANSITIONS[state]) == set(Event), state


def test_missing_transition_raises(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("supervisor.model.lifecycle.state.TRANSITIONS", {ServiceState.DOWN: {}})
    with pytest.raises(LookupError, match="no transition for wanted up in state down"):
        make_machine().handle(ServiceEvent(event=Event.WANTED_UP), 0.0)


def test_start_runs_init_then_process_then_ready_probe() -> None:
    """A service is ready when its probe passes, not when its process starts."""
    service = ServiceDriver(FULL_PLAN)
    assert service.handle(Event.WANTED_UP) == [Prepare()]
    assert service.handle(Event.PREPARED) == [RunHook("init")]
    assert service.handle(Event.INIT_OK) == [StartProcess()]
    assert service.machine.state is ServiceState.SPAWNING
    assert service.handle(Event.STARTED) == [WatchReady(), RunHook("post-run")]
    assert service.machine.state is ServiceState.STARTING
    assert not service.machine.serving
    assert service.handle(Event.READY_OK) == [BecameReady(), WatchHealth()]
    assert service.machine.state is ServiceState.READY
    assert not service.machine.serving, "unknown health never counts as good"
    assert service.handle(Event.HEALTH, Check.OK) == []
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


def test_notifying_service_is_ready_only_after_its_notification() -> None:
    """Neither uptime nor a passing health check makes it ready, and the deadline still applies."""
    plan = ServicePlan(notifies_ready=True, health_check=True, ready_deadline_s=20)
    service = ServiceDriver(plan)
    for event in (Event.WANTED_UP, Event.PREPARED):
        service.handle(event)
    assert service.handle(Event.STARTED) == []
    assert service.wait(19) == []
    assert service.machine.state is ServiceState.STARTING
    assert service.handle(Event.READY_OK) == [BecameReady(), WatchHealth()]
    assert service.handle(Event.READY_OK) == []
    # A service that never notifies misses its deadline.
    silent = ServiceDriver(plan)
    for event in (Event.WANTED_UP, Event.PREPARED, Event.STARTED):
        silent.handle(event)
    silent.handle(Event.HEALTH, Check.OK)
    assert silent.machine.state is ServiceState.STARTING
    effects = silent.machine.tick(silent.now + 20.1, "HTTP 500")
    assert Failed("not ready within 20 s: HTTP 500", during_startup=True) in effects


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


def test_a_stop_drains_signals_waits_and_finishes() -> None:
    """post-stop runs only when the process is really gone."""
    service = ServiceDriver(FULL_PLAN).make_ready()
    assert service.handle(Event.WANTED_DOWN) == [StopWatching(), RunHook("pre-stop")]
    assert service.handle(Event.PRE_STOP_ENDED) == [SignalProcess()]
    assert service.wait(7.9) == []  # The stop timeout is 8 s.
    assert service.wait(0.2) == [KillProcess()]
    assert service.machine.state is ServiceState.STOPPING
    assert service.wait(5.0) == [KillProcess()], "the kill must be repeated until the process exits"
    assert RunHook("post-stop") in service.handle(Event.EXITED)
    assert service.machine.state is ServiceState.FINISHING
    assert service.handle(Event.POST_STOP_ENDED) == []
    assert service.machine.state is ServiceState.DOWN


def test_drain_steps_run_in_order() -> None:
    """The drained hook runs last, because having no connections means nothing until traffic has
    stopped.
    """
    service = ServiceDriver(DRAIN_PLAN).make_ready()
    assert service.handle(Event.WANTED_DOWN, reason="its spec says down") == [
        StopWatching(),
        Deregister(),
    ]
    assert not service.machine.serving
    assert service.machine.reason == (
        "its spec says down; waiting before the stop signal: load balancer, pre-stop hook, 3 s for "
        "other hosts to be notified, drained hook"
    )
    service.wait(1)
    assert service.handle(Event.DEREGISTERED, reason="the lb-out hook exited with code 0") == [
        RunHook("pre-stop")
    ]
    assert service.handle(Event.PRE_STOP_ENDED) == []
    # The 3 s delay counts from the start of the drain, 1 s ago.
    assert service.wait(1.9) == []
    assert service.machine.state is ServiceState.DRAINING
    assert service.wait(0.2) == [RunHook("drained")]
    assert (
        service.handle(Event.NOT_DRAINED, reason="the drained hook exited with code 1: 2 left")
        == []
    )
    assert service.machine.reason.endswith(
        "waiting before the stop signal: drained hook (the drained hook exited with code 1: 2 left)"
    )
    assert service.wait(0.9) == []
    assert service.wait(0.1) == [RunHook("drained")]
    assert service.handle(Event.DRAINED, reason="the drained hook exited with code 0") == [
        SignalProcess()
    ]
    assert (service.machine.state, service.machine.drain) == (ServiceState.STOPPING, None)


def test_drain_timeout_cancels_and_reports_unfinished_steps() -> None:
    """One timeout covers all steps."""
    polling = ServiceDriver(DRAIN_PLAN).make_ready()
    for event in (Event.WANTED_DOWN, Event.DEREGISTERED, Event.PRE_STOP_ENDED):
        polling.handle(event)
    polling.wait(3)
    polling.handle(Event.NOT_DRAINED, reason="2 left")
    while polling.machine.state is ServiceState.DRAINING:
        effects = polling.wait(1)
        if effects == [RunHook("drained")]:
            polling.handle(Event.NOT_DRAINED, reason="1 left")
    assert effects == [Cancel(), SignalProcess()]
    assert polling.now - polling.machine.state_since == 0
    assert polling.machine.reason == (
        "drain timed out after 30 s, sending the stop signal; unfinished steps: "
        "drained hook (1 left)"
    )
    # The hook was polled once per second, more than 25 times.
    assert len(polling.machine.decisions) < 12, "polls must not be logged as decisions"
    # The same timeout applies if the first step never finishes.
    stuck = ServiceDriver(DRAIN_PLAN).make_ready()
    stuck.handle(Event.WANTED_DOWN)
    assert stuck.wait(30) == [Cancel(), SignalProcess()]


def test_drain_waits_for_gossip_propagation_unless_overridden() -> None:
    """A service without peers stops immediately."""
    alone = ServiceDriver(PROBED_PLAN).make_ready()
    assert alone.handle(Event.WANTED_DOWN) == [StopWatching(), SignalProcess()]
    member = ServiceDriver(PROBED_PLAN).make_ready()
    assert member.handle(Event.RESTART, propagation_s=1.0) == [StopWatching()]
    assert member.machine.state is ServiceState.DRAINING
    assert member.wait(0.9) == []
    assert member.wait(0.1) == [SignalProcess()]
    assert member.machine.reason == "waited 1 s for other hosts to be notified"
    overridden = ServiceDriver(ServicePlan(ready_probe=True, drain_s=0)).make_ready()
    assert overridden.handle(Event.WANTED_DOWN, propagation_s=1.0) == [
        StopWatching(),
        SignalProcess(),
    ]


def test_unready_service_and_job_skip_draining() -> None:
    """Only the pre-stop hook runs."""
    for plan in (
        DRAIN_PLAN,
        ServicePlan(job=True, balancer=True, pre_stop=True, drained=True, drain_s=3),
    ):
        service = ServiceDriver(plan)
        for event in (Event.WANTED_UP, Event.PREPARED, Event.STARTED):
            service.handle(event)
        assert service.handle(Event.WANTED_DOWN, propagation_s=1.0) == [
            StopWatching(),
            RunHook("pre-stop"),
        ]
        assert service.handle(Event.PRE_STOP_ENDED) == [SignalProcess()]


def test_exit_during_drain_cancels_the_remaining_steps() -> None:
    """Results that arrive after the exit are ignored."""
    for events in ((), (Event.DEREGISTERED,), (Event.DEREGISTERED, Event.PRE_STOP_ENDED)):
        service = ServiceDriver(DRAIN_PLAN).make_ready()
        for event in (Event.WANTED_DOWN, *events):
            service.handle(event)
        assert service.handle(Event.EXITED, reason="ended by SIGKILL") == [Cancel()]
        assert (
            service.machine.state,
            service.machine.consecutive_failures,
            service.machine.drain,
        ) == (
            ServiceState.DOWN,
            0,
            None,
        )
        for late in (Event.DEREGISTERED, Event.PRE_STOP_ENDED, Event.DRAINED, Event.NOT_DRAINED):
            assert service.handle(late) == []


def test_stop_during_drain_is_ignored_and_start_is_deferred() -> None:
    service = ServiceDriver(DRAIN_PLAN).make_ready()
    service.handle(Event.RESTART, reason="its spec has another group")
    assert service.handle(Event.WANTED_DOWN) == []
    assert service.handle(Event.WANTED_DOWN) == []
    assert (service.machine.state, service.machine.should_run) == (ServiceState.DRAINING, False)
    assert service.handle(Event.WANTED_UP) == []
    service.wait(30)
    assert Prepare() in service.handle(Event.EXITED)


def test_result_of_a_different_drain_step_is_ignored() -> None:
    service = ServiceDriver(DRAIN_PLAN).make_ready()
    service.handle(Event.WANTED_DOWN)
    for event in (Event.PRE_STOP_ENDED, Event.DRAINED, Event.NOT_DRAINED):
        assert service.handle(event) == []
    assert service.handle(Event.DEREGISTERED) == [RunHook("pre-stop")]
    assert service.handle(Event.DRAINED) == []


def test_ready_service_registers_with_balancer_also_after_adoption() -> None:
    service = ServiceDriver(ServicePlan(ready_probe=True, balancer=True))
    for event in (Event.WANTED_UP, Event.PREPARED, Event.STARTED):
        service.handle(event)
    assert service.handle(Event.READY_OK) == [BecameReady(), Register()]
    effects = make_machine().handle(
        ServiceEvent(event=Event.ATTACHED, plan=service.plan, was_ready=True), 5.0
    )
    assert Register() in effects


def test_service_without_probes_is_ready_after_the_settle_time() -> None:
    service = ServiceDriver(ServicePlan(settle_s=1.0))
    for event in (Event.WANTED_UP, Event.PREPARED, Event.STARTED):
        service.handle(event)
    service.wait(0.9)
    assert service.machine.state is ServiceState.STARTING
    assert service.wait(0.2) == [BecameReady()]
    assert service.machine.state is ServiceState.READY


def test_first_passing_health_check_substitutes_for_a_ready_probe() -> None:
    """An unknown or critical result does not make the service ready."""
    service = ServiceDriver(ServicePlan(health_check=True, settle_s=1.0, ready_deadline_s=60))
    for event in (Event.WANTED_UP, Event.PREPARED, Event.STARTED):
        service.handle(event)
    service.handle(Event.HEALTH, Check.OK)
    assert service.machine.state is ServiceState.STARTING, "it has not been up for the minimum yet"
    service.wait(2.0)
    service.handle(Event.HEALTH, Check.UNKNOWN)
    assert service.machine.state is ServiceState.STARTING
    service.handle(Event.HEALTH, Check.WARNING)
    assert service.machine.state is ServiceState.READY
    assert service.machine.serving


def test_missed_ready_deadline_is_a_failure() -> None:
    service = ServiceDriver(ServicePlan(ready_probe=True, ready_deadline_s=60))
    for event in (Event.WANTED_UP, Event.PREPARED, Event.STARTED):
        service.handle(event)
    assert service.wait(60) == [
        Failed("not ready within 60 s", during_startup=True),
        StopWatching(),
        SignalProcess(),
    ]
    service.handle(Event.EXITED)
    assert service.machine.state is ServiceState.BACKOFF
    assert service.machine.consecutive_failures == 1


def test_ready_deadline_doubles_after_each_timeout() -> None:
    """Otherwise, a slow host would abort the startup at the same point every time."""
    service = ServiceDriver(ServicePlan(ready_probe=True, ready_deadline_s=60))
    service.handle(Event.WANTED_UP)
    for deadline_s in (60, 120, 240, 480, 480):  # The cap is eight times the first deadline.
        for event in (Event.PREPARED, Event.STARTED):
            service.handle(event)
        assert service.wait(deadline_s - 1) == []
        assert Failed(f"not ready within {deadline_s} s", during_startup=True) in service.wait(1)
        service.handle(Event.EXITED)
        assert service.machine.deadline is not None
        service.wait(service.machine.deadline - service.now)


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


def test_stop_while_waiting_or_backing_off_is_immediate() -> None:
    waiting = ServiceDriver(FULL_PLAN)
    waiting.handle(Event.WANTED_UP)
    assert waiting.handle(Event.WANTED_DOWN) == [Cancel()]
    assert waiting.machine.state is ServiceState.DOWN
    backing = ServiceDriver(PROBED_PLAN).make_ready()
    backing.handle(Event.EXITED)
    backing.handle(Event.WANTED_DOWN)
    assert backing.machine.state is ServiceState.DOWN


def start_init_hook() -> ServiceDriver:
    service = ServiceDriver(FULL_PLAN)
    service.handle(Event.WANTED_UP)
    service.handle(Event.PREPARED)
    return service


def test_stop_gives_the_init_hook_time_to_exit() -> None:
    """The hook may be running a migration.

    The service is down once the hook exits with any status.
    """
    for end in (Event.INIT_OK, Event.INIT_FAILED):
        service = start_init_hook()
        assert service.handle(Event.WANTED_DOWN, reason="stopped") == [StopInit()]
        assert service.handle(Event.WANTED_DOWN, reason="stopped again") == [], "no second signal"
        assert service.machine.reason == "stopped again; waiting for the hook to exit"
        assert service.wait(7.9) == []  # The stop timeout is 8 s.
        assert service.handle(end, reason="the init hook ended by SIGTERM") == [
            RunHook("post-stop")
        ]
        assert service.handle(Event.POST_STOP_ENDED) == []
        assert (service.machine.state, service.machine.consecutive_failures) == (
            ServiceState.DOWN,
            0,
        )


def test_init_hook_is_killed_after_the_stop_timeout() -> None:
    service = start_init_hook()
    service.wait(3600)
    assert service.machine.state is ServiceState.INITIALIZING, "init itself has no timeout"
    service.handle(Event.WANTED_DOWN)
    assert service.wait(8) == [StopInit(kill=True)]
    assert service.wait(5) == [StopInit(kill=True)]


def test_restart_during_init_waits_for_the_hook_to_exit() -> None:
    """The same applies to a stop followed by a start."""
    for events in ([Event.RESTART], [Event.WANTED_DOWN, Event.WANTED_UP]):
        service = start_init_hook()
        for event in events:
            service.handle(event)
        service.handle(Event.INIT_FAILED)
        assert service.handle(Event.POST_STOP_ENDED) == [Prepare()]
        service.handle(Event.PREPARED)
        assert service.handle(Event.INIT_OK) == [StartProcess()]


def test_stop_while_spawning_takes_effect_once_the_process_starts() -> None:
    service = ServiceDriver(PROBED_PLAN)
    for event in (Event.WANTED_UP, Event.PREPARED):
        service.handle(event)
    assert service.handle(Event.WANTED_DOWN) == []
    assert service.handle(Event.STARTED) == [StopWatching(), SignalProcess()]
    service.handle(Event.EXITED)
    assert service.machine.state is ServiceState.DOWN


def test_start_during_a_stop_runs_after_the_exit() -> None:
    service = ServiceDriver(PROBED_PLAN).make_ready()
    service.handle(Event.WANTED_DOWN)
    service.handle(Event.WANTED_UP)
    assert Prepare() in service.handle(Event.EXITED)
    assert service.machine.state is ServiceState.WAITING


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


def test_adopted_job_keeps_its_remaining_timeout() -> None:
    adopted = make_machine()
    adopted.handle(
        ServiceEvent(
            event=Event.ATTACHED, plan=ServicePlan(job=True, run_timeout_s=60), uptime_s=50
        ),
        1000,
    )
    # At time 1000, the job has used 50 of its 60 seconds.
    assert (adopted.state, adopted.deadline) == (ServiceState.RUNNING, 1010)


def test_adopted_process_is_not_disturbed() -> None:
    """A process that was ready stays ready. Any other process is probed again."""
    for was_ready, state in ((True, ServiceState.READY), (False, ServiceState.STARTING)):
        adopted = make_machine()
        event = ServiceEvent(event=Event.ATTACHED, plan=PROBED_PLAN, was_ready=was_ready)
        effects = adopted.handle(event, 5.0)
        assert adopted.state is state
        assert not {type(effect) for effect in effects} & {
            StartProcess,
            SignalProcess,
            KillProcess,
            RunHook,
        }


def test_adopted_process_keeps_its_uptime() -> None:
    adopted = make_machine()
    adopted.handle(
        ServiceEvent(
            event=Event.ATTACHED,
            plan=PROBED_PLAN,
            was_ready=True,
            uptime_s=5000,
            time_in_state_s=4000,
        ),
        10_000,
    )
    assert (adopted.state_since, adopted.get_uptime_s(10_000)) == (6000, 5000)
    adopted.handle(ServiceEvent(event=Event.EXITED), 10_001)
    assert (adopted.state, adopted.restarts) == (ServiceState.WAITING, 1), (
        "it had been up for a while, so it is started again at once"
    )


def test_exit_during_pre_stop_cancels_the_hook() -> None:
    service = ServiceDriver(FULL_PLAN).make_ready()
    service.handle(Event.WANTED_DOWN)
    assert service.handle(Event.EXITED) == [Cancel(), RunHook("post-stop")]


def test_reason_includes_the_stop_cause_and_exit_status() -> None:
    service = ServiceDriver(PROBED_PLAN).make_ready()
    service.handle(Event.WANTED_DOWN, reason="its spec says down")
    service.handle(Event.EXITED, reason="exited with code 0")
    assert service.machine.reason == "its spec says down; exited with code 0"


# --- Property test against a minimal model: the desired state and whether a process exists

DRAIN_EVENTS = [Event.DEREGISTERED, Event.PRE_STOP_ENDED, Event.DRAINED, Event.NOT_DRAINED]
RESULT_EVENTS = [
    Event.PREPARED,
    Event.INIT_OK,
    Event.INIT_FAILED,
    *DRAIN_EVENTS,
    Event.POST_STOP_ENDED,
    Event.READY_OK,
]
EVENTS = st.sampled_from(
    [
        Event.WANTED_UP,
        Event.WANTED_DOWN,
        Event.RESTART,
        Event.RECONFIGURE,
        Event.BLOCKED,
        *RESULT_EVENTS,
        Event.DEADLINE,
    ]
)
INPUTS = st.one_of(EVENTS, st.sampled_from(["started", "refused", "exited", "healthy", "sick"]))


@given(
    st.lists(INPUTS, max_size=60),
    st.sampled_from(
        [FULL_PLAN, PROBED_PLAN, DRAIN_PLAN, ServicePlan(), ServicePlan(health_check=True)]
    ),
)
def test_any_event_order_runs_one_process_at_most_and_converges(  # noqa: C901
    inputs: list[str], plan: ServicePlan
) -> None:
    """Signals go only to a live process, and the service finally reaches its last requested
    state.
    """
    service, should_run, is_alive, is_spawning = (
        ServiceDriver(plan),
        False,
        False,
        False,
    )  # the model
    for stimulus in inputs:
        match stimulus:
            case "started" if is_spawning:
                is_spawning, is_alive, effects = False, True, service.handle(Event.STARTED)
            case "refused" if is_spawning:
                is_spawning, effects = False, service.handle(Event.START_REFUSED)
            case "exited" if is_alive:
                is_alive, effects = False, service.handle(Event.EXITED)
            case "healthy" | "sick":
                effects = service.handle(
                    Event.HEALTH, Check.OK if stimulus == "healthy" else Check.CRITICAL
                )
            case Event.DEADLINE:
                effects = service.wait(1000.0)
            case Event():
                should_run = {Event.WANTED_UP: True, Event.WANTED_DOWN: False}.get(
                    stimulus, should_run
                )
                effects = service.handle(stimulus)
            case _:
                continue
        for effect in effects:
            if isinstance(effect, StartProcess):
                assert not is_spawning, "started twice"
                assert not is_alive, "started twice"
                is_spawning = True
            if isinstance(effect, (SignalProcess, KillProcess)):
                assert is_alive, "signalled a nonexistent process"
        assert (is_alive or is_spawning) == (service.machine.state in HAS_PROCESS)
        if should_run:
            assert service.machine.should_run
        if service.machine.serving:
            assert is_alive
    # From here on, every step succeeds, so the service must reach the desired state.
    for _ in range(40):
        for event in (Event.PREPARED, Event.INIT_OK, *DRAIN_EVENTS, Event.POST_STOP_ENDED):
            for effect in service.handle(event):
                is_spawning = is_spawning or isinstance(effect, StartProcess)
        if is_spawning:
            is_spawning, is_alive = False, True
            service.handle(Event.STARTED)
        service.handle(Event.READY_OK)
        service.wait(30)
        service.handle(Event.HEALTH, Check.OK)
        if is_alive and service.machine.state is ServiceState.STOPPING:
            is_alive = False
            service.handle(Event.EXITED)
    assert service.machine.state is (ServiceState.READY if should_run else ServiceState.DOWN)
