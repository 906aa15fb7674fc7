"""Test leader election under random faults, and test that the simulator detects deliberate bugs.

The leader is the holder of a time-limited lease. `run_seed` raises an error if two hosts hold the
lease, a fencing token decreases, or no stable leader emerges after the faults.
"""

import pytest

from tests.support.marks import mark_long_after_first
from tests.support.sim.lease_bugs import BUGS, detect_bug
from tests.support.sim.lease_seeds import run_seed

pytestmark = pytest.mark.simulation


def test_lease_has_one_holder_and_tokens_increase() -> None:
    for seed in range(3, 6):
        run_seed(seed)


@pytest.mark.slow
@pytest.mark.parametrize("first_seed", mark_long_after_first(range(1000, 1012, 4)))
def test_lease_has_one_holder_with_many_seeds(first_seed: int) -> None:
    """`make change-seeds` runs thousands of seeds."""
    for seed in range(first_seed, first_seed + 4):
        run_seed(seed)


def test_lease_is_safe_with_a_single_elector() -> None:
    """None of the seeds above starts with only one elector."""
    run_seed(1015, count=1)


@pytest.mark.slow
def test_every_planted_bug_is_detected() -> None:
    assert [bug.title for bug in BUGS if detect_bug(bug) is None] == []


def test_bug_scenarios_pass_on_unmodified_code() -> None:
    """A scenario that always failed would appear to detect its bug."""
    for bug in BUGS:
        if bug.scenario is not None:
            bug.scenario()


def test_a_seed_always_gives_the_same_run() -> None:
    assert run_seed(3) == run_seed(3)
