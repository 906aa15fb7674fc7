"""Tests for how a service starts, or is adopted, and becomes ready.

The lifecycle state machine does no I/O: it receives events and returns effects, such as starting a
process or running a hook (a script of the package). A `ServicePlan` describes the service's hooks,
probes and timeouts.

The event ATTACHED means that a restarted supervisor has adopted a running process. The second
argument of `StateMachine.handle()` is the current time.
"""

from __future__ import annotations

from supervisor.model.lifecycle.events import (
    BecameReady,
    Check,
    Event,
    Failed,
    KillProcess,
    Prepare,
    Register,
    RunHook,
    ServiceEvent,
    ServicePlan,
    ServiceState,
    SignalProcess,
    StartProcess,
    StopWatching,
    WatchHealth,
    WatchReady,
)
from tests.support.supervisor.service_driver import (
    FULL_PLAN,
    PROBED_PLAN,
    ServiceDriver,
    make_machine,
)

# --- Becoming ready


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


# --- Adopting a running process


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


def test_a_run_timeout_of_zero_means_no_limit() -> None:
    job = make_machine()
    plan = ServicePlan(job=True, run_timeout_s=0)
    job.handle(ServiceEvent(event=Event.ATTACHED, plan=plan, uptime_s=0), 1000)
    assert (job.state, job.deadline) == (ServiceState.RUNNING, None)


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
