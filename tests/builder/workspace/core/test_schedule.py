"""Tests for the scheduler of `stead pkg build --all`."""

from __future__ import annotations

from hypothesis import given
from hypothesis import strategies as st

from builder.workspace.core.graph import find_dependents
from builder.workspace.core.schedule import Schedule, State
from hart.ident import Ident


def ident(name: object) -> Ident:
    return Ident("acme", str(name))


def make_graph(**needs: str) -> dict[Ident, tuple[Ident, ...]]:
    """Return a graph of one-letter plans. `c="ab"` means that c depends on a and b."""
    return {ident(name): tuple(map(ident, dependencies)) for name, dependencies in needs.items()}


def get_states(schedule: Schedule) -> dict[str, str]:
    return {plan.name: str(state) for plan, state in schedule.states.items()}


def test_the_longest_chain_begins_first() -> None:
    """Otherwise that chain would run alone on one CPU at the end."""
    schedule = Schedule(make_graph(a="", b="", c="b", d="c", e="a"))
    assert schedule.start_next() == ident("b")
    assert schedule.start_next() == ident("a")
    assert schedule.start_next() is None
    schedule.finish(ident("b"), reused=True)
    assert schedule.start_next() == ident("c")


def test_failure_blocks_only_dependents() -> None:
    schedule = Schedule(make_graph(a="", b="a", c="b", d=""))
    assert schedule.start_next() == ident("a")
    schedule.fail(ident("a"))
    assert get_states(schedule) == {"a": "failed", "b": "blocked", "c": "blocked", "d": "waiting"}
    assert schedule.blocked_by == {ident("b"): ident("a"), ident("c"): ident("a")}
    assert not schedule.is_complete
    assert schedule.start_next() == ident("d")
    schedule.finish(ident("d"), reused=False)
    assert schedule.is_complete


def test_stop_lets_running_builds_finish_but_starts_no_more() -> None:
    schedule = Schedule(make_graph(a="", b="", c="b"))
    assert schedule.start_next() == ident("b")
    schedule.stop()
    assert schedule.start_next() is None
    assert not schedule.is_complete
    schedule.finish(ident("b"), reused=False)
    assert get_states(schedule) == {"a": "stopped", "b": "built", "c": "stopped"}
    assert schedule.is_complete


def test_cpus_are_divided_among_runnable_plans() -> None:
    """Plans a and b share the CPUs if they can run concurrently. Plan c then runs alone."""
    schedule = Schedule(make_graph(a="", b="", c="ab"))
    assert schedule.allocate_cpus(cpus=8, workers=8) == 4
    assert schedule.allocate_cpus(cpus=8, workers=1) == 8
    for name in "ab":
        schedule.start_next()
        schedule.finish(ident(name), reused=False)
    assert schedule.allocate_cpus(cpus=8, workers=8) == 8


@given(
    st.lists(st.sets(st.integers(0, 11)), max_size=12),
    st.integers(1, 4),
    st.sets(st.integers(0, 11), max_size=3),
    st.randoms(),
)
def test_every_plan_starts_after_its_dependencies(
    links: list[set[int]], workers: int, failing: set[int], random: object
) -> None:
    """For any graph and completion order, only the dependents of failed plans remain unbuilt."""
    # Plan N depends on the lower numbers in links[N], so the graph has no cycle.
    needs = {
        ident(number): tuple(ident(need) for need in dependencies if need < number)
        for number, dependencies in enumerate(links)
    }
    schedule, running = Schedule(needs), list[Ident]()
    while not schedule.is_complete:
        while len(running) < workers and (plan := schedule.start_next()) is not None:
            assert all(
                schedule.states[need] in (State.BUILT, State.UNCHANGED) for need in needs[plan]
            )
            running.append(plan)
        plan = running.pop(random.randrange(len(running)))  # type: ignore[attr-defined]
        if int(plan.name) in failing:
            schedule.fail(plan)
        else:
            schedule.finish(plan, reused=False)
    failed = {plan for plan, state in schedule.states.items() if state is State.FAILED}
    blocked = {plan for plan, state in schedule.states.items() if state is State.BLOCKED}
    assert schedule.counts[State.WAITING] == 0
    assert failed | blocked == find_dependents(needs, failed)
