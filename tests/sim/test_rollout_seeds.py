"""Test rollouts under random faults, and test that the simulator detects deliberate bugs.

`run_seed` raises an error if an invariant is violated or a rollout does not finish.
"""

import pytest

from tests.support.marks import mark_long_after_first
from tests.support.seeds import scale_seeds
from tests.support.sim.rollouts.planted_bugs import BUGS, Bug, detect_bug, plant_bug
from tests.support.sim.rollouts.seeds import run_seed

pytestmark = pytest.mark.simulation

SEED_COUNT = 23
FAST_SEED_COUNT = 3


@pytest.mark.parametrize("first_seed", range(0, FAST_SEED_COUNT, 3))
def test_rollouts_are_safe_and_complete(first_seed: int) -> None:
    """A rollout respects max-unavailable, and a bad release stops at its first batch.

    All nine members must end up on the last good release.
    """
    for seed in range(first_seed, first_seed + 3):
        run_seed(seed)


@pytest.mark.slow
@pytest.mark.parametrize("first_seed", mark_long_after_first(range(FAST_SEED_COUNT, SEED_COUNT, 5)))
def test_rollouts_are_safe_with_many_seeds(first_seed: int) -> None:
    """`make change-seeds` runs thousands of seeds."""
    for seed in range(first_seed, min(first_seed + 5, SEED_COUNT)):
        run_seed(seed)


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize(
    ("members", "seed"),
    [
        (members, seed)
        for members, seed_count in ((5, 4), (6, 4), (15, 2), (40, 1))
        # Seed 5002 adds reboots, 5003 adds lost hosts, and 5005 adds alarms.
        for seed in scale_seeds(range(5002, 5002 + seed_count))
    ],
)
def test_rollouts_are_safe_in_groups_of_other_sizes(members: int, seed: int) -> None:
    run_seed(seed, members)


@pytest.mark.long
@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.title.replace(" ", "-"))
def test_planted_bug_is_detected(bug: Bug) -> None:
    seed = detect_bug(bug)
    assert seed is not None
    # The seed must pass without the bug. The tests above check this for the lower seeds.
    if seed >= SEED_COUNT:
        run_seed(seed)


def test_seed_gives_the_same_run_after_a_bug_is_planted_and_removed() -> None:
    first_run = run_seed(7)
    with plant_bug(BUGS[0]):
        pass
    assert run_seed(7) == first_run


def test_at_least_a_dozen_distinct_bugs_are_planted() -> None:
    assert (
        len({bug.title for bug in BUGS})
        == len({bug.replacement for bug in BUGS})
        == len(BUGS)
        >= 12
    )
