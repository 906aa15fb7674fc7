"""Tests for registering and deregistering a service with a slow or failing load balancer."""

import asyncio

import pytest

from steadlib.errors import DeniedError, NotFoundError, UnavailableError
from supervisor.model.lifecycle.registration import TargetReading, TargetState
from supervisor.service.balancers import registrar
from supervisor.service.balancers.registrar import Registrar


class FakeClock:
    def __init__(self, monkeypatch):
        self.now = 0.0
        monkeypatch.setattr(registrar.clock, "now", lambda: self.now)
        monkeypatch.setattr(registrar.asyncio, "sleep", self.sleep)

    async def sleep(self, seconds):
        self.now += seconds


class FakeTarget:
    """A load balancer target that returns scripted states and errors, and records its calls."""

    def __init__(self, *states, errors=()):
        self.states, self.errors, self.calls = list(states), list(errors), []

    def __str__(self):
        return "web"

    async def read_target(self, *, age_s=0.0):
        self.calls.append("read")
        return TargetReading(self.states.pop(0) if len(self.states) > 1 else self.states[0])

    async def add(self):
        self.calls.append("add")

    async def remove(self):
        self.calls.append("remove")
        if self.errors:
            raise self.errors.pop(0)


@pytest.fixture
def clock(monkeypatch):
    return FakeClock(monkeypatch)


THROTTLED = UnavailableError("AWS", "too many calls")


def test_throttled_deregistration_is_retried(clock):
    target = FakeTarget(TargetState.ABSENT, errors=[THROTTLED, THROTTLED])
    assert asyncio.run(Registrar(target, drain_s=60.0).deregister()).ok
    assert target.calls == ["remove", "remove", "remove", "read"]


def test_deregistration_gives_up_early_if_load_balancer_is_unavailable(clock):
    with pytest.raises(UnavailableError):
        asyncio.run(
            Registrar(
                FakeTarget(TargetState.HEALTHY, errors=[THROTTLED] * 99), drain_s=600.0
            ).deregister()
        )
    assert clock.now <= 30.0, "the retries must end long before the drain timeout"


def test_deregistration_fails_immediately_without_permission(clock):
    with pytest.raises(DeniedError):
        asyncio.run(
            Registrar(
                FakeTarget(TargetState.HEALTHY, errors=[DeniedError("AWS", "no")]), drain_s=60.0
            ).deregister()
        )
    assert clock.now == 0.0


def test_deregistration_succeeds_if_load_balancer_was_deleted(clock):
    assert asyncio.run(
        Registrar(
            FakeTarget(TargetState.HEALTHY, errors=[NotFoundError("web", "is gone")]), drain_s=60.0
        ).deregister()
    ).ok


def test_drain_times_out(clock):
    result = asyncio.run(Registrar(FakeTarget(TargetState.DRAINING), drain_s=60.0).deregister())
    assert (result.ok, result.reason, clock.now) == (
        False,
        "web is not drained after 60 s: draining",
        60.0,
    )


def test_healthy_target_is_polled_less_often(clock):
    """Each call performs one step, and `recheck_s` is the delay until the next call."""
    target = FakeTarget(TargetState.ABSENT, TargetState.INITIAL, TargetState.HEALTHY)
    target_registrar = Registrar(target, drain_s=60.0)
    results = [asyncio.run(target_registrar.register()) for _ in range(3)]
    assert [(result.ok, result.recheck_s) for result in results] == [
        (False, 1.0),
        (False, 1.0),
        (True, 300.0),
    ]
    assert target.calls == ["read", "add", "read", "read"]
