"""Run each rollout scenario in tests/scenarios/changes, and compare it with its recorded trace."""

import pytest

from tests.support.sim.rollouts.scenario import SCENARIO_DIR, run_scenario

pytestmark = pytest.mark.simulation

SCENARIOS = sorted(path.name for path in SCENARIO_DIR.glob("*.txt"))


@pytest.mark.parametrize("name", SCENARIOS)
def test_scenario_produces_the_recorded_trace(name: str) -> None:
    """`python -m tests.support.sim.rollouts.scenario --rewrite` updates the traces."""
    text = (SCENARIO_DIR / name).read_text()
    assert "\nNOT " not in text, "the recorded trace contains an unmet condition"
    assert run_scenario(text) == text
