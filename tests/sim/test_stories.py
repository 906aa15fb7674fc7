"""Each scenario in tests/scenarios leaves its expected trace."""

from pathlib import Path

import pytest

from tests.support.sim.gossip.scenario import FOLDER, play
from tests.support.sim.scenario_file import main

pytestmark = pytest.mark.simulation

STORIES = sorted(path.name for path in FOLDER.glob("*.txt"))


@pytest.mark.parametrize("name", STORIES)
def test_the_scenario_leaves_the_expected_trace(name: str) -> None:
    """`python -m tests.support.sim.gossip.scenario --rewrite` updates the traces."""
    text = (FOLDER / name).read_text()
    assert "\nNOT " not in text, "a story is not written down with a condition that was not met"
    assert play(text) == text


def test_a_different_trace_is_reported_and_updated(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """The command compares, and with --rewrite updates."""
    story = tmp_path / "wrong.txt"
    story.write_text("ring 2 seed=1\nuntil one view within 20\n----\nsomething else\n")
    assert main([str(story)], FOLDER, play) == 1
    assert "wrong.txt differs" in capsys.readouterr().out
    assert main(["--rewrite", str(story)], FOLDER, play) == 0
    assert "one view" in story.read_text()
    assert main([str(story)], FOLDER, play) == 0
