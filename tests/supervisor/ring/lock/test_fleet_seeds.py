"""Generated histories of a locked fleet that have found faults."""

import pytest

from tests.sim.fleet_seeds import run_seed

pytestmark = [pytest.mark.simulation, pytest.mark.long]


@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(56, id="a stack's operators change"),
        pytest.param(47, id="a stack joins a ring that has rules"),
        pytest.param(16, id="the operators change while a host is off"),
        pytest.param(51, id="the group is stopped during the lock"),
        pytest.param(18, id="a removed operator has a token"),
    ],
)
def test_a_locked_fleet_keeps_its_promises(seed):
    outcome = run_seed(seed)
    assert outcome.error is None, outcome.describe()
