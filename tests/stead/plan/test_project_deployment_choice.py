"""`--before-release` names a deployment in a project's history."""

import pytest

from stead.plan.restore_plan import find_project_deployment
from steadlib.errors import NotFoundError
from supervisor.fleet.core.project_history import Entry

HISTORY = (
    Entry(number=1, at=10, release="a"),
    Entry(number=2, at=20, release="b", has_failed=True),
    Entry(number=2, at=30, release="c", has_failed=True),
    Entry(number=2, at=40, release="c"),
    Entry(number=3, at=50, release="d", has_failed=True),
)


@pytest.mark.parametrize(("name", "at", "release"), [("2", 30, "a"), ("failed", 50, "c")])
def test_the_first_attempt_at_a_release_counts(name: str, at: float, release: str) -> None:
    deployment, earlier = find_project_deployment(HISTORY, name)

    assert (deployment.at, earlier.release) == (at, release)


@pytest.mark.parametrize("name", ["1", "3"])
def test_the_first_state_and_an_unknown_one_are_refused(name: str) -> None:
    with pytest.raises(NotFoundError):
        find_project_deployment(HISTORY, name)
