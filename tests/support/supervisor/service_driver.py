"""Drive the service lifecycle state machine with a manual clock.

Each sample `ServicePlan` describes the hooks, probes and timeouts of a service.
"""

from __future__ import annotations

from random import Random

from supervisor.model.lifecycle.events import (
    Check,
    Effect,
    Event,
    ServiceEvent,
    ServicePlan,
    ServiceReport,
    ServiceState,
)
from supervisor.model.lifecycle.restart_backoff import RestartBackoff
from supervisor.model.lifecycle.state import StateMachine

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
