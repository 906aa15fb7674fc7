"""Tests for how a service drains its traffic and stops.

The lifecycle state machine does no I/O: it receives events and returns effects, such as starting a
process or running a hook (a script of the package). A `ServicePlan` describes the service's hooks,
probes and timeouts. The events WANTED_UP and WANTED_DOWN are requests to start and to stop.
"""

from __future__ import annotations

from supervisor.model.lifecycle.events import (
    Cancel,
    Deregister,
    Event,
    KillProcess,
    Prepare,
    RunHook,
    ServicePlan,
    ServiceState,
    SignalProcess,
    StartProcess,
    StopInit,
    StopWatching,
)
from tests.support.supervisor.service_driver import (
    DRAIN_PLAN,
    FULL_PLAN,
    PROBED_PLAN,
    ServiceDriver,
)

# --- Stopping a running service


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


def test_start_during_a_stop_runs_after_the_exit() -> None:
    service = ServiceDriver(PROBED_PLAN).make_ready()
    service.handle(Event.WANTED_DOWN)
    service.handle(Event.WANTED_UP)
    assert Prepare() in service.handle(Event.EXITED)
    assert service.machine.state is ServiceState.WAITING


def test_exit_during_pre_stop_cancels_the_hook() -> None:
    service = ServiceDriver(FULL_PLAN).make_ready()
    service.handle(Event.WANTED_DOWN)
    assert service.handle(Event.EXITED) == [Cancel(), RunHook("post-stop")]


def test_reason_includes_the_stop_cause_and_exit_status() -> None:
    service = ServiceDriver(PROBED_PLAN).make_ready()
    service.handle(Event.WANTED_DOWN, reason="its spec says down")
    service.handle(Event.EXITED, reason="exited with code 0")
    assert service.machine.reason == "its spec says down; exited with code 0"


# --- Draining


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


# --- Stopping before the process has started


def test_stop_while_waiting_or_backing_off_is_immediate() -> None:
    waiting = ServiceDriver(FULL_PLAN)
    waiting.handle(Event.WANTED_UP)
    assert waiting.handle(Event.WANTED_DOWN) == [Cancel()]
    assert waiting.machine.state is ServiceState.DOWN
    backing_off = ServiceDriver(PROBED_PLAN).make_ready()
    backing_off.handle(Event.EXITED)
    backing_off.handle(Event.WANTED_DOWN)
    assert backing_off.machine.state is ServiceState.DOWN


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
