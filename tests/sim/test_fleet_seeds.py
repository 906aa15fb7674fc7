"""Generated histories of a fleet. `make fleet-seeds` runs thousands of them."""

import pytest

from tests.support.sim.fleet.seeds import run_seed

pytestmark = pytest.mark.simulation


@pytest.mark.parametrize(
    "seed",
    [14, 27, pytest.param(6, marks=pytest.mark.long), pytest.param(10, marks=pytest.mark.long)],
)
def test_a_fleet_keeps_its_promises(seed: int) -> None:
    """The seeds have an isolated restart, a new secret, an instance refresh and a changed bind."""
    outcome = run_seed(seed, is_varied=False)
    assert outcome.error is None, outcome.describe()


@pytest.mark.long
@pytest.mark.parametrize("seed", [372, 390, 894, 1947])
def test_a_release_and_a_configuration_at_the_same_time_both_get_their_turn(seed: int) -> None:
    outcome = run_seed(seed, is_varied=False)
    assert outcome.error is None, outcome.describe()


@pytest.mark.long
def test_a_release_that_has_recovered_from_one_crash_is_rolled_back_to() -> None:
    outcome = run_seed(1555, is_varied=False)
    assert outcome.error is None, outcome.describe()


@pytest.mark.long
def test_a_host_that_reboots_during_its_turn_still_counts_as_unavailable() -> None:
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
        pytest.param(47, id="a host dies in its turn"),
        pytest.param(298, id="a bad release follows a wrong secret"),
        pytest.param(269, id="the survivor has recently restarted"),
        pytest.param(111, id="two configurations share a number"),
    ],
)
def test_every_change_settles(seed: int) -> None:
    outcome = run_seed(seed, may_lock=False)
    assert outcome.error is None, outcome.describe()
