"""Random histories of fleet declarations, and planted bugs that their rules must find."""

import pytest

from supervisor.fleet.core import service_ownership
from supervisor.fleet.service_driver import ServiceDriver
from supervisor.fleet.step_rollouts import StepRollouts
from tests.support.sim.fleet.checkers import Rule
from tests.support.sim.fleet.seeds import run_seed

pytestmark = pytest.mark.simulation
PLANTED_BUGS = {
    Rule.BUDGET: (StepRollouts, "_choose_policy", lambda _, spec: spec.policy.as_single_batch()),
    Rule.ROLES: (ServiceDriver, "_unload", lambda *_: None),
    Rule.NO_STALE_UNLOAD: (service_ownership, "may_unload", lambda *_: True),
}


def test_a_declared_fleet_satisfies_its_invariants() -> None:
    outcome = run_seed(1, is_declared=True)
    assert outcome.error is None, outcome.describe()


@pytest.mark.long
@pytest.mark.parametrize(
    ("rule", "seed"), [(Rule.BUDGET, 0), (Rule.ROLES, 8), (Rule.NO_STALE_UNLOAD, 5)]
)
def test_each_rule_finds_its_planted_bug(rule, seed, monkeypatch) -> None:
    monkeypatch.setattr(*PLANTED_BUGS[rule])
    outcome = run_seed(seed, is_declared=True)
    assert getattr(outcome.error, "rule", None) is rule, outcome.describe()


@pytest.mark.long
@pytest.mark.parametrize("seed", [300, 310])
def test_a_fault_during_the_change_of_a_secret_breaks_no_rule(seed) -> None:
    outcome = run_seed(seed, is_declared=True)
    assert outcome.error is None, outcome.describe()
