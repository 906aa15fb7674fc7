"""Run a simulated fleet through random changes and faults, and check its invariants.

A seed determines the whole scenario, and each seed here was chosen for the situation that it
generates. `make fleet-seeds` runs thousands of seeds.

`is_varied=False` limits a scenario to rolling updates and temporary faults. `may_lock=False`
excludes clusters in which changes need an operator's signature.
"""

import pytest

from tests.support.sim.fleet.seeds import run_seed

pytestmark = pytest.mark.simulation


@pytest.mark.parametrize(
    "seed",
    [14, 27, pytest.param(6, marks=pytest.mark.long), pytest.param(10, marks=pytest.mark.long)],
)
def test_fleet_satisfies_its_invariants(seed: int) -> None:
    """The seeds have an isolated restart, a new secret, an instance refresh and a changed bind."""
    outcome = run_seed(seed, is_varied=False)
    assert outcome.error is None, outcome.describe()


@pytest.mark.long
@pytest.mark.parametrize("seed", [372, 390, 894, 1947])
def test_concurrent_release_and_configuration_are_both_rolled_out(seed: int) -> None:
    outcome = run_seed(seed, is_varied=False)
    assert outcome.error is None, outcome.describe()


@pytest.mark.long
def test_release_that_recovered_from_one_crash_is_a_valid_rollback_target() -> None:
    outcome = run_seed(1555, is_varied=False)
    assert outcome.error is None, outcome.describe()


@pytest.mark.long
def test_host_that_reboots_during_its_update_counts_as_unavailable() -> None:
    outcome = run_seed(1566, is_varied=False)
    assert outcome.error is None, outcome.describe()


def test_a_seed_always_produces_the_same_trace() -> None:
    first, second = run_seed(8, is_varied=False), run_seed(8, is_varied=False)
    assert first.error is None, first.describe()
    assert second.trace_hash == first.trace_hash


@pytest.mark.long
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(43, id="members list each other"),
        pytest.param(27, id="one of two hosts dies"),
        pytest.param(34, id="one member is broken"),
        pytest.param(68, id="a bad release follows a crash"),
        pytest.param(47, id="a host dies during its update"),
        pytest.param(298, id="a bad release follows a wrong secret"),
        pytest.param(269, id="the survivor has recently restarted"),
        pytest.param(111, id="two configurations share a version number"),
    ],
)
def test_fleet_converges_after_every_change(seed: int) -> None:
    outcome = run_seed(seed, may_lock=False)
    assert outcome.error is None, outcome.describe()


@pytest.mark.long
@pytest.mark.parametrize(
    "seed",
    [
        pytest.param(3, id="clients follow a new leader"),
        pytest.param(18, id="an upgrade keeps a local rollback"),
        pytest.param(181, id="an upgrade revives no terminated host"),
        pytest.param(133, id="a shutdown stops a bound member of the successors"),
    ],
)
def test_planned_work_disturbs_no_service(seed: int) -> None:
    outcome = run_seed(seed)
    assert outcome.error is None, outcome.describe()
