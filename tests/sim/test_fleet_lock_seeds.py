"""Replay random scenarios that once exposed bugs in locked rings.

A locked ring (cluster) accepts only changes that a listed operator has signed. A stack is the
CloudFormation stack that launches the hosts.
"""

import pytest

from tests.support.sim.fleet.lock_scenario import Admission
from tests.support.sim.fleet.seeds import run_seed

pytestmark = [pytest.mark.simulation, pytest.mark.long]


@pytest.mark.parametrize(
    ("seed", "admission", "episode"),
    [
        pytest.param(
            56, Admission.STACK, "administer without host", id="a stack's operators change"
        ),
        pytest.param(47, Admission.JOINING_STACK, "join", id="a stack joins a ring that has rules"),
        pytest.param(
            16,
            Admission.OPERATOR,
            "administer without host",
            id="the operators change while a host is off",
        ),
        pytest.param(
            51,
            Admission.OPERATOR,
            "administer stopped group",
            id="the group is stopped during the lock",
        ),
        pytest.param(
            18, Admission.ANY_HOST, "administer without host", id="a removed operator has a token"
        ),
    ],
)
def test_locked_fleet_satisfies_its_invariants(seed, admission, episode):
    """Each seed must also still generate the situation that it was chosen for.

    `admission` is how new hosts get permission to run the service. `episode` is a step of the
    scenario that must appear in the log.
    """
    outcome = run_seed(seed)
    assert outcome.error is None, outcome.describe()
    assert repr(admission) in outcome.log[0]
    assert any(line.endswith(f" scenario {episode}") for line in outcome.log)
