"""Each scenario in tests/scenarios/changes leaves its expected trace."""

import pytest

from tests.support.sim.rollouts.scenario import FOLDER, play

pytestmark = pytest.mark.simulation

STORIES = sorted(path.name for path in FOLDER.glob("*.txt"))


@pytest.mark.parametrize("name", STORIES)
def test_the_scenario_leaves_the_expected_trace(name: str) -> None:
    """`python -m tests.support.sim.rollouts.scenario --rewrite` updates the traces."""
    text = (FOLDER / name).read_text()
    assert "\nNOT " not in text, "a story is not written down with a condition that was not met"
    assert play(text) == text
