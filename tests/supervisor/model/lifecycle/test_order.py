"""Tests for the order in which services start and stop, based on their dependencies.

`make_spec("lb", "web")` describes a service lb that binds to (depends on) web. `stop_order()`
returns batches of services that stop together.
"""

from __future__ import annotations

import json

import pytest

from steadlib.errors import ConflictError
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.lifecycle.order import (
    NOT_STARTED,
    DependencyState,
    check_no_cycle,
    describe_unmet_dependency,
    find_dependency_cycle,
    start_order,
    stop_order,
)
from supervisor.model.spec.spec import ServiceSpec
from tests.support.errors import raises_error
from tests.support.supervisor.start_order import make_dependency_state, make_spec


def test_consumers_stop_before_the_services_they_bind_to() -> None:
    def make_spec(name: str, *binds: str) -> ServiceSpec:
        text = (
            f'ident = "t/{name}"\n'
            f"binds = {json.dumps([f'{bind}:{bind}.default' for bind in binds])}\n"
        )
        return ServiceSpec.parse(text, thing=name)

    specs = {
        name: make_spec(name, *binds)
        for name, binds in {
            "lb": ["web"],
            "web": ["db", "redis"],
            "db": [],
            "redis": ["db"],
        }.items()
    }
    assert stop_order(specs) == [["lb"], ["web"], ["redis"], ["db"]]
    cycle = {"a": make_spec("a", "b"), "b": make_spec("b", "a"), "c": make_spec("c", "a")}
    assert stop_order(cycle) == [["c"], ["a", "b"]]


def test_dependents_stop_first_and_start_last() -> None:
    specs = {
        "web": make_spec("web", after=("db",)),
        "db": make_spec("db", requires_ready=("disk",)),
        "disk": make_spec("disk"),
        "lb": make_spec("lb", "web"),
    }
    assert stop_order(specs) == [["lb"], ["web"], ["db"], ["disk"]]
    assert start_order(specs) == ["disk", "db", "web", "lb"]


@pytest.mark.parametrize("state", ServiceState)
def test_after_waits_only_for_a_dependency_that_is_starting(state: ServiceState) -> None:
    """Unlike `requires_ready`, `after` does not wait for a dependency that has failed."""
    web = make_spec("web", after=("db",))
    must_wait = describe_unmet_dependency(web, {"db": make_dependency_state(state)}) is not None
    assert must_wait == (state in NOT_STARTED)
    assert (
        describe_unmet_dependency(web, {"db": make_dependency_state(state, should_run=False)})
        is None
    )
    assert describe_unmet_dependency(web, {"db": make_dependency_state(state, job=True)}) is None
    assert describe_unmet_dependency(web, {}) is None


@pytest.mark.parametrize(
    ("db", "reason"),
    [
        (None, "db, which is not loaded"),
        (make_dependency_state(ServiceState.STARTING), "db to be ready: it is starting"),
        (make_dependency_state(ServiceState.READY), "db to be ready: it is ready, but not healthy"),
        (make_dependency_state(ServiceState.READY, serving=True), None),
        (make_dependency_state(ServiceState.DOWN, should_run=False), "db to be ready: it is down"),
        (make_dependency_state(ServiceState.DOWN, job=True), "a successful run of db"),
        (make_dependency_state(ServiceState.DOWN, job=True, last_run_succeeded=True), None),
    ],
)
def test_requires_ready_waits_for_a_healthy_service_or_successful_job(
    db: DependencyState | None, reason: str | None
) -> None:
    assert (
        describe_unmet_dependency(
            make_spec("web", requires_ready=("db",)), {"db": db} if db is not None else {}
        )
        == reason
    )


def test_dependency_cycle_is_rejected_with_its_path() -> None:
    specs = {
        "a": make_spec("a", after=("b", "x")),
        "b": make_spec("b", requires_ready=("c",)),
        "c": make_spec("c", after=("a",)),
        "x": make_spec("x", after=("c",)),
    }
    assert find_dependency_cycle({**specs, "c": make_spec("c")}, "a") == []
    with pytest.raises(
        ConflictError, match=r"service a would wait for itself: a after (b after|x after) "
    ):
        check_no_cycle(specs, "a")
    with raises_error("conflict", thing="service own"):
        check_no_cycle({"own": make_spec("own", after=("own",))}, "own")
    assert find_dependency_cycle({"d": make_spec("d", after=("a",)), **specs}, "d") == [], (
        "d depends on a cycle but is not part of it"
    )


def test_a_reverse_proxy_stops_before_the_services_behind_it() -> None:
    specs = {
        "proxy": make_spec("proxy"),
        "web": make_spec("web", after=("db",)),
        "db": make_spec("db"),
    }
    assert stop_order(specs, routes={"proxy": {"web", "proxy"}}) == [["proxy"], ["web"], ["db"]]


def test_an_explicit_order_wins_over_a_route() -> None:
    specs = {
        "proxy": make_spec("proxy"),
        "web": make_spec("web", after=("db", "proxy")),
        "db": make_spec("db"),
    }
    assert stop_order(specs, routes={"proxy": {"web"}}) == [["web"], ["db", "proxy"]]
