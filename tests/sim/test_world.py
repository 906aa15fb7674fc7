"""Events at the same time run in the order in which they were scheduled, and time never goes
back.
"""

from tests.support.sim.world import Trace, World


def test_events_run_by_time_and_then_in_the_order_of_scheduling() -> None:
    """Their order never changes, so that a seed gives the same run."""
    world, seen = World(1), []
    world.at(2.0, seen.append, "late")
    for word in ("first", "second", "third"):
        world.at(1.0, seen.append, word)
    assert world.run(3.0) == 4
    assert seen == ["first", "second", "third", "late"]
    assert world.now == 3.0


def test_an_event_in_the_past_runs_now() -> None:
    """An event never sees an earlier time than the one before it."""
    world, seen = World(1), []
    world.run(5.0)
    world.at(1.0, lambda: seen.append(world.now))
    world.run(5.0)
    assert seen == [5.0]


def test_events_scheduled_by_events_run_in_the_same_run() -> None:
    """`run(until)` runs every event that is due."""
    world, seen = World(1), []
    world.after(1.0, lambda: world.after(1.0, seen.append, "child"))
    world.run(2.0)
    assert seen == ["child"]


def test_a_trace_keeps_the_last_lines_and_the_hash_of_all() -> None:
    """Two traces that differ in an old line have different hashes."""
    one, other = Trace(), Trace()
    one.add("a")
    other.add("b")
    for trace in (one, other):
        for number in range(100):
            trace.add(str(number))
    assert one.lines == other.lines
    assert one.hash != other.hash
