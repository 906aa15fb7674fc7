"""Leases with random faults, and detection of every deliberate bug."""

import pytest

from tests.support.marks import mark_long_after_first
from tests.support.sim.lease_bugs import BUGS, found
from tests.support.sim.lease_seeds import run_seed

pytestmark = pytest.mark.simulation


def test_there_is_one_holder_and_tokens_increase() -> None:
    """Safety after every decision, whatever fails; after the faults there is one stable holder."""
    for seed in range(3, 6):
        run_seed(seed)


@pytest.mark.slow
@pytest.mark.parametrize("first", mark_long_after_first(range(1000, 1080, 4)))
def test_there_is_one_holder_with_many_seeds(first: int) -> None:
    """The same with other seeds."""
    for seed in range(first, first + 4):
        run_seed(seed)


@pytest.mark.slow
def test_every_planted_bug_is_found() -> None:
    """Within a few seeds, or by a scenario."""
    assert [bug.title for bug in BUGS if found(bug) is None] == []


def test_scenarios_of_planted_bugs_pass_without_them() -> None:
    """Otherwise they would report bugs that do not exist."""
    for bug in BUGS:
        if bug.story is not None:
            bug.story()


def test_a_seed_always_gives_the_same_run() -> None:
    """Also after a bug was planted in between."""
    assert run_seed(3) == run_seed(3)
