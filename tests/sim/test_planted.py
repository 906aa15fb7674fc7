"""The simulator finds every deliberate bug; otherwise it is not good enough."""

import pytest

from tests.support.sim.gossip.planted_bugs import BUGS, Bug, found_by_seed, found_by_story, planted
from tests.support.sim.gossip.seeds import run_seed

pytestmark = pytest.mark.simulation


def named(bugs: list[Bug]) -> list[object]:
    return [pytest.param(bug, id=bug.name.replace(" ", "-")) for bug in bugs]


def test_there_are_at_least_a_dozen_different_bugs() -> None:
    """Each is another change."""
    assert len(BUGS) >= 12
    assert (
        len({(bug.where, bug.says, bug.lies) for bug in BUGS})
        == len({bug.name for bug in BUGS})
        == len(BUGS)
    )
    assert all(bug.stories or bug.seeds is not None for bug in BUGS)


@pytest.mark.parametrize("bug", named([bug for bug in BUGS if bug.stories]))
def test_a_story_finds_the_planted_bug(bug: Bug) -> None:
    """By an unmet condition or a violated rule."""
    assert any(found_by_story(bug, story) for story in bug.stories)


@pytest.mark.long
@pytest.mark.parametrize("bug", named([bug for bug in BUGS if bug.seeds is not None]))
def test_random_seeds_find_the_planted_bug(bug: Bug) -> None:
    """Without a scenario for it."""
    assert found_by_seed(bug)


def test_planting_restores_the_code() -> None:
    """The original code is restored."""
    before = run_seed(2)
    with planted(BUGS[0]):
        pass
    assert run_seed(2) == before
