"""Rollouts with random faults: safety after every decision, completion of every rollout, and
detection of every deliberate bug.
"""

import pytest

from tests.support.marks import mark_long_after_first
from tests.support.sim.rollouts.planted_bugs import BUGS, found, planted
from tests.support.sim.rollouts.seeds import run_seed

pytestmark = pytest.mark.simulation

CI = 300
FAST = 3


@pytest.mark.parametrize("first", range(0, FAST, 3))
def test_rollouts_are_safe_and_complete(first: int) -> None:
    """Nine members: at most k are unavailable, a bad release stops in its batch, and all members
    end on the last good release.
    """
    for seed in range(first, first + 3):
        run_seed(seed)


@pytest.mark.slow
@pytest.mark.parametrize("first", mark_long_after_first(range(FAST, CI, 5)))
def test_rollouts_are_safe_with_many_seeds(first: int) -> None:
    """`make change-seeds` runs thousands of seeds."""
    for seed in range(first, min(first + 5, CI)):
        run_seed(seed)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize(("members", "seeds"), [(5, 40), (6, 30), (15, 15), (40, 3)])
def test_groups_of_other_sizes_are_safe(members: int, seeds: int) -> None:
    """From a few members to a few dozen."""
    for seed in range(5000, 5000 + seeds):
        run_seed(seed, members)


@pytest.mark.long
def test_every_planted_bug_is_found() -> None:
    """By random faults, or by a scenario where these are not enough."""
    assert [bug.title for bug in BUGS if found(bug) is None] == []


def test_a_seed_always_gives_the_same_run() -> None:
    """Two runs of a seed decide the same, also after a bug was planted in between."""
    before = run_seed(7)
    with planted(BUGS[0]):
        pass
    assert run_seed(7) == before


def test_there_are_at_least_a_dozen_different_bugs() -> None:
    """Each changes another rule."""
    assert len({bug.title for bug in BUGS}) == len({bug.lies for bug in BUGS}) == len(BUGS) >= 12
