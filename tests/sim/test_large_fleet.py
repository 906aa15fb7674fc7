"""Rollouts of a group that is too large for the plain form of the document.
benchmarks/large/rollout.py has the figures.
"""

import pytest

from supervisor.cluster.rollout.core import decide
from tests.support.sim.gossip.checkers import Broken
from tests.support.sim.rollouts.large_fleet import roll_out

pytestmark = pytest.mark.simulation


def test_260_members_are_updated_in_batches() -> None:
    run = roll_out("good", 260, 50)
    assert (run.result, run.steps, run.most_away) == ("done", {"done": 260}, 130)


def test_the_checkers_notice_members_that_do_not_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(decide, "find_turn_blocker", lambda *_: "")
    monkeypatch.setattr(decide, "describe_capacity_shortage", lambda *_: "")
    with pytest.raises(Broken, match="may be"):
        roll_out("good", 20, 10)


def test_a_late_failure_among_other_faults_takes_all_members_back() -> None:
    run = roll_out("late failure", 40, 25)
    assert (run.result, run.steps["absent"]) == ("rolled back", 1)
    assert run.steps["reverted"] >= 20


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    ("story", "result"),
    [("faults", "done"), ("bad release", "rolled back"), ("late failure", "rolled back")],
)
def test_a_thousand_members_are_safe_with_faults(story: str, result: str) -> None:
    run = roll_out(story, 1000, 10)
    assert (run.result, run.steps["absent"]) == (result, 9)
