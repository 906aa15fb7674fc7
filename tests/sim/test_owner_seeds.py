"""Random edits of several owners in one ring, and planted bugs that the rules must find."""

import pytest

from stead.apply import file_validation
from supervisor.fleet import publisher
from supervisor.fleet.host_setup import HostSetup
from supervisor.fleet.site_restrictions import DeclaredRestrictions
from tests.support.sim.fleet.checkers import Rule
from tests.support.sim.fleet.owner_seeds import run_seed

pytestmark = [pytest.mark.simulation, pytest.mark.long]


@pytest.mark.parametrize("seed", [1, 2, 6, 8, 9])
def test_the_owners_of_a_ring_leave_each_other_alone(seed) -> None:
    error, _ = run_seed(seed)
    assert error is None


def test_a_site_that_is_open_for_a_moment_is_found(monkeypatch) -> None:
    monkeypatch.setattr(DeclaredRestrictions, "list_required", lambda _: ())
    error, _ = run_seed(9)
    assert error.rule is Rule.CLOSED_SITE
