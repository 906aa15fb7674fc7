"""Random series of fleet files, and planted bugs that their rules must find."""

import pytest

from supervisor.cluster.rollout.declared import DeclaredSpecs
from supervisor.features.fleet.core.change import StepProgress
from supervisor.features.fleet.declared_services import DeclaredServices
from tests.support.sim.fleet.checkers import Rule
from tests.support.sim.fleet.file_seeds import describe_failure, run_seed

pytestmark = pytest.mark.simulation
PLANTED_BUGS = {
    # A rollout switches the release and the configuration, but not the spec.
    Rule.WHOLE_CHANGE: (DeclaredServices, "switch", DeclaredSpecs.switch),
    Rule.WHOLE_FLEET: (StepProgress, "must_return", False),
}


def test_a_change_survives_a_fault() -> None:
    assert describe_failure(0, has_faults=True) == ""


@pytest.mark.long
@pytest.mark.parametrize("seed", [29, 50, 51, 61, 76, 116])
def test_a_history_that_has_once_failed_breaks_no_rule(seed) -> None:
    assert describe_failure(seed, has_faults=True) == ""


@pytest.mark.long
@pytest.mark.parametrize("seed", [2, 3, 6])
def test_a_series_of_files_equals_its_last_good_one(seed) -> None:
    assert describe_failure(seed, has_faults=False) == ""


@pytest.mark.long
@pytest.mark.parametrize("rule", PLANTED_BUGS)
def test_each_rule_finds_its_planted_bug(rule, monkeypatch) -> None:
    monkeypatch.setattr(*PLANTED_BUGS[rule])
    error, _ = run_seed(2, has_faults=False)
    assert getattr(error, "rule", None) is rule, error
