"""Test the simulators' discrete-event scheduler (`World`) and their event log (`Trace`)."""

from tests.support.sim.world import Trace, World


def test_events_run_by_time_and_then_in_the_order_of_scheduling() -> None:
    """The order must be stable, so that a seed always produces the same run."""
    world, calls = World(seed=1), []
    world.at(2.0, calls.append, "late")
    for word in ("first", "second", "third"):
        world.at(1.0, calls.append, word)
    assert world.run(until=3.0) == 4  # The number of events that have run.
    assert calls == ["first", "second", "third", "late"]
    assert world.now == 3.0


def test_an_event_in_the_past_runs_now() -> None:
    """An event never sees an earlier time than the one before it."""
    world, calls = World(seed=1), []
    world.run(until=5.0)
    world.at(1.0, lambda: calls.append(world.now))
    world.run(until=5.0)
    assert calls == [5.0]


def test_events_scheduled_by_events_run_in_the_same_run() -> None:
    """`run(until)` runs every event that is due."""
    world, calls = World(seed=1), []
    world.after(1.0, lambda: world.after(1.0, calls.append, "child"))
    world.run(until=2.0)
    assert calls == ["child"]


def test_a_trace_keeps_the_last_lines_and_the_hash_of_all() -> None:
    """Two traces that differ in an old line have different hashes."""
    first, second = Trace(), Trace()
    first.add("a")
    second.add("b")
    for trace in (first, second):
        for number in range(100):
            trace.add(str(number))
    assert first.lines == second.lines
    assert first.hash != second.hash
