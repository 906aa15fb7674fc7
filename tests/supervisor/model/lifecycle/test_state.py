"""Tests that the service lifecycle handles every event in every state and in any order.

The lifecycle state machine does no I/O: it receives events and returns effects, such as starting a
process or running a hook (a script of the package). A `ServicePlan` describes the service's hooks,
probes and timeouts.
"""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from supervisor.model.lifecycle.events import (
    Check,
    Event,
    KillProcess,
    ServiceEvent,
    ServicePlan,
    ServiceState,
    SignalProcess,
    StartProcess,
)
from supervisor.model.lifecycle.state import TRANSITIONS
from tests.support.supervisor.service_driver import (
    DRAIN_PLAN,
    FULL_PLAN,
    PROBED_PLAN,
    ServiceDriver,
    make_machine,
)


def test_transition_table_covers_every_state_and_event() -> None:
    assert set(TRANSITIONS) == set(ServiceState)
    for state in ServiceState:
        assert set(TRANSITIONS[state]) == set(Event), state


def test_missing_transition_raises(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("supervisor.model.lifecycle.state.TRANSITIONS", {ServiceState.DOWN: {}})
    with pytest.raises(LookupError, match="no transition for wanted up in state down"):
        make_machine().handle(ServiceEvent(event=Event.WANTED_UP), 0.0)


# --- Property test against a minimal model: the desired state and whether a process exists

STATES_WITH_PROCESS = {
    ServiceState.SPAWNING,
    ServiceState.STARTING,
    ServiceState.READY,
    ServiceState.DRAINING,
    ServiceState.STOPPING,
}  # States in which a process exists or has been requested.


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
        assert (is_alive or is_spawning) == (service.machine.state in STATES_WITH_PROCESS)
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
