"""Run each gossip scenario in tests/scenarios, and compare it with its recorded trace."""

from pathlib import Path

import pytest

from tests.support.sim.gossip.scenario import SCENARIO_DIR, run_scenario
from tests.support.sim.scenario_file import main

pytestmark = pytest.mark.simulation

SCENARIOS = sorted(path.name for path in SCENARIO_DIR.glob("*.txt"))


@pytest.mark.parametrize("name", SCENARIOS)
def test_scenario_produces_the_recorded_trace(name: str) -> None:
    """`python -m tests.support.sim.gossip.scenario --rewrite` updates the traces."""
    text = (SCENARIO_DIR / name).read_text()
    assert "\nNOT " not in text, "the recorded trace contains an unmet condition"
    assert run_scenario(text) == text


def test_mismatched_trace_is_reported_and_rewrite_updates_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    scenario_path = tmp_path / "wrong.txt"
    # The commands come before `----`, and the recorded trace, wrong here, comes after it.
    scenario_path.write_text("ring 2 seed=1\nuntil one view within 20\n----\nsomething else\n")
    assert main([str(scenario_path)], SCENARIO_DIR, run_scenario) == 1
    assert "wrong.txt differs" in capsys.readouterr().out
    assert main(["--rewrite", str(scenario_path)], SCENARIO_DIR, run_scenario) == 0
    assert "one view" in scenario_path.read_text()
    assert main([str(scenario_path)], SCENARIO_DIR, run_scenario) == 0
