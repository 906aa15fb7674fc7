"""Test the gossip simulator by planting deliberate bugs, all of which it must detect."""

import pytest

from tests.support.sim.gossip.planted_bugs import (
    BUGS,
    Bug,
    detect_with_scenario,
    detect_with_seeds,
    plant_bug,
)
from tests.support.sim.gossip.seeds import run_seed

pytestmark = pytest.mark.simulation


def as_params(bugs: list[Bug]) -> list[object]:
    return [pytest.param(bug, id=bug.name.replace(" ", "-")) for bug in bugs]


def test_at_least_a_dozen_distinct_bugs_are_planted() -> None:
    assert len(BUGS) >= 12
    assert (
        len({(bug.target, bug.original, bug.replacement) for bug in BUGS})
        == len({bug.name for bug in BUGS})
        == len(BUGS)
    )
    # Each bug must name scenarios or random seeds that detect it.
    assert all(bug.scenarios or bug.first_seed is not None for bug in BUGS)


@pytest.mark.parametrize("bug", as_params([bug for bug in BUGS if bug.scenarios]))
def test_scenario_detects_the_planted_bug(bug: Bug) -> None:
    assert any(detect_with_scenario(bug, scenario) for scenario in bug.scenarios)


@pytest.mark.long
@pytest.mark.parametrize("bug", as_params([bug for bug in BUGS if bug.first_seed is not None]))
def test_random_seeds_detect_the_planted_bug(bug: Bug) -> None:
    assert detect_with_seeds(bug)


@pytest.mark.long
@pytest.mark.parametrize("seed", sorted({bug.first_seed for bug in BUGS} - {None}))
def test_seed_that_detects_a_bug_passes_without_the_bug(seed: int) -> None:
    run_seed(seed)


def test_original_code_is_restored_after_planting() -> None:
    first_run = run_seed(2)
    with plant_bug(BUGS[0]):
        pass
    assert run_seed(2) == first_run
