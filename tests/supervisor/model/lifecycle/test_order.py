"""Who starts and stops before whom."""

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
from tests.support.supervisor.start_order import spec, stands


def test_consumers_are_stopped_before_what_feeds_them() -> None:
    def spec(name: str, *binds: str) -> ServiceSpec:
        text = (
            f'ident = "t/{name}"\n'
            f"binds = {json.dumps([f'{bind}:{bind}.default' for bind in binds])}\n"
        )
        return ServiceSpec.parse(text, thing=name)

    specs = {
        name: spec(name, *binds)
        for name, binds in {
            "lb": ["web"],
            "web": ["db", "redis"],
            "db": [],
            "redis": ["db"],
        }.items()
    }
    assert stop_order(specs) == [["lb"], ["web"], ["redis"], ["db"]]
    circle = {"a": spec("a", "b"), "b": spec("b", "a"), "c": spec("c", "a")}
    assert stop_order(circle) == [["c"], ["a", "b"]]


def test_later_ones_are_stopped_first_and_started_last() -> None:
    specs = {
        "web": spec("web", after=("db",)),
        "db": spec("db", requires_ready=("disk",)),
        "disk": spec("disk"),
        "lb": spec("lb", "web"),
    }
    assert stop_order(specs) == [["lb"], ["web"], ["db"], ["disk"]]
    assert start_order(specs) == ["disk", "db", "web", "lb"]


@pytest.mark.parametrize("state", ServiceState)
def test_after_waits_for_what_is_on_its_way_up_and_for_nothing_else(state: ServiceState) -> None:
    """One that has failed is waited for by those that need it, and not by those that only come
    after it.
    """
    web = spec("web", after=("db",))
    assert (describe_unmet_dependency(web, {"db": stands(state)}) is not None) == (
        state in NOT_STARTED
    )
    assert describe_unmet_dependency(web, {"db": stands(state, wanted=False)}) is None
    assert describe_unmet_dependency(web, {"db": stands(state, job=True)}) is None
    assert describe_unmet_dependency(web, {}) is None


@pytest.mark.parametrize(
    ("db", "why"),
    [
        (None, "db, which is not loaded"),
        (stands(ServiceState.STARTING), "db to be ready: it is starting"),
        (stands(ServiceState.READY), "db to be ready: it is ready, but not healthy"),
        (stands(ServiceState.READY, serving=True), None),
        (stands(ServiceState.DOWN, wanted=False), "db to be ready: it is down"),
        (stands(ServiceState.DOWN, job=True), "a successful run of db"),
        (stands(ServiceState.DOWN, job=True, done_well=True), None),
    ],
)
def test_requires_ready_is_a_need(db: DependencyState | None, why: str | None) -> None:
    assert (
        describe_unmet_dependency(
            spec("web", requires_ready=("db",)), {"db": db} if db is not None else {}
        )
        == why
    )


def test_a_circle_is_refused_and_named() -> None:
    specs = {
        "a": spec("a", after=("b", "x")),
        "b": spec("b", requires_ready=("c",)),
        "c": spec("c", after=("a",)),
        "x": spec("x", after=("c",)),
    }
    assert find_dependency_cycle({**specs, "c": spec("c")}, "a") == []
    with pytest.raises(
        ConflictError, match=r"service a: would wait for itself: a after (b after|x after) "
    ):
        check_no_cycle(specs, "a")
    with pytest.raises(ConflictError, match="itself: own after own"):
        check_no_cycle({"own": spec("own", after=("own",))}, "own")
    assert find_dependency_cycle({"d": spec("d", after=("a",)), **specs}, "d") == [], (
        "it waits for a circle that it is not in"
    )


def test_a_reverse_proxy_stops_before_the_services_behind_it() -> None:
    specs = {"proxy": spec("proxy"), "web": spec("web", after=("db",)), "db": spec("db")}
    assert stop_order(specs, {"proxy": {"web", "proxy"}}) == [["proxy"], ["web"], ["db"]]


def test_an_explicit_order_wins_over_a_route() -> None:
    specs = {"proxy": spec("proxy"), "web": spec("web", after=("db", "proxy")), "db": spec("db")}
    assert stop_order(specs, {"proxy": {"web"}}) == [["web"], ["db", "proxy"]]
